"""Evaluation of a finished run against its task's deadline and required outputs."""

import os
import sys
from dataclasses import dataclass, field
from pathlib import Path

from roost.chassis.errors import SyncFailedError
from roost.chassis.files import sync, sync_descriptor
from roost.proplet.adapters.task_folders import AttemptFolder
from roost.proplet.guest import GuestOutcome
from roost.proplet.guest.untrusted_dirs import open_regular_file
from roost.protocol.task.outcome import MAX_TEXT_CHARS, AttemptOutcome
from roost.protocol.task.report import FailureReason
from roost.protocol.task.request import TaskSpec


@dataclass(frozen=True, slots=True)
class UnsyncedOutputs:
    """Task output files that must be synced to disk before their run is recorded as finished."""

    _handles: list[int] = field(default_factory=list)

    def add(self, spec: TaskSpec, folder: AttemptFolder) -> None:
        """Queue the requested outputs and their directories for syncing, ignoring symlinks."""
        if not spec.outputs:
            return
        handles = [open_regular_file(folder.out, output.file) for output in spec.outputs]
        if sys.platform == "win32":  # sync now, because Windows cannot remove open files
            for output, handle in zip(spec.outputs, handles, strict=True):
                if handle is not None:
                    os.close(handle)
                    sync(folder.out / output.file)
            sync(folder.stdout)
            return
        self._handles.extend(handle for handle in handles if handle is not None)
        replacement = [folder.stdout] if None in handles else []  # It stands for a missing output.
        for path in (*replacement, folder.out, folder.root):
            self._handles.append(os.open(path, os.O_RDONLY))

    def sync_all(self) -> None:
        """Sync the queued outputs to disk.

        Raises:
            SyncFailedError: If a sync fails. A retry would not show whether the data was stored.
        """
        while self._handles:
            handle = self._handles.pop(0)
            try:
                sync_descriptor(handle)
            except OSError as error:
                raise SyncFailedError(f"cannot sync an output to disk: {error}") from error
            finally:
                os.close(handle)


def evaluate_run(
    spec: TaskSpec,
    folder: AttemptFolder,
    ended: GuestOutcome,
    left_s: float,
    unsettled: UnsyncedOutputs,
) -> AttemptOutcome:
    """Return a run's outcome, taking the task's required outputs and deadline into account."""
    reason, message = ended.reason, ended.message
    if reason is None:
        missing = describe_missing_output(spec, folder)
        if missing is not None:
            reason, message = FailureReason.OUTPUT_MISSING, missing
        else:
            unsettled.add(spec, folder)
    elif reason is FailureReason.TIME_LIMIT and (ended.usage.wall_s or 0.0) >= left_s:
        message = f"timed out after {left_s:.1f} s (the task's deadline); set a later deadline"
    # If the task has outputs, stdout may be one of them and must not be reported elsewhere.
    omit_stdout = spec.outputs or spec.stream or not folder.stdout.exists()
    stdout_tail = "" if omit_stdout else read_tail(folder.stdout)
    return AttemptOutcome(
        reason, message, ended.exit_code, ended.stderr_tail, ended.usage, stdout_tail
    )


def read_tail(file: Path) -> str:
    """Return the end of a file as text, replacing undecodable bytes."""
    with file.open("rb") as stream:
        stream.seek(max(0, file.stat().st_size - MAX_TEXT_CHARS))
        return stream.read(MAX_TEXT_CHARS).decode(errors="replace").strip()


def describe_missing_output(spec: TaskSpec, folder: AttemptFolder) -> str | None:
    """Return a message naming the first missing output, or None if all are present."""
    has_stdout = folder.stdout.stat().st_size > 0
    for output in spec.outputs:
        handle = open_regular_file(folder.out, output.file)
        if handle is not None:
            os.close(handle)
        elif not has_stdout:
            return f"the task succeeded but did not write /out/{output.file} or print to stdout"
    return None
