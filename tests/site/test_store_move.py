"""`roost site move`, and backups and reports of a site whose state is in PostgreSQL."""

import json
import os
import shutil
import threading
from collections.abc import Callable
from pathlib import Path

import pytest
from roost.chassis.clock import SteadyClock
from roost.chassis.errors import StateElsewhereError
from roost.chassis.objects.file_storage import is_folder_of
from roost.chassis.storage.postgres import parse_store_url, transfer
from roost.chassis.storage.state_lock import lock_state, require_local_state
from roost.site.audit_report import read_audit
from roost.site.backup import snapshot
from roost.site.shared.membership import SERVER, Membership
from roost.site.state_dir import StateDir
from roost.site.store import move
from roost.site.store.location import site_store_url, state_file
from roost.site.store.stored_files import FileIndex

from tests.support.cli import CommandResult
from tests.support.postgresql import PASSWORD, postgresql
from tests.support.stores import Location, Note, fill
from tests.support.waiting import DEADLINE_S, wait_until

__all__ = ["postgresql"]
pytestmark = pytest.mark.system
Roost = Callable[..., CommandResult]
FOLDERS = ("manager", "coordinator", "teams/red-1/manager")


class KilledError(BaseException):
    """Stands for `kill -9`: no handler of the command catches it."""


@pytest.fixture
def url(postgresql, monkeypatch) -> str:
    url = postgresql.new_store_url()
    monkeypatch.setenv("ROOST_STORE_URL", url)
    return url


@pytest.fixture
def site(tmp_path: Path) -> StateDir:
    """Return a site on SQLite with a team, a proplet and a file."""
    state = StateDir(tmp_path / ".roost")
    (state.broker / "teams/red-1").mkdir(parents=True)
    for folder in (*FOLDERS, "proplets/proplet-1/state"):
        with Location(state.root / folder).open() as store:
            fill(store, folder)
    (state.root / "coordinator/update").write_text("bytes")
    return state


def location(site: StateDir, folder: str, url: str | None = None) -> Location:
    path = site.root / folder
    return Location(path, url and site_store_url(StateDir(path.parent), url), path.name)


def contents(site: StateDir, url: str | None = None) -> list[object]:
    return [location(site, folder, url).rows() for folder in FOLDERS]


def test_move_to_postgresql_and_back_keeps_every_row(site, url, roost):
    """STORE-020."""
    before, audit = contents(site), read_audit(site)
    SteadyClock(site.service("manager"), not_before=4e9)
    answer = roost("site", "move", "--store-url", url, "--json")
    assert json.loads(answer.out)["moved"] == list(FOLDERS)
    assert [path.parent.name for path in site.root.rglob("state.sqlite*")] == ["state"]
    assert (contents(site, url), read_audit(site)) == (before, audit)
    assert "no state that is not already" in roost("site", "move", "--store-url", url).out
    with location(site, "manager", url).backend() as backend:
        assert not backend.is_first_start
        assert backend.clock_floor >= 4e9
    with location(site, FOLDERS[2], url).open(now=5e9) as store, store:
        store.put(("note", "new"), Note("in PostgreSQL"))

    changed = contents(site, url)
    assert roost("site", "move", "--store-url", "local").code == 0
    assert contents(site) == changed != before
    assert not list(site.root.rglob("store.json"))
    assert SteadyClock(site.root / FOLDERS[2])() >= 5e9
    standby = Location(site.root / "elsewhere", url, "manager")
    with pytest.raises(StateElsewhereError, match=r"was moved to .*manager"), standby.open():
        pass
    assert roost("site", "move", "--store-url", url).code == 0
    assert contents(site, url) == changed


def test_a_move_records_which_folder_has_the_files(site, url, roost):
    """OBJ-010. A standby that starts first must not conclude that there are no files."""
    folder, before = site.service("coordinator"), contents(site)
    (folder / "models").mkdir()
    (folder / "models/digest").write_text("bytes")
    missing_database = url.replace("/postgres?", "/missing?")
    assert roost("site", "move", "--store-url", missing_database).code != 0
    assert contents(site) == before

    assert roost("site", "move", "--store-url", url).code == 0
    with state_file(site, "coordinator") as file:
        recorded = FileIndex.from_sqlite(file).location
    assert recorded is not None
    assert is_folder_of(folder, recorded)

    assert roost("site", "move", "--store-url", "local").code == 0
    assert contents(site) == before


