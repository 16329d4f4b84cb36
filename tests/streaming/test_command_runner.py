"""A command that does one task after another."""

from __future__ import annotations

import os
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest
from roost.streaming.command_runner import CommandRunner

STAYS = """
from roost.chassis.program_task_reader import iter_tasks
import os
for task in iter_tasks():
    if task.args:
        raise SystemExit(task.args[0])
    (task.outputs / "pid").write_text(str(os.getpid()))
    if task.env:
        break
"""
TASK_TIMEOUT_S = 60.0


@pytest.fixture
def command() -> Iterator[CommandRunner]:
    """A program that stays loaded; it fails with its argument, and leaves if told so."""
    with CommandRunner((sys.executable, "-c", STAYS)) as program:
        yield program


def places(folder: Path, args: str = "[]", env: str = "{}") -> dict[str, str]:
    """Return where a task is."""
    (folder / "task.json").write_text(f'{{"task_id": "t", "args": {args}, "env": {env}}}')
    folders = {"ROOST_IN": str(folder), "ROOST_OUT": str(folder)}
    return {"ROOST_TASK": str(folder / "task.json"), **folders}


def test_process_is_reused_until_a_failure_or_context_exit(
    command: CommandRunner, tmp_path: Path
) -> None:
    def pid() -> int:
        return int((tmp_path / "pid").read_text())

    assert command.run_task(places(tmp_path), TASK_TIMEOUT_S) is None
    first = pid()
    assert command.run_task(places(tmp_path), TASK_TIMEOUT_S) is None
    assert pid() == first
    assert (
        command.run_task(places(tmp_path, '["no cake"]'), TASK_TIMEOUT_S) == "exit code 1: no cake"
    )
    assert command.run_task(places(tmp_path), TASK_TIMEOUT_S) is None
    second = pid()
    assert second != first
    command.__exit__(None, None, None)
    with pytest.raises(ProcessLookupError):
        os.kill(second, 0)


def test_exited_process_is_restarted_for_the_next_task(
    command: CommandRunner, tmp_path: Path
) -> None:
    assert command.run_task(places(tmp_path, env='{"LEAVE": "1"}'), TASK_TIMEOUT_S) is None
    (tmp_path / "pid").unlink()
    assert command.run_task(places(tmp_path), TASK_TIMEOUT_S) is None
    assert (tmp_path / "pid").exists()


@pytest.mark.parametrize(
    ("code", "left_s", "said"),
    [
        ("input()", TASK_TIMEOUT_S, "exit code 1: "),
        ("import os; os.closerange(3, 99); raise SystemExit(7)", TASK_TIMEOUT_S, "exit code 7: "),
        ("import signal; signal.pause()", 0.3, "timed out after the remaining 0 s"),
    ],
)
def test_exit_code_or_timeout_is_reported(
    tmp_path: Path, code: str, left_s: float, said: str
) -> None:
    with CommandRunner((sys.executable, "-c", code)) as program:
        assert (program.run_task(places(tmp_path), left_s) or "").startswith(said)


def test_missing_command_is_named_in_the_error(tmp_path: Path) -> None:
    with CommandRunner(("/nowhere",)) as program:
        assert "/nowhere" in (program.run_task(places(tmp_path), TASK_TIMEOUT_S) or "")


def test_failure_with_empty_stderr_is_reported(tmp_path: Path) -> None:
    with CommandRunner(("sh", "-c", "echo no cake; exit 3")) as program:
        task_result = program.run_task(places(tmp_path), TASK_TIMEOUT_S)
    assert task_result == "exit code 3: it wrote nothing to standard error"
