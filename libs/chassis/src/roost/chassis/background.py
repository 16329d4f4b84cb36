"""Components that run alongside a service's core."""

import threading
from collections.abc import Callable


class BackgroundComponent:
    """A component that runs alongside the core, such as a forwarder or a sampler."""

    def start(self) -> None:
        """Start the component."""

    def stop(self) -> None:
        """Stop the component."""

    def problem(self) -> str | None:
        """Return the problem for ``/healthz`` to report, or None if the component is healthy."""
        return None


class PeriodicTask(BackgroundComponent):
    """A background component that calls a function periodically on its own thread."""

    def __init__(self, period_s: float, name: str, do: Callable[[], None]) -> None:
        """Initialize the task. The first call happens one period after ``start``.

        Args:
            period_s: The seconds between calls.
            name: The thread's name.
            do: The function to call. It must not raise.
        """
        self._period_s, self._do = period_s, do
        self._ended = threading.Event()
        self._thread = threading.Thread(target=self._loop, name=name, daemon=True)

    def start(self) -> None:
        """Start the thread."""
        self._thread.start()

    def stop(self) -> None:
        """Stop the thread without waiting for a call in progress."""
        self._ended.set()

    def _loop(self) -> None:
        while not self._ended.wait(self._period_s):
            self._do()