def _kill_at(monkeypatch: pytest.MonkeyPatch, name: str, call: int) -> None:
    """Interrupt a move before a call of one of its steps."""
    step, calls = getattr(move, name), iter(range(1, 100))

    def step_or_die(*arguments):
        if next(calls) == call:
            raise KilledError
        return step(*arguments)

    monkeypatch.setattr(move, name, step_or_die)


@pytest.mark.parametrize("finish", ["postgresql", "sqlite"])
@pytest.mark.parametrize(
    ("target", "step", "call"),
    [
        ("postgresql", "write_marker", 2),
        ("postgresql", "_delete_file", 2),
        ("sqlite", "verify_copy", 2),
        ("sqlite", "clear_schema", 2),
        ("sqlite", "sync", 14),  # after the first marker is removed
    ],
)
def test_interrupted_move_can_be_finished_or_undone(site, url, target, step, call, finish):
    """STORE-021."""
    moves = {
        "postgresql": lambda: move.move_to_postgresql(site, url),
        "sqlite": lambda: move.move_to_sqlite(site),
    }
    before = contents(site)
    if target == "sqlite":
        moves["postgresql"]()
    with pytest.MonkeyPatch.context() as patch:
        _kill_at(patch, step, call)
        with pytest.raises(KilledError):
            moves[target]()
    (marker, *_) = site.root.rglob("store.json")
    with pytest.raises(StateElsewhereError):
        require_local_state(marker.parent)
    moves[finish]()
    assert contents(site, url if finish == "postgresql" else None) == before
    left_behind = "state.sqlite" if finish == "postgresql" else "store.json"
    assert not any((site.root / folder / left_behind).exists() for folder in FOLDERS)


def test_move_refuses_running_services_and_other_state(site, url, roost, tmp_path):
    """STORE-020."""
    before = contents(site)

    def refusal(target: str = url) -> str:
        answer = roost("site", "move", "--store-url", target)
        assert answer.code != 0
        assert PASSWORD not in answer.err
        assert contents(site) == before
        assert not list(site.root.rglob("store.json"))
        return answer.err

    lock = lock_state(site.root / FOLDERS[2])
    assert "a service is running" in refusal()
    os.close(lock)
    assert "check the user and password" in refusal(url.replace(PASSWORD, f"{PASSWORD}x"))
    assert "'shema' is not supported" in refusal(f"{url}&shema=x")
    other = Location(tmp_path / "other", url, "model-server")
    with other.open(), pytest.MonkeyPatch.context() as patch:
        patch.setattr(move, "LOCK_WAIT_S", 1.0)
        assert " is running at " in refusal()
    assert "holds other state" in refusal()
    with Location(tmp_path / "another", url, "coordinator").open():
        pass
    assert "_coordinator in PostgreSQL" in refusal()


def test_faulty_copy_is_detected_before_the_original_is_deleted(site, url, roost, monkeypatch):
    """STORE-020."""
    before, chunks = contents(site), transfer._chunks
    monkeypatch.setattr(transfer, "_chunks", lambda rows: (c[::-1] for c in chunks(rows)))
    assert "differs from the SQLite file" in roost("site", "move", "--store-url", url).err
    assert contents(site) == before
    require_local_state(site.service("manager"))


