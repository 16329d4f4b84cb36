"""A simulated phone's background work: downloads, guest runs and uploads, in worker threads."""

import shutil
import tempfile
import threading
import time
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Final

from roost.ios_bridge.errors import TaskUnavailableError
from roost.ios_bridge.simulator.client import (
    BridgeRejectedError,
    BridgeUnreachableError,
    Credentials,
    OutputTooLargeError,
    download_file,
    upload_output,
)
from roost.ios_bridge.simulator.core.states import (
    Began,
    Ended,
    HandedIn,
    HandInDelayed,
    Key,
    Progressed,
)
from roost.ios_bridge.simulator.ports import (
    CancelToken,
    GuestRunner,
    GuestRunRequest,
    GuestRunResult,
)
from roost.ios_bridge.simulator.secure_sum import PhoneSecureSums
from roost.protocol.phone.messages import PhoneFile, PhoneSum, PhoneTask
from roost.protocol.task.outcome import MAX_TEXT_CHARS, AttemptOutcome
from roost.protocol.task.report import FailureReason

PROGRESS_S: Final = 1.0
RETRY_S: Final = 2.0
_OPTIONAL: Final = "?"
_WITHHELD: Final = (
    "details withheld, because the task's results may leave this phone only in a secure sum"
)


@dataclass
class TaskExecutor:
    """The task executor of a simulated phone.

    Attributes:
        credentials: The phone's credentials.
        folder: The phone's working directory.
        mounts: Returns the phone's data folders by name.
        runner: Runs guests.
        post: Posts an event to the phone, from any thread.
        clock: Returns the time in seconds, on the same clock as events.
        sums: Masks outputs that may leave the phone only as part of a secure sum.
    """

    credentials: Credentials
    folder: Path
    mounts: Callable[[], Mapping[str, Path]]
    runner: GuestRunner
    post: Callable[[Any], None]
    clock: Callable[[], float] = time.time
    sums: PhoneSecureSums = field(init=False)
    _running: CancelToken | None = None
    _upload_after_s: float = 0
    _outputs: dict[Key, Mapping[str, Path]] = field(default_factory=dict)
    _work_dirs: dict[Key, Path] = field(default_factory=dict)

    def __post_init__(self) -> None:
        shutil.rmtree(self.folder / "work", ignore_errors=True)  # left by an earlier process
        self.sums = PhoneSecureSums(self.credentials.device, self.runner)

    def start_task(self, task: PhoneTask, wall_s: float) -> None:
        """Download, verify and run a task in the background, after stopping any running task."""
        self.halt()
        stop = self._running = CancelToken()
        thread = threading.Thread(target=self._work, args=(task, wall_s, stop), daemon=True)
        thread.start()

    def halt(self) -> None:
        """Stop the running task and suppress its remaining events."""
        if self._running is not None:
            self._running.stop()

    def upload(self, task: PhoneTask) -> None:
        """Upload an attempt's outputs in the background."""
        threading.Thread(target=self._upload, args=(task,), daemon=True).start()

    def drop(self, key: Key) -> None:
        """Delete an attempt's outputs."""
        self._outputs.pop(key, None)
        work_dir = self._work_dirs.pop(key, None)
        if work_dir is not None:
            shutil.rmtree(work_dir, ignore_errors=True)

    def _post_unless_stopped(self, stop: CancelToken, event: Any) -> None:
        if not stop.is_requested:
            self.post(event)

    def _work(self, task: PhoneTask, wall_s: float, stop: CancelToken) -> None:
        """Run a task in a new folder, since a run that was just stopped may still be active."""
        key = (task.task_id, task.attempt)
        work_dir = self._new_work_dir()
        result = self._run(task, wall_s, stop, work_dir)
        if result is None or stop.is_requested:
            shutil.rmtree(work_dir, ignore_errors=True)
            return
        self._outputs[key], self._work_dirs[key] = result.outputs, work_dir
        self._post_unless_stopped(stop, self._ended(key, result.outcome))

    def _new_work_dir(self) -> Path:
        folder = self.folder / "work"
        folder.mkdir(parents=True, exist_ok=True)
        return Path(tempfile.mkdtemp(dir=folder))

    def _run(
        self, task: PhoneTask, wall_s: float, stop: CancelToken, place: Path
    ) -> GuestRunResult | None:
        """Download, verify and run a task. Return None if it was stopped."""
        key = (task.task_id, task.attempt)
        try:
            run = self._prepared(task, wall_s, stop, place)
        except TaskUnavailableError as error:
            return GuestRunResult(AttemptOutcome(error.reason, str(error)))
        if run is None:
            return None
        self._post_unless_stopped(stop, Began(self.clock(), key))
        last_progress_at = [0.0]

        def progress(update: dict[str, Any]) -> None:
            now = self.clock()
            if now - last_progress_at[0] >= PROGRESS_S:
                last_progress_at[0] = now
                self._post_unless_stopped(stop, Progressed(now, key, update))

        if task.sum is None:
            result = self.runner.run(run, stop, progress)
            return None if result.stopped else result
        result = self.runner.run(run, stop, lambda _progress: None)
        return None if result.stopped else self._mask_result(task.sum, result, place)

    def _mask_result(self, wanted: PhoneSum, end: GuestRunResult, place: Path) -> GuestRunResult:
        """Mask a task's output for a secure sum, and reduce its outcome to the reason code."""
        if end.outcome.reason is not None:
            return GuestRunResult(AttemptOutcome(end.outcome.reason, _WITHHELD))
        plan = self.folder / "files" / wanted.plan.sha256
        try:
            part = self.sums.mask_output(wanted, plan, end.outputs[wanted.file], place)
        except TaskUnavailableError as error:
            return GuestRunResult(AttemptOutcome(error.reason, str(error)))
        return GuestRunResult(AttemptOutcome(None, exit_code=0), {**end.outputs, wanted.file: part})

    def _ended(self, key: Key, end: AttemptOutcome) -> Ended:
        return Ended(
            self.clock(),
            key,
            end.reason,
            end.message or None,
            end.exit_code,
            end.stderr_tail[-MAX_TEXT_CHARS:] or None,
            end.usage,
        )

    def _prepared(
        self, task: PhoneTask, wall_s: float, stop: CancelToken, place: Path
    ) -> GuestRunRequest | None:
        """Download a task's files, retrying after network errors. Return None if stopped."""
        while not stop.is_requested:
            try:
                return self._prepare(task, wall_s, place)
            except BridgeUnreachableError as error:
                stop.wait(max(RETRY_S, error.retry_after_s))
        return None

    def _prepare(self, task: PhoneTask, wall_s: float, place: Path) -> GuestRunRequest:
        """Download a task's files and set up its folders.

        Raises:
            TaskUnavailableError: If the bridge lacks one of the files, or the phone lacks a
                required mount.
        """
        files = self.folder / "files"
        files.mkdir(parents=True, exist_ok=True)
        for name in ("in", "run"):
            shutil.rmtree(place / name, ignore_errors=True)  # left by an interrupted download
            (place / name).mkdir()
        image = self._fetch(task.image, files, FailureReason.IMAGE_UNAVAILABLE)
        for file in task.inputs:
            path = self._fetch(file, files, FailureReason.INPUT_UNAVAILABLE)
            shutil.copyfile(path, place / "in" / file.name)
        if task.sum is not None:
            self._fetch(task.sum.plan, files, FailureReason.INPUT_UNAVAILABLE)
            outputs = (*task.outputs, task.sum.file)
            task = task.model_copy(update={"outputs": outputs, "sum": None})
        return GuestRunRequest(task, image, place / "in", self._choose(task), place / "run", wall_s)

    def _fetch(self, file: PhoneFile, files: Path, otherwise: FailureReason) -> Path:
        try:
            return download_file(self.credentials, file, files)
        except BridgeRejectedError as error:
            raise TaskUnavailableError(otherwise, str(error)) from error

    def _choose(self, task: PhoneTask) -> dict[str, Path]:
        available, chosen = self.mounts(), {}
        for mount in task.mounts:
            name = mount.removesuffix(_OPTIONAL)
            if name in available:
                chosen[name] = available[name]
            elif not mount.endswith(_OPTIONAL):
                message = f"this phone has no dataset named '{name}'"
                raise TaskUnavailableError(FailureReason.MOUNT_UNKNOWN, message)
        return chosen

    def _upload(self, task: PhoneTask) -> None:
        key = (task.task_id, task.attempt)
        if self.clock() < self._upload_after_s:
            self.post(HandInDelayed(self.clock(), key))
            return
        try:
            for name, path in self._outputs.get(key, {}).items():
                upload_output(self.credentials, key, name, path)
        except OutputTooLargeError as error:
            reason = FailureReason.OUTPUT_TOO_LARGE
            self.post(HandedIn(self.clock(), key, wanted=False, reason=reason, message=str(error)))
        except BridgeRejectedError:
            self.post(HandedIn(self.clock(), key, wanted=False))
        except BridgeUnreachableError as error:
            self._upload_after_s = self.clock() + error.retry_after_s
            self.post(HandInDelayed(self.clock(), key))
        except OSError:
            self.post(HandInDelayed(self.clock(), key))
        else:
            self.post(HandedIn(self.clock(), key))
