"""What became of a run, by the task's own terms: its outcome, and the outputs that it owes."""

import os
import sys
from dataclasses import dataclass, field
from pathlib import Path

from roost.chassis.errors import NotDurable
from roost.chassis.files import sync, sync_descriptor
from roost.proplet.adapters.task_folders import AttemptFolder
from roost.proplet.guest import GuestOutcome
from roost.proplet.guest.folders import read_regular
from roost.protocol.task.outcome import TEXT_CHARS, Outcome
from roost.protocol.task.report import FailureReason
from roost.protocol.task.request import TaskSpec


@dataclass(frozen=True, slots=True)
class Unsettled:
    """Outputs that must survive the loss of power once it is committed that their run ended."""

    _handles: list[int] = field(default_factory=list)

    def add(self, spec: TaskSpec, folder: AttemptFolder) -> None:
        """Take note of the wanted outputs and their names; a guest may have linked to others'."""
        if not spec.outputs:
            return
        found = [read_regular(folder.out, output.file) for output in spec.outputs]
        if sys.platform == "win32":  # at once: a file that is open cannot be removed there
            for output, handle in zip(spec.outputs, found, strict=True):
                if handle is not None:
                    os.close(handle)
                    sync(folder.out / output.file)
            sync(folder.stdout)
            return
        self._handles.extend(handle for handle in found if handle is not None)
        for path in (folder.stdout, folder.out, folder.root):
            self._handles.append(os.open(path, os.O_RDONLY))

    def settle(self) -> None:
        """Wait for the disk.

        Raises:
            NotDurable: it did not keep one; a second try would not tell.
        """
        while self._handles:
            handle = self._handles.pop(0)
            try:
                sync_descriptor(handle)
            except OSError as error:
                raise NotDurable(f"an output is lost: {error}") from error
            finally:
                os.close(handle)


def judge(
    spec: TaskSpec, folder: AttemptFolder, ended: GuestOutcome, left_s: float, unsettled: Unsettled
) -> Outcome:
    """Return the outcome of a run, with what only the task's own terms can tell."""
    reason, message = ended.reason, ended.message
    if reason is None:
        missing = missing_output(spec, folder)
        if missing is not None:
            reason, message = FailureReason.OUTPUT_MISSING, missing
        else:
            unsettled.add(spec, folder)
    elif reason is FailureReason.TIME_LIMIT and (ended.usage.wall_s or 0.0) >= left_s:
        message = f"the task's deadline came when it had run for {left_s:.1f} s: allow it more time"
    # Where a task has outputs, what it prints may be one, and go to nobody else.
    secret = spec.outputs or spec.stream or not folder.stdout.exists()
    printed = "" if secret else tail_of(folder.stdout)
    return Outcome(reason, message, ended.exit_code, ended.stderr_tail, ended.usage, printed)


def tail_of(file: Path) -> str:
    """Return the end of a text, whatever its bytes are."""
    with file.open("rb") as printed:
        printed.seek(max(0, file.stat().st_size - TEXT_CHARS))
        return printed.read(TEXT_CHARS).decode(errors="replace").strip()


def missing_output(spec: TaskSpec, folder: AttemptFolder) -> str | None:
    """Say which wanted output the guest has not made, or None."""
    printed = folder.stdout.stat().st_size > 0
    for output in spec.outputs:
        handle = read_regular(folder.out, output.file)
        if handle is not None:
            os.close(handle)
        elif not printed:
            return (
                f"it ended well, but wrote neither /out/{output.file} nor anything to stdout: "
                "write one of them"
            )
    return None
