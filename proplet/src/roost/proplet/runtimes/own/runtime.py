"""The program ``roost-update``: keeps this board on the version of Roost that a task names.

The task is a service. It changes the version by ending this process, after which its next start has
the new one (``roost.updater``). From then on it says every so often which version runs; a version
that did not do is the service's failure.
"""

import select
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final, NoReturn

from roost.chassis.errors import ChassisError
from roost.chassis.logs import get_logger
from roost.chassis.transport import Transport
from roost.images.signature import KeyUnusable, TrustedKey
from roost.proplet.errors import ImageRefused, PropletError, TaskStopped
from roost.proplet.guest import GuestOutcome, Stopper
from roost.proplet.guest.output import OnProgress
from roost.proplet.runtimes.own.staging import forget_packages, read_release, stage
from roost.proplet.runtimes.port import Run
from roost.protocol.task.release import MARK, RELEASE_FILE, SIGNATURE_FILE, UPDATE, Release
from roost.protocol.task.report import FailureReason
from roost.protocol.task.runtimes import PROGRAM_SCHEME
from roost.updater.folder import INSTALLED, Updates
from roost.updater.launch import other_release
from roost.wire.refusal import Refused

TELL_S: Final = 20.0
"""So often it says which version runs."""
QUIET_S: Final = 900.0
"""So long it waits for a moment without tasks, whose work would be lost."""
_LOOK_S: Final = 1.0


@dataclass(frozen=True, slots=True)
class OwnUpdate:
    """This board's versions of Roost, as something that runs.

    Attributes:
        updates: The versions.
        kind: This board's Python and processor.
        keys: Whose versions it takes.
        transport: Brings packages.
        is_busy: Whether tasks run that end by themselves.
        restart: Ends this process, so that it is started again.
        patience_s: How long to wait for a package.
        settled: The tasks that only keep the board on the version that runs.
        before_switch: Called with the request's name before this release exits for it.
    """

    updates: Updates
    kind: str
    keys: Callable[[], Sequence[TrustedKey]]
    transport: Transport
    is_busy: Callable[[], bool]
    restart: Callable[[], None]
    patience_s: float
    settled: set[str] = field(default_factory=set)
    before_switch: Callable[[str], None] = lambda _order: None

    @property
    def identity(self) -> str:
        """What the owner's rules about data would call it; it reads none."""
        return f"{PROGRAM_SCHEME}{UPDATE}"

    @property
    def keeps_apart(self) -> bool:
        """True: it reads none."""
        return True

    def mounts(self, _wanted: tuple[str, ...]) -> tuple[str, ...]:
        """Return none, whatever a task wants."""
        return ()

    def run(self, run: Run, stopper: Stopper, _on_progress: OnProgress | None) -> GuestOutcome:
        """Keep the board on a version until the task is stopped."""
        try:
            self._keep(run, stopper)
        except TaskStopped:
            return GuestOutcome(None, "stopped", stopped=True)
        except PropletError as error:
            return GuestOutcome(error.reason, str(error))
        except (ChassisError, Refused, KeyUnusable) as error:
            return GuestOutcome(FailureReason.IMAGE_UNAVAILABLE, str(error))

    def _keep(self, run: Run, stopper: Stopper) -> NoReturn:
        order = f"{run.task_id}:{run.attempt}"
        release = self._release(run.inputs)
        record = self.updates.read()
        if (mark := run.env.get(MARK)) is not None:
            record = self.updates.write(record.marking(mark))
        wanted = record.marks.get(mark or "") if release is None else release.release
        if record.failure is not None and record.failure.order == order:
            raise ImageRefused(record.failure.why)
        if record.runs != wanted:
            if release is not None:
                stage(self.updates, release, self.kind, self.transport, self.patience_s)
            self.before_switch(order)
            self._wait_for_quiet(stopper)
            self.updates.write(self.updates.read().wanting(wanted, order))
            get_logger().info("update.begun", to=wanted or INSTALLED)
            self.restart()
            _wait(stopper, QUIET_S)
        while self.updates.read().trial is not None:
            _wait(stopper, _LOOK_S)
        record = self.updates.read()
        if record.switch is not None:  # the trial failed, and this process is about to exit
            _wait(stopper, QUIET_S)
        if (running := other_release(record)) is not None:
            raise ImageRefused(f"{record.runs or INSTALLED} did not start: {running} runs instead")
        marked = record.marks.get(mark or "", record.runs)
        self.updates.tidy([record.runs, record.before, marked])
        forget_packages(self.updates, release)
        self.settled.add(run.task_id)
        try:
            self._tell(run, stopper, f"Roost {record.runs or INSTALLED}\n".encode())
        finally:
            self.settled.discard(run.task_id)

    def _release(self, inputs: Path) -> Release | None:
        file = inputs / RELEASE_FILE
        if not file.exists():
            return None
        return read_release(file, inputs / SIGNATURE_FILE, self.keys())

    def _wait_for_quiet(self, stopper: Stopper) -> None:
        until = time.monotonic() + QUIET_S
        while self.is_busy() and time.monotonic() < until:
            _wait(stopper, _LOOK_S)

    @staticmethod
    def _tell(run: Run, stopper: Stopper, line: bytes) -> NoReturn:
        """Say again and again which version runs."""
        if run.on_output is not None:  # once is enough for people
            run.on_output("stdout", line)
        while True:
            if run.piped is not None:
                run.piped.printed(line)
            _wait(stopper, TELL_S)


def _wait(stopper: Stopper, seconds: float) -> None:
    """Wait.

    Raises:
        TaskStopped: meanwhile.
    """
    select.select([stopper], [], [], seconds)
    if stopper.stopped:
        raise TaskStopped("stopped while it kept the board on its version")
