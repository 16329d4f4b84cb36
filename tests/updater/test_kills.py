"""The power goes at each step of a change: one version runs, with a state that it reads."""

import sqlite3
from collections.abc import Callable
from contextlib import closing
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import pytest
from roost.updater import release_store
from roost.updater.launch import select_release
from roost.updater.record import TRIAL_S, TRIAL_STARTS, UpdateRecord
from roost.updater.release_store import ReleaseStore

OLD, NEW = 4, 5
"""The forms of the state that the two versions write."""


class PowerLost(BaseException):
    """The board is off."""


@dataclass
class Disk:
    """Loses the power before an operation, and what was not synced with it.

    Attributes:
        left: Operations until then.
        keeps_names: Whether a rename survives that nobody synced: a disk may do either.
    """

    left: int
    keeps_names: bool
    _unsynced: set[Path] = field(default_factory=set)
    _renamed: list[tuple[Path, bytes | None]] = field(default_factory=list)

    def patch(self, monkeypatch: pytest.MonkeyPatch) -> None:
        """Stand between the updater and the real disk."""
        for name in ("_write", "_copy", "_rename", "_sync"):
            monkeypatch.setattr(
                release_store, name, self._before(name, getattr(release_store, name))
            )

    def _before(self, name: str, real: Callable[..., Any]) -> Callable[..., Any]:
        def operation(*args: Any) -> None:
            if self.left == 0:
                self._lose()
                raise PowerLost
            self.left -= 1
            before = args[-1].read_bytes() if name == "_rename" and args[-1].exists() else None
            real(*args)
            self._note(name, args, before)

        return operation

    def _note(self, name: str, args: tuple[Any, ...], before: bytes | None) -> None:
        if name == "_write":
            self._unsynced.add(args[0])
        elif name == "_copy" and args[1].name.startswith("."):  # SQLite itself syncs the state
            self._unsynced.add(args[1])
        elif name == "_rename":
            self._renamed.append((args[1], before))
            if args[0] in self._unsynced:
                self._unsynced = self._unsynced - {args[0]} | {args[1]}
        elif name == "_sync":
            self._unsynced.discard(args[0])
            self._renamed = [each for each in self._renamed if each[0].parent != args[0]]

    def _lose(self) -> None:
        for file in self._unsynced:
            file.write_bytes(b"")
        for file, before in [] if self.keeps_names else reversed(self._renamed):
            if before is None:
                file.unlink()
            else:
                file.write_bytes(before)


@dataclass
class Board:
    """A board without its proplet: only the form of its state matters."""

    updates: ReleaseStore
    at: float = 0.0

    def start(self) -> UpdateRecord:
        """Choose a version, and let it bring the state to its form, as each version does."""
        record = select_release(self.updates, self.at, "boot")
        mine = NEW if record.runs == "new" else OLD
        with closing(sqlite3.connect(self.updates.state)) as state:
            (form,) = state.execute("PRAGMA user_version").fetchone()
            assert form <= mine, f"{record.runs or 'the old one'} cannot read the state"
            assert state.execute("SELECT task FROM tasks").fetchall() == [("held",)]
            state.execute(f"PRAGMA user_version={mine}")
        return record


@pytest.fixture
def board(tmp_path: Path) -> Board:
    """A board with the old version, which holds a task."""
    state = tmp_path / "state.sqlite"
    with closing(sqlite3.connect(state)) as database:
        database.execute("PRAGMA journal_mode=WAL")
        database.execute("CREATE TABLE tasks (task TEXT)")
        database.execute("CREATE TABLE versions (name TEXT, version INTEGER)")
        database.execute("INSERT INTO tasks VALUES ('held')")
        database.execute(f"PRAGMA user_version={OLD}")
        database.commit()
    return Board(ReleaseStore(tmp_path / "updates", state))


KILLS = [(operation, keeps_names) for operation in range(16) for keeps_names in (True, False)]
"""Before each operation, with both kinds of disks; the last ones lose nothing."""


@pytest.mark.parametrize(("operations", "keeps_names"), KILLS)
def test_upgrade_survives_power_loss_at_any_step(
    board: Board, monkeypatch: pytest.MonkeyPatch, operations: int, keeps_names: bool
) -> None:
    """RELEASE-005."""
    board.updates.root.mkdir()
    board.updates.write(UpdateRecord().with_switch("new", "update:1"))
    with monkeypatch.context() as patched:
        Disk(operations, keeps_names).patch(patched)
        lost = _start(board)
    record = board.start() if lost else board.updates.read()
    assert record.runs == "new"
    assert record.trial is not None
    assert record.trial.order == "update:1"


@pytest.mark.parametrize(("operations", "keeps_names"), KILLS)
def test_rollback_survives_power_loss_at_any_step(
    board: Board, monkeypatch: pytest.MonkeyPatch, operations: int, keeps_names: bool
) -> None:
    """The old release starts with a state that it can read (RELEASE-005)."""
    board.updates.root.mkdir()
    board.updates.write(UpdateRecord().with_switch("new", "update:1"))
    for _ in range(TRIAL_STARTS):
        assert board.start().runs == "new"
    board.at += TRIAL_S
    with monkeypatch.context() as patched:
        Disk(operations, keeps_names).patch(patched)
        lost = _start(board)
    record = board.start() if lost else board.updates.read()
    assert record.runs is None
    assert record.trial is None
    assert record.failure is not None
    assert board.start().runs is None, "and it stays"


def _start(board: Board) -> bool:
    """Start; whether the power went."""
    try:
        board.start()
    except PowerLost:
        return True
    return False


def test_kill_points_cover_every_disk_operation(
    board: Board, monkeypatch: pytest.MonkeyPatch
) -> None:
    board.updates.root.mkdir()
    board.updates.write(UpdateRecord().with_switch("new", "update:1"))
    disk = Disk(1000, keeps_names=True)
    disk.patch(monkeypatch)
    board.start()
    assert 8 <= 1000 - disk.left < 16


def test_owner_opt_out_returns_to_the_manually_installed_release(board: Board) -> None:
    board.updates.root.mkdir()
    board.updates.write(UpdateRecord().with_switch("new", "update:1"))
    assert board.start().runs == "new"
    assert select_release(board.updates, 1.0, "boot", by_hand=True).runs is None
    assert board.start().runs is None
