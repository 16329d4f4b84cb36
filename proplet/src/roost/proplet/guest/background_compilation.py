"""Compilations that outlive a stopped task, so that its retry finds the module (GUEST-035)."""

import threading
from collections.abc import Callable
from concurrent.futures import Future, wait
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

from roost.proplet.errors import TaskStoppedError
from roost.proplet.guest.stopper import Stopper

_POLL_S: Final = 0.02


@dataclass
class _Compilation:
    stopper: Stopper = field(default_factory=Stopper)
    result: Future[Path] = field(default_factory=Future)
    waiting_tasks: int = 0


class BackgroundCompiler:
    """The running compilations. At most one continues without a task that waits for it."""

    def __init__(self) -> None:
        self._running: dict[str, _Compilation] = {}
        self._lock = threading.Lock()

    def run(self, key: str, compile_image: Callable[[Stopper], Path], stopper: Stopper) -> Path:
        """Return an image's module, starting its compilation unless that is running.

        Args:
            key: Identifies the image.
            compile_image: Compiles and caches it, unless the given stopper cancels that.
            stopper: Ends the wait.

        Raises:
            TaskStoppedError: If `stopper` ended the wait.
        """
        with self._lock:
            if (compilation := self._running.get(key)) is None:
                compilation = self._running[key] = _Compilation()
                arguments = (key, compilation, compile_image)
                threading.Thread(None, self._compile, "compile", arguments, daemon=True).start()
            compilation.waiting_tasks += 1
        while not wait([compilation.result], _POLL_S).done:
            if stopper.stopped:
                self._abandon(compilation)
                raise TaskStoppedError("stopped while its image was being compiled")
        return compilation.result.result()

    def _abandon(self, compilation: _Compilation) -> None:
        """Let a compilation continue, and cancel any other that no task waits for."""
        with self._lock:
            compilation.waiting_tasks -= 1
            for key, other in list(self._running.items()):
                if other is not compilation and not other.waiting_tasks:
                    self._running.pop(key).stopper.stop()

    def _compile(
        self, key: str, compilation: _Compilation, compile_image: Callable[[Stopper], Path]
    ) -> None:
        try:
            try:
                module = compile_image(compilation.stopper)
            finally:
                with self._lock:
                    if self._running.get(key) is compilation:
                        del self._running[key]
        except BaseException as error:  # noqa: BLE001 - the waiting tasks raise it
            compilation.result.set_exception(error)
        else:
            compilation.result.set_result(module)
