"""SHA-256 on a second thread, so that hashing a model overlaps with computing it."""

import hashlib
from concurrent.futures import Future, ThreadPoolExecutor
from typing import Final

_BATCH_BYTES: Final = 2 * 1024 * 1024


class BackgroundHash:
    """A SHA-256 computation that holds at most two batches of input. Close it after use."""

    def __init__(self) -> None:
        """Start with no input. The thread starts only if a whole batch arrives."""
        self._sha = hashlib.sha256()
        self._thread = ThreadPoolExecutor(1, thread_name_prefix="hash")
        self._running: Future[None] | None = None
        self._batch = bytearray()

    def update(self, data: bytes | memoryview) -> None:
        """Append bytes to the input."""
        self._batch += data
        if len(self._batch) >= _BATCH_BYTES:
            self._wait()
            self._running = self._thread.submit(self._sha.update, self._batch)
            self._batch = bytearray()

    def hexdigest(self) -> str:
        """Return the digest of all input so far."""
        self._wait()
        self._sha.update(self._batch)
        self._batch = bytearray()
        return self._sha.hexdigest()

    def close(self) -> None:
        """Stop the thread."""
        self._thread.shutdown()

    def _wait(self) -> None:
        if self._running is not None:
            self._running.result()
