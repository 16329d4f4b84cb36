"""Requests from the owner's commands to the running proplet, as files in its state (OWNER-002).

The broker allows one connection per device, so a command that logged in would displace the
proplet. A command writes `ID.request`, waits for `ID.reply`, and deletes the files of that id.
"""

import threading
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Final, Literal

from pydantic import BaseModel, ConfigDict, Field
from roost.chassis.background import PeriodicTask
from roost.chassis.errors import ChassisError, FetchTimeoutError
from roost.chassis.files import write_atomic
from roost.chassis.transfer.blobs import BlobFolder
from roost.chassis.transfer.fetcher import RetainedFetcher
from roost.chassis.transfer.partial_files import PartialFiles
from roost.wire.refusal import RejectedError

REQUESTS_DIR: Final = "owner-requests"
REQUEST, ACCEPTED, PAYLOAD, REPLY = ".request", ".accepted", ".payload", ".reply"
POLL_S: Final = 0.5
_ABANDONED_AFTER_S: Final = 3600.0


class OwnerRequest(BaseModel):
    """A request to `fetch` a topic's retained payload, or to `release` a removed dataset."""

    model_config = ConfigDict(frozen=True, defer_build=True)

    action: Literal["fetch", "release"]
    subject: str = Field(pattern=r"^[^+#\x00]+$")
    timeout_s: float


class OwnerReply(BaseModel):
    """The outcome of a request. `error` is None after a success."""

    model_config = ConfigDict(frozen=True, defer_build=True)

    error: str | None = None
    is_timeout: bool = False


class OwnerRequestServer(PeriodicTask):
    """A poller that performs each request on its own thread."""

    def __init__(
        self, state: Path, fetcher: RetainedFetcher, release: Callable[[str, float], bool]
    ) -> None:
        """Serve the requests in a state folder.

        Args:
            state: The proplet's state folder.
            fetcher: Reads topics over the proplet's connection, and so with its permissions.
            release: Stops a dataset's readers, and returns whether they ended within a timeout.
        """
        super().__init__(POLL_S, "owner-requests", self.poll)
        self._folder, self._fetcher, self._release = state / REQUESTS_DIR, fetcher, release
        self._active: set[str] = set()

    @property
    def is_busy(self) -> bool:
        """Whether a request is in progress."""
        return bool(self._active)

    def start(self) -> None:
        """Create the folder, and start polling."""
        with suppress(OSError):  # A full disk must not prevent the start.
            self._folder.mkdir(mode=0o700, parents=True, exist_ok=True)
        super().start()

    def poll(self) -> None:
        """Start the new requests, and delete what killed commands have left."""
        with suppress(OSError):
            for file in list(self._folder.iterdir()):
                if file.stem in self._active:
                    continue
                if time.time() - file.stat().st_mtime > _ABANDONED_AFTER_S:
                    file.unlink()
                elif file.suffix == REQUEST and not file.with_suffix(REPLY).exists():
                    self._start(file)

    def _start(self, file: Path) -> None:
        file.with_suffix(ACCEPTED).touch()
        self._active.add(file.stem)
        try:
            threading.Thread(target=self._serve, args=(file,), daemon=True).start()
        except RuntimeError:  # The process has no thread left.
            self._finish(file)

    def _finish(self, file: Path) -> None:
        """End a request. One without a reply is deleted, so that the command fails at once."""
        if not file.with_suffix(REPLY).exists():
            for suffix in (REQUEST, PAYLOAD):
                with suppress(OSError):
                    file.with_suffix(suffix).unlink()
        self._active.discard(file.stem)

    def _serve(self, file: Path) -> None:
        try:
            reply = self._perform(file)
            with suppress(OSError):
                if file.exists():
                    write_atomic(file.with_suffix(REPLY), reply.model_dump_json().encode())
        finally:
            self._finish(file)

    def _perform(self, file: Path) -> OwnerReply:
        try:
            request = OwnerRequest.model_validate_json(file.read_bytes())
            if request.action == "release":
                has_ended = self._release(request.subject, request.timeout_s)
                return OwnerReply(error=None if has_ended else "a task has not ended yet")
            fetcher = self._fetcher.until(lambda: not file.exists())
            # The caches and interrupted downloads belong to tasks.
            fetcher.last, fetcher.stable_parts = BlobFolder(), None
            fetcher.partials = PartialFiles()
            fetcher.fetch_payload(request.subject, request.timeout_s, file.with_suffix(PAYLOAD))
        except (ChassisError, RejectedError, OSError, ValueError) as error:
            return OwnerReply(error=str(error), is_timeout=isinstance(error, FetchTimeoutError))
        return OwnerReply()
