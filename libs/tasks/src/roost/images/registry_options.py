"""Registry connection options: credentials, trusted CAs and timeouts."""

import time
from collections.abc import Callable
from dataclasses import dataclass, replace
from math import inf
from pathlib import Path
from typing import Final

from roost.images.cancellation import CancelToken
from roost.images.errors import ImageUnavailableError

MAX_RETRY_AFTER_S: Final = 120.0
DEADLINE_MESSAGE: Final = (
    "the task's deadline passed before the image was downloaded; set a longer deadline"
)


@dataclass(frozen=True, slots=True)
class RegistryOptions:
    """The options for connecting to registries.

    Attributes:
        timeout_s: The timeout for connecting and for each read.
        plain_hosts: Hosts to contact without TLS, in addition to loopback hosts.
        credentials: A file in the format of Docker's ``config.json``.
        ca_file: PEM certificates to trust in addition to the system's.
        until: The overall deadline, on the monotonic clock.
        pause: Sleeps for a number of seconds between retries.
        interrupt: A token that cancels all requests, or None.
    """

    timeout_s: float
    plain_hosts: frozenset[str] = frozenset()
    credentials: Path | None = None
    ca_file: Path | None = None
    until: float = inf
    pause: Callable[[float], None] = time.sleep
    interrupt: CancelToken | None = None

    def within(self, left_s: float, interrupt: CancelToken | None = None) -> "RegistryOptions":
        """Return a copy with a deadline ``left_s`` from now and an optional cancellation token."""
        limited = replace(self, until=time.monotonic() + left_s)
        if interrupt is None:
            return limited
        return replace(limited, interrupt=interrupt, pause=interrupt.pause)

    @property
    def max_retry_after_s(self) -> float:
        """The longest ``Retry-After`` delay to accept from a busy registry.

        It is capped however much time the task has, because the user cannot see why the task is not
        starting, and a task cancelled during the wait keeps its slot on the device.
        """
        if self.until == inf:
            return self.timeout_s
        return min(MAX_RETRY_AFTER_S, self.until - time.monotonic())

    def next_timeout_s(self, url: str) -> float:
        """Return the timeout for the next network operation.

        Raises:
            ImageUnavailableError: If the deadline has passed or the fetch was cancelled.
        """
        if self.interrupt is not None:
            self.interrupt.raise_if_cancelled(url)
        patience_s = min(self.timeout_s, self.until - time.monotonic())
        if patience_s <= 0:
            raise ImageUnavailableError(f"{url}: {DEADLINE_MESSAGE}")
        return patience_s
