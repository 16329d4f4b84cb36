"""Commands merge a collection's log before they use its table (TABLE-042)."""

import errno
import json
import shutil
from contextlib import closing
from unittest.mock import patch

import pytest
from roost.site.backup.snapshot import snapshot
from roost.site.collection.declaration import CollectionDeclaration, CollectionFiles
from roost.site.collection.sync import create_collector, merge_log
from roost.site.state_dir import StateDir
from roost.tables import AppendSettings, import_table
from roost.tables.appending.appender import inspect_table
from roost.tables.collecting.collector import Collector
from roost.tables.collecting.inbox import Delivery, Inbox


def write_csv(file, values):
    file.write_text("heat,state\n" + "".join(f"{n}.5,{('ok', 'worn')[n % 2]}\n" for n in values))
    return file


def collect_into(folder, tmp_path):
    """Create a table with the readings 0 to 99, and a log with 100 and 101."""
    files, declared = CollectionFiles(folder), CollectionDeclaration(topic="pumps", label="state")
    files.inbox.parent.mkdir(parents=True)
    import_table(write_csv(tmp_path / "first.csv", range(100)), folder, "state")
    files.declaration.write_bytes(declared.to_file())
    with closing(Inbox.open(files.inbox)) as inbox:
        readings = ({"heat": heat, "state": "ok"} for heat in (100.5, 101.5))
        inbox.add(Delivery(json.dumps(reading).encode()) for reading in readings)
        create_collector(files, declared, inbox).append()
    assert heats(folder) == [*range(100)]
    return files


def heats(folder):
    return sorted(map(int, inspect_table(folder, AppendSettings()).column("heat")))


@pytest.fixture
def state(tmp_path):
    return StateDir.at(tmp_path / "site")


@pytest.fixture
def files(state, tmp_path):
    return collect_into(state.mount("proplet-1", "pumps"), tmp_path)


@pytest.fixture
def data(roost, state):
    return lambda *args: roost(
        "data", *args, "--dataset", "pumps", "--on", "proplet-1", "--state", state.root
    )


def test_stop_merges(data, files):
    assert data("collect", "--stop").code == 0
    assert heats(files.folder) == [*range(102)]


def test_a_closed_output_is_not_a_collection_error(data, files):
    with patch("roost.cli.commands.datasets.data_collect._show", side_effect=BrokenPipeError):
        assert "cannot collect" not in data("collect").err


def test_stop_works_on_a_full_disk_and_the_log_is_merged_later(data, files):
    with patch.object(Collector, "flush", side_effect=OSError(errno.ENOSPC, "No space")):
        result = data("collect", "--stop")
    assert (result.code, files.declaration.exists()) == (0, False)
    assert "No space" in result.err
    data("collect")
    assert heats(files.folder) == [*range(102)]


@pytest.mark.parametrize("is_declared", [True, False])
def test_drop_last_deletes_the_logged_readings_first(data, files, is_declared):
    if not is_declared:
        files.declaration.unlink()
    assert data("collect", "--drop-last", 3).code == 0
    assert data("collect", "--stop").code == 0
    assert heats(files.folder) == [*range(99)]


@pytest.mark.parametrize("is_valid", [True, False])
def test_import_appends_after_the_logged_readings(data, files, tmp_path, is_valid):
    if not is_valid:
        files.declaration.write_text("{")
    assert data("import", write_csv(tmp_path / "new.csv", [102, 103]), "--append").code == 0
    assert heats(files.folder) == [*range(104)]


@pytest.mark.parametrize("parent", ["data", "proplets/a/data", "teams/lab/proplets/a/data"])
def test_backup_has_the_logged_readings_in_the_table(state, tmp_path, parent):
    collect_into(state.root / parent / "pumps", tmp_path)
    with snapshot(state, with_data=True) as copy:
        assert heats(copy / parent / "pumps") == [*range(102)]


def test_the_status_does_not_ask_for_readings_that_have_arrived(data, files):
    shutil.rmtree(files.folder)
    assert "created once 30 readings" in data("collect").out
    with closing(Inbox.open(files.inbox)) as inbox:
        inbox.add([Delivery(b"{}")] * 30)
    assert "has not created it yet" in data("collect").out


@pytest.mark.parametrize("action", ["stop", "backup"])
def test_spooled_readings_are_shown_and_merged(data, files, state, action):
    """TABLE-043."""
    with closing(Inbox.open(files.inbox)) as inbox:
        inbox.add_to_spool([Delivery(b'{"heat": 102.5, "state": "ok"}')], [(b"?", "no JSON")])
    assert "2 stored, 1 pending, 1 rejected" in data("collect").out
    assert "no JSON" in data("collect", "--rejected").out
    if action == "stop":
        assert "3 stored, 0 pending, 1 rejected" in data("collect", "--stop").out
        assert heats(files.folder) == [*range(103)]
    else:
        with snapshot(state, with_data=True) as copy:
            folder = copy / files.folder.relative_to(state.root)
            merge_log(folder)  # The copy's spool still has the committed record.
            assert heats(folder) == [*range(103)]
