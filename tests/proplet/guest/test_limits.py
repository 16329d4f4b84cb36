"""What a guest may use is limited: time, what it prints and writes."""

import os
import signal
from pathlib import Path
from typing import Any

import pytest
from roost.proplet.guest import process
from roost.proplet.guest.fork_server_client import ForkServerClient
from roost.protocol.task.report import FailureReason

from tests.proplet import guests
from tests.proplet.conftest import RunGuest


@pytest.mark.parametrize("guest", [guests.LOOPS, guests.SLEEPS], ids=["loops", "sleeps"])
def test_time_limit_sends_sigkill_to_the_guest_process_group(
    run: RunGuest, guest: bytes, monkeypatch: pytest.MonkeyPatch
) -> None:
    """TASK-040, GUEST-030."""
    groups: list[bool] = []
    statuses: list[int] = []
    kill, hear = ForkServerClient.kill, process._Supervision._on_status

    def seen(self: ForkServerClient, worker: int) -> None:
        if not groups:  # it is killed again until its end is told
            groups.append(os.getpgid(worker) == worker)
        kill(self, worker)

    def heard(self: Any, news: dict[str, Any]) -> None:
        statuses.append(news.get("status", 0))
        hear(self, news)

    monkeypatch.setattr(ForkServerClient, "kill", seen)
    monkeypatch.setattr(process._Supervision, "_on_status", heard)
    outcome = run(guest, wall_s=0.3)
    assert groups == [True]
    assert statuses[-1] == -signal.SIGKILL
    assert outcome.reason is FailureReason.TIME_LIMIT
    assert outcome.usage.wall_s is not None
    assert 0.3 <= outcome.usage.wall_s < 20  # a busy machine notices late


@pytest.mark.parametrize("fd", [1, 2], ids=["stdout", "stderr"])
def test_stdout_or_stderr_flood_fails_with_stdout_limit(
    run: RunGuest, tmp_path: Path, fd: int
) -> None:
    """TASK-040."""
    outcome = run(guests.floods(fd), stdout_mb=1, wall_s=30)
    assert outcome.reason is FailureReason.STDOUT_LIMIT
    assert ("stdout", "stderr")[fd - 1] in outcome.message
    assert (tmp_path / "stdout").stat().st_size <= 1024**2


@pytest.mark.parametrize(
    "guest",
    [
        guests.fills_out(),
        guests.fills_out(then=guests.exits(9)),
        guests.fills_out(then=guests.exits(0)),
        guests.fills_out(then="unreachable"),
        guests.fills_out(then=guests.SLEEP),
    ],
    ids=["goes on", "fails", "succeeds", "traps", "sleeps"],
)
def test_full_output_folder_fails_with_output_limit_however_the_guest_exits(
    run: RunGuest, tmp_path: Path, guest: bytes
) -> None:
    """TASK-040."""
    outcome = run(guest, out_mb=1, wall_s=30)
    assert outcome.reason is FailureReason.OUTPUT_LIMIT
    assert (tmp_path / "out/big").stat().st_size <= 1024**2 + 1


@pytest.mark.parametrize("where", ["stdout", "out"])
@pytest.mark.parametrize("more", [0, 1])
def test_output_limits_are_exact_to_the_byte(run: RunGuest, where: str, more: int) -> None:
    """TASK-040."""
    printed = run(guests.writes_blocks(where, 16, more), out_mb=1, stdout_mb=1, wall_s=30)
    over = FailureReason.STDOUT_LIMIT if where == "stdout" else FailureReason.OUTPUT_LIMIT
    assert printed.reason is (over if more else None)


def test_deleted_open_files_count_toward_the_output_limit(run: RunGuest) -> None:
    """GUEST-031."""
    outcome = run(guests.holds_deleted_files(40, then=guests.SLEEP), out_mb=1, wall_s=30)
    assert outcome.reason is FailureReason.OUTPUT_LIMIT
    assert "more than 1 MiB" in outcome.message


def test_open_files_are_limited(run: RunGuest) -> None:
    """A guest can have at most 1,000 open files (GUEST-032)."""
    assert run(guests.holds_deleted_files(1100, then=""), out_mb=1024, wall_s=60).exit_code == 43


def test_deeply_nested_output_fails_the_guest_and_is_cleaned_up(
    run: RunGuest, tmp_path: Path
) -> None:
    outcome = run(guests.nests(5000), wall_s=30)
    assert outcome.reason is FailureReason.OUTPUT_LIMIT
    assert "nested" in outcome.message
    assert run(guests.NOTHING).reason is None
    assert list((tmp_path / "out").iterdir()) == []
