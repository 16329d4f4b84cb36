"""A state file that cannot be used is named, with what to do."""

import os
import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path

import pytest
from roost.chassis.effects import Publish
from roost.chassis.errors import CorruptStateError
from roost.chassis.storage.schema import SCHEMA_VERSION
from roost.chassis.storage.store import Store

from tests.support.waiting import DEADLINE_S


@dataclass(frozen=True)
class Count:
    """A state."""

    times: int


def opened(path: Path) -> Store:
    """Open a store of counts."""
    return Store(path, {"count": Count}, ())


def filled(path: Path) -> None:
    """Write enough to fill many pages."""
    with opened(path) as store:
        for number in range(2000):
            store.put(("count", f"{number:064}"), Count(number))
    store.close()


@pytest.mark.parametrize("damage", ["text", "torn", "overwritten"])
def test_corrupt_state_file_raises_on_open_with_a_restore_hint(tmp_path: Path, damage: str) -> None:
    """WIRE-041."""
    path = tmp_path / "state.sqlite"
    filled(path)
    whole = path.read_bytes()
    middle = len(whole) // 2 // 4096 * 4096
    path.write_bytes(
        {
            "text": b"this is no database" * 100,
            "torn": whole[:middle],
            "overwritten": whole[:middle] + os.urandom(8192) + whole[middle + 8192 :],
        }[damage]
    )
    with pytest.raises(
        CorruptStateError, match=r"state\.sqlite cannot be read .*: restore the state"
    ):
        opened(path)


def test_invalid_stored_state_raises_corrupt_state_error(tmp_path: Path) -> None:
    """WIRE-041."""
    path = tmp_path / "state.sqlite"
    with opened(path) as store:
        store.put(("count", "x"), Count(1))
        store._db.execute("""UPDATE entities SET body = '{"times": "many"}'""")
    with pytest.raises(CorruptStateError, match="1 validation error for Count"):
        list(store.load_states())
    store.close()


def test_older_schema_is_upgraded_and_keeps_its_data(tmp_path: Path) -> None:
    """Only effects that are regenerated anyway are dropped (WIRE-041)."""
    path = tmp_path / "state.sqlite"
    with opened(path) as store:
        store.put(("count", "x"), Count(1))
        store.add_to_outbox(Publish("left"))
        store._db.executemany(
            "INSERT INTO outbox (kind, body) VALUES (?, '{}')", [("Acknowledge",), ("Refresh",)]
        )
        store._db.execute("DROP TABLE versions")
        store._db.execute("DROP TABLE deaths")
        store._db.execute("PRAGMA user_version=1")
    store.close()
    for _ in range(2):
        later = opened(path)
        assert dict(later.load_states()) == {("count", "x"): Count(1)}
        assert [entry.effect for entry in later.outbox()] == [Publish("left")]
        assert later._db.execute("PRAGMA user_version").fetchone() == (SCHEMA_VERSION,)
        later.close()


def test_unknown_effect_type_raises_corrupt_state_error(tmp_path: Path) -> None:
    """The effect can be neither executed nor discarded (WIRE-041)."""
    path = tmp_path / "state.sqlite"
    with Store(path, {}, (Count,)) as store:
        store.add_to_outbox(Count(1))
    store.close()
    with opened(path) as later, pytest.raises(CorruptStateError, match="'Count'"):
        later.outbox()
    later.close()


def test_service_with_corrupt_state_exits_with_code_2_and_no_traceback(tmp_path: Path) -> None:
    """WIRE-041."""
    (tmp_path / "state.sqlite").write_bytes(b"this is no database" * 100)
    environment = {
        **os.environ,
        "ROOST_STATE_DIR": str(tmp_path),
        "ROOST_BROKER": "mqtt://127.0.0.1:1",
        "ROOST_LOG_FORMAT": "json",
    }
    command = [sys.executable, "-m", "roost.model_server"]
    ended = subprocess.run(
        command, env=environment, capture_output=True, check=False, timeout=DEADLINE_S
    )
    assert ended.returncode == 2
    (line,) = ended.stderr.decode().splitlines()
    assert "state.sqlite cannot be read (file is not a database)" in line
