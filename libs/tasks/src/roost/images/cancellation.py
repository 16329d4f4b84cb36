"""Cancelling an image download from another thread."""

import contextlib
import socket
import threading
from collections.abc import Callable
from functools import partial
from typing import Any, Final

from roost.images.errors import ImageUnavailableError

_OPENED: Final = ("connection.connect_tcp.complete", "connection.start_tls.complete")


class DownloadCancelledError(ImageUnavailableError):
    """The download was cancelled because the image is no longer needed."""


class CancelToken:
    """A one-shot cancellation token. Once it is triggered, no new requests start."""

    def __init__(self) -> None:
        self._come = threading.Event()
        self._lock = threading.Lock()
        self._then: list[Callable[[], None]] = []

    @property
    def is_cancelled(self) -> bool:
        """Whether the image download has been cancelled."""
        return self._come.is_set()

    def cancel(self) -> None:
        """Cancel the image download, and run the registered cancellation callbacks."""
        with self._lock:
            self._come.set()
            callbacks, self._then = self._then, []
        for callback in callbacks:
            callback()

    def on_cancel(self, end: Callable[[], None]) -> None:
        """Register a callback for cancellation, or call it now if already cancelled."""
        with self._lock:
            if not self.is_cancelled:
                self._then.append(end)
                return
        end()

    def raise_if_cancelled(self, about: str) -> None:
        """Raise an error if the image download has been cancelled.

        Raises:
            DownloadCancelledError: If it has.
        """
        if self.is_cancelled:
            raise DownloadCancelledError(f"{about}: the download was cancelled")

    def pause(self, seconds: float) -> None:
        """Sleep for ``seconds``, waking early on cancellation."""
        self._come.wait(seconds)

    def trace(self, event: str, info: dict[str, Any]) -> None:
        """Register each new connection to be shut down on cancellation. This is an httpx hook."""
        if event in _OPENED:
            self.on_cancel(partial(_shut_down, info["return_value"].get_extra_info("socket")))


def _shut_down(connection: socket.socket) -> None:
    """Shut down a connection to wake any thread that is reading from it."""
    with contextlib.suppress(OSError):  # It is already closed.
        # Bypass SSLSocket.shutdown, which would discard TLS state that the other thread is using.
        socket.socket.shutdown(connection, socket.SHUT_RDWR)
