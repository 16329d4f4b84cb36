"""Other users of the machine cannot read a service's state."""

import os
import sqlite3
import sys
from contextlib import closing

import pytest
from roost.chassis.storage.state_lock import lock_state
from roost.chassis.storage.store import Store

pytestmark = pytest.mark.skipif(sys.platform == "win32", reason="Windows has no file modes")


@pytest.mark.parametrize("is_new", [True, False])
def test_database_and_its_journals_are_private(tmp_path, is_new):
    """WIRE-091."""
    file = tmp_path / "state.sqlite"
    if not is_new:
        Store(file, {}, ()).close()
        file.chmod(0o644)
    with closing(sqlite3.connect(":memory:" if is_new else file)) as earlier:
        earlier.execute("SELECT * FROM sqlite_master")  # Its journals remain, as after a kill.
        with closing(Store(file, {}, ())):
            modes = {path.name: path.stat().st_mode & 0o777 for path in tmp_path.iterdir()}
    assert modes == {f"state.sqlite{suffix}": 0o600 for suffix in ("", "-wal", "-shm")}


@pytest.mark.parametrize(("before", "after"), [(0o755, 0o700), (0o1777, 0o1777)])
def test_state_folder_is_private_unless_it_is_a_shared_one(tmp_path, before, after):
    """WIRE-091."""
    tmp_path.chmod(before)
    os.close(lock_state(tmp_path))
    assert tmp_path.stat().st_mode & 0o7777 == after
