"""A state file of an older Roost becomes one of this one, and a newer one is left alone."""

import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest
from hypothesis import HealthCheck, given
from hypothesis import strategies as st
from roost.chassis.core import Migration
from roost.chassis.errors import CorruptStateError, StateTooNewError
from roost.chassis.storage.schema import SCHEMA_VERSION
from roost.chassis.storage.store import Store

from tests.support.hypothesis_settings import examples
from tests.support.waiting import DEADLINE_S


@dataclass(frozen=True)
class Old:
    """A state as it was."""

    name: str
    color: str = "red"


@dataclass(frozen=True)
class New:
    """The same two versions later."""

    title: str
    length: int
    color: str = "red"


@dataclass(frozen=True)
class Act:
    """An effect; ``target`` was called ``goal``."""

    target: str
    lane: str = "a"


@dataclass(frozen=True)
class OldAct:
    """The effect as it was; stored as ``Act``."""

    goal: str
    lane: str = "a"


OldAct.__name__ = "Act"


def renamed(before: str, after: str) -> Any:
    """Return what gives a field another name."""
    return lambda body: {**{k: v for k, v in body.items() if k != before}, after: body[before]}


def measured(body: dict[str, Any]) -> dict[str, Any] | None:
    """Add the length; what has no title is of no use any more."""
    return {**body, "length": len(body["title"])} if body["title"] else None


RENAME = Migration("name is title", {"thing": renamed("name", "title")})
MEASURE = Migration(
    "a length", {"thing": measured}, {"Act": renamed("goal", "target")}
)  # fmt: skip


def write_old(path: Path) -> None:
    """Write a file as the oldest version did."""
    with Store(path, {"thing": Old, "other": Old}, (OldAct,)) as store:
        for name in ("b", "", "aa"):
            store.put(("thing", f"id-{name}"), Old(name, "blue"))
        store.put(("other", "x"), Old("stays"))
        store.add_to_outbox(OldAct("there"))
        store.set_timer("t", 5.0)
    store.close()


def new(path: Path, *migrations: Migration) -> Store:
    """Open a file as the newest version does."""
    return Store(path, {"thing": New, "other": Old}, (Act,), migrations)


def test_old_states_and_effects_are_migrated_once_in_order(tmp_path: Path) -> None:
    """WIRE-045."""
    path = tmp_path / "state.sqlite"
    write_old(path)
    for _ in range(2):
        store = new(path, RENAME, MEASURE)
        assert list(store.load_states(exclude=("other",))) == [
            (("thing", "id-b"), New("b", 1, "blue")),
            (("thing", "id-aa"), New("aa", 2, "blue")),
        ]
        assert store.get(("other", "x")) == Old("stays")
        assert [entry.effect for entry in store.outbox()] == [Act("there")]
        assert store.timers() == {"t": 5.0}
        store.close()


def test_only_pending_migrations_are_applied(tmp_path: Path) -> None:
    """WIRE-045."""
    path = tmp_path / "state.sqlite"
    write_old(path)
    Store(path, {"thing": Any, "other": Old}, (Act,), [RENAME]).close()  # type: ignore[dict-item]
    store = new(path, RENAME, MEASURE)
    assert store.get(("thing", "id-b")) == New("b", 1, "blue")
    store.close()


def test_new_state_file_needs_no_migration(tmp_path: Path) -> None:
    """WIRE-044."""
    path = tmp_path / "state.sqlite"
    store = new(path, RENAME, MEASURE)
    with store:
        store.put(("thing", "x"), New("t", 1))
    store.close()
    again = new(path, RENAME, MEASURE)
    assert again.get(("thing", "x")) == New("t", 1)
    again.close()


@pytest.mark.parametrize("wrong", ["state", "effect"])
def test_failed_migration_is_rolled_back(tmp_path: Path, wrong: str) -> None:
    """Migrated data is validated before the commit (WIRE-045)."""
    path = tmp_path / "state.sqlite"
    write_old(path)
    careless = {
        "state": Migration("forgets the length", {"thing": renamed("name", "title")}),
        "effect": Migration("forgets the target", effects={"Act": lambda _body: {}}),
    }[wrong]
    with pytest.raises(CorruptStateError, match=r"1 validation error for (New|Act)"):
        new(path, careless)
    old = Store(path, {"thing": Old, "other": Old}, (OldAct,))
    assert old.get(("thing", "id-b")) == Old("b", "blue")
    assert [entry.effect for entry in old.outbox()] == [OldAct("there")]
    old.close()


LEFT_BY_KILL = """
import os, sys
from pathlib import Path
from roost.chassis.storage.store import Store
store = Store(Path(sys.argv[1]), {}, ())
with store:
    store.set_timer("t", 1.0)
for statement in sys.argv[2:]:
    store._db.execute(statement)
os._exit(0)
"""


def content(folder: Path) -> dict[str, bytes]:
    """Return every file, but for SQLite's index of the journal, which holds nothing."""
    return {p.name: p.read_bytes() for p in folder.iterdir() if not p.name.endswith("-shm")}


@pytest.fixture(scope="module", params=["clean", "killed"])
def template(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Any:
    """Return what writes a file of some versions: closed, or with the journal of a killed one."""
    folder: Path = tmp_path_factory.mktemp("left")

    def write(path: Path, statements: list[str]) -> None:
        if request.param == "clean":
            store = Store(path, {}, ())
            for statement in statements:
                store._db.execute(statement)
            store.close()
            return
        kept = folder / "-".join(str(abs(hash(s))) for s in statements)
        if not kept.exists():
            kept.mkdir()
            command = [sys.executable, "-c", LEFT_BY_KILL, str(kept / "state.sqlite"), *statements]
            subprocess.run(command, check=True, timeout=DEADLINE_S)
            assert (kept / "state.sqlite-wal").stat().st_size
        for file in kept.iterdir():
            (path.parent / file.name).write_bytes(file.read_bytes())

    return write


@examples(6, suppress_health_check=[HealthCheck.differing_executors])
@given(above=st.integers(1, 2**31 - 1 - SCHEMA_VERSION), what=st.sampled_from(["tables", "states"]))
def test_newer_version_is_rejected_and_the_file_is_unchanged(
    template: Any, tmp_path_factory: pytest.TempPathFactory, above: int, what: str
) -> None:
    """This holds after both a clean shutdown and a crash (WIRE-041, WIRE-044)."""
    folder = tmp_path_factory.mktemp("state")
    found = (SCHEMA_VERSION if what == "tables" else 1) + above
    statement = {
        "tables": f"PRAGMA user_version={found}",
        "states": f"UPDATE versions SET version={found}",
    }[what]
    template(folder / "state.sqlite", [statement])
    before = content(folder)
    with pytest.raises(StateTooNewError) as caught:
        Store(folder / "state.sqlite", {}, ())
    assert f"its {what} have version {found}, this Roost supports" in str(caught.value)
    assert "upgrade Roost, or restore a backup" in str(caught.value)
    after = content(folder)
    assert {name: after.get(name) for name in before} == before
    assert not any(after[name] for name in after.keys() - before.keys())
