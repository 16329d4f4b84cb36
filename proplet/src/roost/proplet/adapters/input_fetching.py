"""Fetching of a task's inputs into its directory."""

import threading
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

from roost.chassis.errors import ChassisError, FetchTimeoutError, InsufficientSpaceError
from roost.chassis.ports import Progress
from roost.chassis.transfer.file_publisher import ON_DEMAND_ABOVE_BYTES
from roost.chassis.transfer.transport import Transport
from roost.proplet.adapters.transfer_progress import TransferMeter
from roost.proplet.errors import InputUnavailableError, TaskStoppedError
from roost.proplet.guest.untrusted_dirs import remove_tree
from roost.protocol.task.request import TaskInput
from roost.wire.refusal import RejectedError
from roost.wire.transfers import TransferDirection

_CANCEL_POLL_S: Final = 0.2
_MIN_RETRY_TIMEOUT_S: Final = 1.0


@dataclass(frozen=True, slots=True)
class InputRequest:
    """The inputs of one attempt, and how to fetch them.

    Attributes:
        task_id: The task's id.
        inputs: The inputs.
        folder: The directory to fill. Its contents are removed first.
        timeout_s: Returns how long to wait for progress, in seconds; 0 once the deadline is near.
        is_cancelled: Returns whether the attempt was stopped.
        link: Whether an input may be a hard link to a local service's file.
    """

    task_id: str
    inputs: tuple[TaskInput, ...]
    folder: Path
    timeout_s: Callable[[], float]
    is_cancelled: Callable[[], bool]
    link: bool


@dataclass(frozen=True)
class InputFetcher:
    """A fetcher of task inputs, which resumes large downloads instead of repeating them.

    Attributes:
        meter: Receives the progress of downloads.
        free_space: Deletes cached inputs, and returns whether there were any.
    """

    meter: TransferMeter = field(default_factory=TransferMeter)
    free_space: Callable[[], bool] = bool
    _large_downloads: dict[str | None, threading.Event] = field(default_factory=dict)

    def fetch(self, request: InputRequest, transport: Transport) -> None:
        """Fetch all inputs of an attempt.

        Raises:
            InputUnavailableError: If an input is missing or incomplete.
            TaskStoppedError: If the attempt is stopped while it waits for another's download.
        """
        remove_tree(request.folder)
        request.folder.mkdir()
        transport = transport.until(request.is_cancelled)
        for task_input in request.inputs:
            try:
                if (content := task_input.inline_content()) is None:
                    self._download(task_input, request, transport)
                else:
                    (request.folder / task_input.name).write_bytes(content)
            except (ChassisError, RejectedError, ValueError) as error:
                # The broker accepts a subscription without read permission, but delivers nothing.
                is_silent = task_input.topic is not None and isinstance(error, FetchTimeoutError)
                hint = ". Check that the topic has a retained message and this device may read it"
                text = f"input '{task_input.name}': {error}{hint if is_silent else ''}"
                raise InputUnavailableError(text) from error

    def _download(self, task_input: TaskInput, request: InputRequest, transport: Transport) -> None:
        """Download an input. Once a large one has begun, retry until the deadline (TASK-241)."""
        source, finished = task_input.topic or task_input.blob, threading.Event()
        self._wait_for_other_download(source, request)
        is_large = False

        def on_progress(done: int, total: int) -> None:
            nonlocal is_large
            self.meter.record(request.task_id, TransferDirection.DOWNLOAD, done, total)
            if total > ON_DEMAND_ABOVE_BYTES:
                is_large = True
                self._large_downloads.setdefault(source, finished)

        try:
            while True:
                try:
                    _fetch_once(task_input, request, transport, on_progress)
                except InsufficientSpaceError:
                    if not self.free_space():
                        raise
                except FetchTimeoutError:
                    is_over = request.is_cancelled() or request.timeout_s() < _MIN_RETRY_TIMEOUT_S
                    if is_over or not is_large:
                        raise
                else:
                    return
        finally:
            if self._large_downloads.get(source) is finished:
                del self._large_downloads[source]
            finished.set()
            self.meter.abandon(request.task_id, TransferDirection.DOWNLOAD)

    def _wait_for_other_download(self, source: str | None, request: InputRequest) -> None:
        """Wait while another task downloads the same input, to then reuse its file or its part."""
        while (finished := self._large_downloads.get(source)) is not None:
            if request.is_cancelled():
                raise TaskStoppedError("stopped while waiting for an input")
            finished.wait(_CANCEL_POLL_S)


def _fetch_once(
    task_input: TaskInput, request: InputRequest, transport: Transport, progress: Progress
) -> None:
    into, timeout_s = request.folder / task_input.name, request.timeout_s()
    if task_input.topic is not None:
        transport.fetch_topic(
            task_input.topic, into, timeout_s, progress=progress, link=request.link
        )
    else:
        assert task_input.blob is not None
        owner, _, sha256 = task_input.blob.partition("/")
        transport.fetch_blob(owner, sha256, into, timeout_s, progress=progress)