def test_backup_of_either_store_restores_to_either(site, url, postgresql, roost, tmp_path):
    """STORE-022."""
    before = contents(site)
    assert roost("backup", str(tmp_path / "sqlite.backup")).code == 0
    move.move_to_postgresql(site, url)
    assert roost("backup", str(tmp_path / "postgresql.backup")).code == 0
    for source in ("sqlite", "postgresql"):
        for target in (None, postgresql.new_store_url()):
            restored = StateDir(tmp_path / f"{source}-{target is None}")
            options = ["--state", str(restored.root), *(["--store-url", target] if target else [])]
            assert roost("restore", str(tmp_path / f"{source}.backup"), *options).code == 0
            assert contents(restored, target) == before
            assert (restored.root / "coordinator/update").read_text() == "bytes"
            assert (restored.service("manager") / "store.json").exists() == bool(target)
    with location(site, "manager", url).open() as store, store:
        store.put(("note", "new"), Note("after the backup"))
    options = ["--state", str(tmp_path / "again"), "--store-url", url]
    assert "never overwrites" in roost("restore", str(tmp_path / "sqlite.backup"), *options).err


def test_commands_never_mistake_the_state_for_empty(site, url, postgresql, roost, monkeypatch):
    """STORE-005, STORE-022."""
    audit, file = read_audit(site), site.root.with_name("backup")
    move.move_to_postgresql(site, url)
    commands = (["backup", str(file)], ["audit"], ["site", "move", "--store-url", "local"])
    for wrong, message in (
        ("", "set ROOST_STORE_URL"),
        (postgresql.new_store_url(), "but the URL leads to"),
        (url.replace("/postgres?", "/template1?"), "is empty, but"),
    ):
        monkeypatch.setenv("ROOST_STORE_URL", wrong)
        for command in commands:
            assert message in roost(*command).err
    assert not file.exists()
    monkeypatch.setenv("ROOST_STORE_URL", url)
    shutil.rmtree(site.service("manager"))  # as on a standby
    assert read_audit(site) == audit


def test_commands_on_a_shared_site_need_no_url(site, url, monkeypatch):
    """STORE-024."""
    audit = read_audit(site)
    move.move_to_postgresql(site, url)
    monkeypatch.delenv("ROOST_STORE_URL")
    Membership(url, SERVER, "server:/state").write(site.broker)
    assert read_audit(site) == audit


def test_moving_a_shared_site_back_names_its_bindings(site, url, roost):
    move.move_to_postgresql(site, url)
    assert "bindings" not in roost("site", "move", "--store-url", "local").out
    move.move_to_postgresql(site, url)
    (site.broker / "workloads").mkdir()
    (site.broker / "workloads/own.toml").touch()
    assert f"{site.broker}/workloads: copy" in roost("site", "move", "--store-url", "local").out


def test_backup_blocks_commits_while_it_links_files(site, url, monkeypatch):
    """STORE-022."""
    move.move_to_postgresql(site, url)
    manager, scan = location(site, "manager", url), snapshot.scan_state_dir
    before = manager.rows()
    with manager.open() as store:

        def commit() -> None:
            with store:
                store.put(("note", "new"), Note("during the backup"))

        writer = threading.Thread(target=commit)

        def scan_while_committing(root: Path, *, with_data: bool):
            if writer.ident is None:
                writer.start()
                wait_until(lambda: manager.execute("SELECT 1 FROM pg_locks WHERE NOT granted"))
            return scan(root, with_data=with_data)

        monkeypatch.setattr(snapshot, "scan_state_dir", scan_while_committing)
        with snapshot.snapshot(site, with_data=False) as copy:
            writer.join(DEADLINE_S)
            assert Location(copy / "manager").rows() == before != manager.rows()


@pytest.mark.parametrize(
    "url",
    [
        "postgresql://u:a?b@h/db",
        "postgresql://h",
        "postgresql://h/db?",
        "postgresql://u:p@h?schema=roost&sslmode=require",
    ],
)
def test_team_has_its_own_schemas(state, url):
    """STORE-001."""
    (state.broker / "teams").mkdir(parents=True)
    team = state.team("red-1")
    team_url = site_store_url(team, url)
    assert parse_store_url(team_url).schema("sum-server") == "roost_team_red_1_sum_server"
    assert parse_store_url(team_url).settings == parse_store_url(url).settings
    assert (site_store_url(team, team_url), site_store_url(state, url)) == (team_url, url)
