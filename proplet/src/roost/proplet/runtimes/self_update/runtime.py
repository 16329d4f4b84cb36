"""The built-in ``roost-update`` program, which keeps this device on the release a task specifies.

The task is a service. It switches releases by exiting this process, so that the next start runs the
new one (see ``roost.updater``). It then reports the running release periodically. A release that
fails its trial is reported as a failure of the service.
"""

import select
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final, NoReturn

from roost.chassis.errors import ChassisError
from roost.chassis.logs import get_logger
from roost.chassis.transfer.transport import Transport
from roost.images.signature import InvalidKeyError, TrustedKey
from roost.proplet.errors import ImageRefusedError, PropletError, TaskStoppedError
from roost.proplet.guest import GuestOutcome, Stopper
from roost.proplet.guest.output_capture import OnProgress
from roost.proplet.runtimes.interface import RunRequest
from roost.proplet.runtimes.self_update.staging import prune_packages, read_release, stage_release
from roost.proplet.runtimes.signatures import verify_with_current_ca
from roost.protocol.task.release import MARK, RELEASE_FILE, SIGNATURE_FILE, UPDATE, Release
from roost.protocol.task.report import FailureReason
from roost.protocol.task.runtimes import PROGRAM_SCHEME
from roost.updater.launch import find_unexpected_running_release
from roost.updater.release_store import INSTALLED, ReleaseStore
from roost.wire.refusal import RejectedError

REPORT_INTERVAL_S: Final = 20.0
"""The interval between reports of the running release."""
MAX_TASK_WAIT_S: Final = 900.0
"""The longest wait for running tasks to finish, since a restart would lose their work."""
_POLL_S: Final = 1.0


@dataclass(frozen=True, slots=True)
class SelfUpdate:
    """The self-update logic, exposed as a runnable program.

    Attributes:
        updates: The releases installed on this device.
        platform: This device's Python version and CPU architecture.
        keys: Returns the keys that are trusted to sign releases.
        transport: Fetches packages.
        is_busy: Returns whether any task other than a service is running.
        restart: Stops this process so that it is restarted.
        timeout_s: The timeout for fetching a package.
        up_to_date_tasks: The ids of update tasks whose release is already running.
        before_switch: Called with the request's name before this release exits for it.
        refresh_ca: Fetches the site's CA, in case it has been renewed.
    """

    updates: ReleaseStore
    platform: str
    keys: Callable[[], Sequence[TrustedKey]]
    transport: Transport
    is_busy: Callable[[], bool]
    restart: Callable[[], None]
    timeout_s: float
    up_to_date_tasks: set[str] = field(default_factory=set)
    before_switch: Callable[[str], None] = lambda _order: None
    refresh_ca: Callable[[], object] = lambda: None

    @property
    def identity(self) -> str:
        """The program's name in the owner's data rules, although it reads no data."""
        return f"{PROGRAM_SCHEME}{UPDATE}"

    @property
    def is_isolated(self) -> bool:
        """Always True, because the program reads no data."""
        return True

    def mounts(self, _wanted: tuple[str, ...]) -> tuple[str, ...]:
        """Return no mounts, regardless of what the task requests."""
        return ()

    def run(
        self, run: RunRequest, stopper: Stopper, _on_progress: OnProgress | None
    ) -> GuestOutcome:
        """Keep the device on the requested release until the task is stopped."""
        try:
            self._maintain_release(run, stopper)
        except TaskStoppedError:
            return GuestOutcome(None, "stopped", stopped=True)
        except PropletError as error:
            return GuestOutcome(error.reason, str(error))
        except (ChassisError, RejectedError, InvalidKeyError) as error:
            return GuestOutcome(FailureReason.IMAGE_UNAVAILABLE, str(error))

    def _maintain_release(self, run: RunRequest, stopper: Stopper) -> NoReturn:
        request = f"{run.task_id}:{run.attempt}"
        release = self._release(run.inputs)
        record = self.updates.read()
        if (mark := run.env.get(MARK)) is not None:
            record = self.updates.write(record.with_bookmark(mark))
        target = record.marks.get(mark or "") if release is None else release.release
        if record.failure is not None and record.failure.order == request:
            raise ImageRefusedError(record.failure.why)
        if record.runs != target:
            if release is not None:
                stage_release(self.updates, release, self.platform, self.transport, self.timeout_s)
            self.before_switch(request)
            self._wait_for_quiet(stopper)
            self.updates.write(self.updates.read().with_switch(target, request))
            get_logger().info("update.begun", to=target or INSTALLED)
            self.restart()
            _wait(stopper, MAX_TASK_WAIT_S)
        while self.updates.read().trial is not None:
            _wait(stopper, _POLL_S)
        record = self.updates.read()
        if record.switch is not None:  # the trial failed, and this process is about to exit
            _wait(stopper, MAX_TASK_WAIT_S)
        if (running := find_unexpected_running_release(record)) is not None:
            raise ImageRefusedError(
                f"{record.runs or INSTALLED} did not start: {running} runs instead"
            )
        marked = record.marks.get(mark or "", record.runs)
        self.updates.prune([record.runs, record.before, marked])
        prune_packages(self.updates, release)
        self.up_to_date_tasks.add(run.task_id)
        try:
            self._report_release(run, stopper, f"Roost {record.runs or INSTALLED}\n".encode())
        finally:
            self.up_to_date_tasks.discard(run.task_id)

    def _release(self, inputs: Path) -> Release | None:
        file = inputs / RELEASE_FILE
        if not file.exists():
            return None
        return verify_with_current_ca(
            lambda: read_release(file, inputs / SIGNATURE_FILE, self.keys()), self.refresh_ca
        )

    def _wait_for_quiet(self, stopper: Stopper) -> None:
        deadline = time.monotonic() + MAX_TASK_WAIT_S
        while self.is_busy() and time.monotonic() < deadline:
            _wait(stopper, _POLL_S)

    @staticmethod
    def _report_release(run: RunRequest, stopper: Stopper, line: bytes) -> NoReturn:
        """Report the running release periodically until the task is stopped."""
        if run.on_output is not None:  # log it only once
            run.on_output("stdout", line)
        while True:
            if run.piped is not None:
                run.piped.on_stdout(line)
            _wait(stopper, REPORT_INTERVAL_S)


def _wait(stopper: Stopper, seconds: float) -> None:
    """Sleep for ``seconds``.

    Raises:
        TaskStoppedError: If the task is stopped while waiting.
    """
    select.select([stopper], [], [], seconds)
    if stopper.stopped:
        raise TaskStoppedError("stopped while maintaining the device's release")
