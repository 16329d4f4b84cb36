"""A backup holds the workload bindings that are stored outside the state folder."""

import json
import shutil
import sqlite3
from contextlib import closing
from pathlib import Path

import pytest
from roost.chassis.storage.store import Store
from roost.site.backup import workloads

BUILTIN = workloads.SOURCE_CHECKOUT / "word-count.toml"


@pytest.fixture
def declared(roost, state, tmp_path):
    """Return the bindings folder of a manager that `roost up` did not start."""
    folder = tmp_path / "declared"
    for path in (folder, state.service("manager")):
        path.mkdir(parents=True)
    (folder / "alarm.toml").write_text("# alarm")
    Store(file := state.service("manager") / "state.sqlite", {}, ()).close()
    with closing(sqlite3.connect(file)) as database, database:
        body = json.dumps({"folders": [str(folder)]})
        database.execute("INSERT INTO entities VALUES ('workloads', 'the', ?)", (body,))
    return folder


def back_up_and_restore(roost, state):
    assert roost("backup", "b.tar", "--state", state.root).code == 0
    result = roost("restore", "b.tar", "--state", "new")
    assert result.code == 0, result
    return result


def test_bindings_are_restored_privately_where_the_next_start_reads_them(roost, state, declared):
    """UPKEEP-013."""
    back_up_and_restore(roost, state)
    file = Path("workloads/alarm.toml")
    assert (file.read_text(), file.stat().st_mode & 0o777) == ("# alarm", 0o600)
    assert not Path("new/saved-workloads").exists()


def test_other_bindings_are_not_overwritten(roost, state, declared):
    """UPKEEP-013."""
    Path("workloads").mkdir()
    Path("workloads/other.toml").write_text("# other")
    assert "`roost up --workloads " in back_up_and_restore(roost, state).err
    assert [file.name for file in Path("workloads").iterdir()] == ["other.toml"]
    assert Path("new/saved-workloads/alarm.toml").read_text() == "# alarm"


def test_source_checkout_contributes_only_the_users_files(roost, state, declared, monkeypatch):
    shutil.copy(BUILTIN, declared)
    monkeypatch.setattr(workloads, "SOURCE_CHECKOUT", declared.resolve())
    back_up_and_restore(roost, state)
    assert [file.name for file in Path("workloads").iterdir()] == ["alarm.toml"]


def test_readable_state_of_an_earlier_release_is_restored_privately(roost, state, declared):
    """WIRE-091."""
    state.service("manager").chmod(0o755)
    (state.service("manager") / "state.sqlite").chmod(0o644)
    back_up_and_restore(roost, state)
    for path in ("new/manager", "new/manager/state.sqlite"):
        assert Path(path).stat().st_mode & 0o077 == 0
