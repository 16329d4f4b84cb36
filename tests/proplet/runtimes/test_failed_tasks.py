"""The store of failed tasks that a device's owner can replay."""

from itertools import count
from pathlib import Path

import pytest
from roost.proplet.runtimes.interface import RunRequest
from roost.proplet.runtimes.program import failed_tasks
from roost.proplet.runtimes.program.allowlist import ProgramFiles
from roost.proplet.runtimes.program.config import ProgramEntry
from roost.proplet.runtimes.program.failed_tasks import MAX_AGE_S, FailedTasks
from roost.proplet.runtimes.program.runtime import Program, ProgramRuntime
from roost.proplet.runtimes.program.warm_pool import WarmPool
from roost.protocol.task.outcome import AttemptOutcome
from roost.protocol.task.report import FailureReason
from roost.protocol.task.request import Limits


def fail(
    store: FailedTasks, task_id: str, reason: FailureReason = FailureReason.EXIT_CODE
) -> list[str]:
    """Add a task with a 10-byte input and a link, and return the ids of the stored tasks."""
    root = store.folder.parent
    (inputs := root / task_id).mkdir()
    (inputs / "file").write_bytes(bytes(10))
    (inputs / "link").symlink_to(root)
    runtime = ProgramRuntime(ProgramFiles(()), root, (), root, WarmPool(1))
    program = Program("job", ProgramEntry(command=("/bin/false",), folder="/"), runtime)
    run = RunRequest(task_id, 1, (), {}, inputs, root, root, {}, Limits(), 1.0)
    store.add(program, run, AttemptOutcome(reason))
    return [task.task_id for task in store.read()]


def test_store_is_bounded_by_count_size_and_age(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """PROG-080."""
    store = FailedTasks(tmp_path / "failed", count().__next__)
    assert [fail(store, name) for name in "abcd"][-1] == ["d", "c", "b"]
    assert [file.name for file in store.inputs("d").iterdir()] == ["file"]
    assert store.folder.stat().st_mode & 0o077 == 0
    monkeypatch.setattr(failed_tasks, "MAX_EARLIER_BYTES", 5)
    assert fail(store, "e") == ["e"]
    FailedTasks(store.folder, lambda: 2 * MAX_AGE_S).expire()
    assert not any(store.folder.iterdir())


def test_rejected_task_is_not_stored(tmp_path: Path) -> None:
    """PROG-080: otherwise a replay would run a script whose signature was invalid."""
    assert fail(FailedTasks(tmp_path / "failed"), "a", FailureReason.IMAGE_REFUSED) == []
