"""New readings wait in a log, which is merged before the table is read (TABLE-042)."""

import json
import sys
import time
from contextlib import closing
from unittest.mock import patch

import pytest
from roost.proplet.adapters import sidecar_sync
from roost.proplet.adapters.sidecar_sync import SidecarSync
from roost.site.collection.declaration import CollectionDeclaration, CollectionFiles
from roost.site.collection.sync import count_merged_rows, create_collector, merge_log
from roost.tables import AppendSettings
from roost.tables.appending.appender import drop_newest_rows, inspect_table
from roost.tables.collecting.inbox import Delivery, Inbox
from roost.tables.importing.holdout_check import held_out_indexes

ROWS = 400


@pytest.fixture
def collector(tmp_path):
    files = CollectionFiles(tmp_path / "pumps")
    declared = CollectionDeclaration(topic="pumps", label="state")
    files.declaration.write_text(declared.model_dump_json())
    files.inbox.parent.mkdir()
    with closing(Inbox.open(files.inbox)) as inbox:
        collector = create_collector(files, declared, inbox)
        collector.columns = {"heat": "number"}
        send(collector, *range(ROWS))
        yield collector


def send(collector, *heats, state=None):
    readings = ({"heat": n, "state": state or ("ok", "worn")[hash(n) % 2]} for n in heats)
    collector.inbox.add(Delivery(json.dumps(reading).encode()) for reading in readings)
    collector.append()
    return tuple(collector.inbox.counts().values())


def table(collector):
    return inspect_table(collector.folder, AppendSettings())


def heats(collector):
    return sorted(table(collector).column("heat"))


def test_append_checks_and_counts_readings_without_writing_the_table(collector):
    snapshot = table(collector).snapshot
    send(collector, 400)
    assert send(collector, "hot", 401) == (402, 0, 1)
    assert table(collector).snapshot == snapshot
    assert count_merged_rows(collector.folder, ROWS) == 402
    merge_log(collector.folder)
    assert heats(collector) == [*range(402)]
    snapshot = table(collector).snapshot
    merge_log(collector.folder)
    assert (table(collector).snapshot, send(collector)) == (snapshot, (402, 0, 1))


@pytest.mark.parametrize("cause", ["size", "age", "class"])
def test_log_is_merged_when_it_is_large_or_old_or_has_a_new_class(collector, cause):
    send(collector, 400)
    with patch("time.time", return_value=time.time() + 86_400 * (cause == "age")):
        count = {"size": 39, "age": 0, "class": 5}[cause]
        send(collector, *range(401, 401 + count), state="broken" if cause == "class" else None)
    assert heats(collector) == [*range(401 + count)]


def test_crash_during_a_merge_loses_and_repeats_nothing(collector):
    send(collector, 400, 401)
    with patch.object(Inbox, "end_batch", side_effect=SystemExit), pytest.raises(SystemExit):
        merge_log(collector.folder)
    assert send(collector, 402) == (403, 0, 0)
    assert heats(collector) == [*range(403)]


def test_rows_keep_the_time_of_their_collection(collector):
    start = time.time()
    for hour in range(1, 6):
        with patch("time.time", return_value=start + 3600 * hour):
            send(collector, 399 + hour)
    with patch("time.time", return_value=start + 3600 * 6):
        merge_log(collector.folder)
    assert drop_newest_rows(collector.folder, since=start + 3600 * 3.5).removed == 2
    assert heats(collector) == [*range(403)]


def test_merge_at_the_row_limit_moves_no_row_across_the_split(collector):
    def sides():
        values = [*table(collector).column("heat")]
        held_out = {values[index] for index in held_out_indexes(len(values))}
        return held_out, set(values) - held_out

    collector.max_rows = ROWS
    held_out, training = sides()
    for heat in range(400, 430):
        send(collector, heat)
    collector.flush()
    assert heats(collector)[-1] == 429
    assert not sides()[0] & training
    assert not sides()[1] & held_out


def test_task_sees_the_log(collector):
    """STREAM-041."""
    send(collector, 400)
    SidecarSync(collector.folder.parent).sync("count", [collector.folder.resolve()])
    assert heats(collector) == [*range(401)]


def test_tasks_of_one_job_share_a_merge(collector, monkeypatch):
    """STREAM-041."""
    now, merges = [0.0], []
    monkeypatch.setattr(sidecar_sync, "_run_sync", lambda *_: not merges.append(now[0]))
    sidecars = SidecarSync(collector.folder.parent, lambda: now[0])

    def run(task_id, duration_s, pause_s=0, folder=collector.folder):
        sidecars.sync(task_id, [folder.resolve()])
        with sidecars.using(task_id):
            now[0] += duration_s
        now[0] += pause_s

    run("other-data", 0, folder=collector.folder.with_name("valves"))
    for step in range(1000):
        run(f"fit:{step:04}:north", 0.5)
    run("mean-0102-142400-7f3a9c1e-1:north", 200, 100)
    run("mean-0102-142400-7f3a9c1e-2:north", 0, 200)
    for step in range(10):
        run(f"fit:{step:04}:north", 100)
    assert merges == [0, 500, 1000, 1900]
    run("day-1:north", 1)
    run("day-2:north", 1)
    assert merges[4:] == [2000, 2001]


@pytest.mark.parametrize(("table_bytes", "expected"), [(0, range(0, 1200, 60)), (6e6, [0, 900])])
def test_scheduled_rounds_get_new_rows_within_the_write_budget(
    collector, monkeypatch, table_bytes, expected
):
    """STREAM-041. Both evaluations of a round read the same rows."""
    now, merges = [0.0], []
    monkeypatch.setattr(sidecar_sync, "_run_sync", lambda *_: not merges.append(now[0]))
    with (collector.folder / "padding").open("wb") as file:
        file.truncate(int(table_bytes))
    sidecars = SidecarSync(collector.folder.parent, lambda: now[0])
    for minute in range(20):
        for second, suffix in ((0, ".test"), (25, ".incumbent")):
            now[0] = 60 * minute + second
            sidecars.sync(f"nightly:{minute:04}{suffix}:bench", [collector.folder.resolve()])
    assert merges == [*expected]


def test_failed_merge_is_retried_by_the_next_task(collector, monkeypatch):
    """STREAM-041."""
    send(collector, 400)
    sidecars, mounts = SidecarSync(collector.folder.parent), [collector.folder.resolve()]
    with monkeypatch.context() as broken:
        broken.setattr(sidecar_sync, "sidecar_command", lambda *_: [sys.executable, "-c", "1/0"])
        sidecars.sync("fit:0001:north", mounts)
    sidecars.sync("fit:0001:north", mounts)
    assert heats(collector) == [*range(401)]


def test_merge_that_keeps_failing_is_retried_with_backoff(collector, monkeypatch):
    """STREAM-041."""
    now, attempts = [0.0], []

    def fail(*_):
        attempts.append(now[0])
        now[0] += 10
        return False

    monkeypatch.setattr(sidecar_sync, "_run_sync", fail)
    sidecars = SidecarSync(collector.folder.parent, lambda: now[0])
    while now[0] < 200:
        sidecars.sync("fit:0001:north", [collector.folder.resolve()])
        now[0] += 1
    assert attempts == [0, 11, 31, 71, 151]


def test_cancellation_ends_a_merge_and_the_wait_for_one(collector, monkeypatch):
    """STREAM-041."""
    commands, mounts = [], [collector.folder.resolve()]
    sidecars = SidecarSync(collector.folder.parent)

    def hang(*_):
        commands.append([sys.executable, "-c", "import threading; threading.Event().wait()"])
        sidecars.sync("other", mounts, lambda: True)
        return commands[-1]

    with monkeypatch.context() as hanging:
        hanging.setattr(sidecar_sync, "_TIMEOUT_S", 3600)
        hanging.setattr(sidecar_sync, "sidecar_command", hang)
        sidecars.sync("count", mounts, lambda: bool(commands))
    send(collector, 400)
    sidecars.sync("count", mounts)
    assert (len(commands), heats(collector)) == (1, [*range(401)])


@pytest.mark.parametrize("declaration", [None, "invalid"])
def test_log_is_merged_without_a_declaration_but_unchecked_readings_are_not(collector, declaration):
    send(collector, 400)
    collector.inbox.add([Delivery(b'{"heat": 401, "state": "ok"}')])
    file = CollectionFiles(collector.folder).declaration
    file.write_text(declaration) if declaration else file.unlink()
    assert count_merged_rows(collector.folder, ROWS) == (401 if declaration else 400)
    merge_log(collector.folder)
    assert heats(collector) == [*range(401)]


def test_commits_are_synced_again_after_the_unsynced_acceptance(tmp_path):
    full = 2
    with closing(Inbox.open(tmp_path / "inbox.db")) as inbox:
        inbox.accept(1, 0.0)
        assert inbox.database.execute("PRAGMA synchronous").fetchone() == (full,)


def test_a_backlog_of_several_batches_is_merged_at_once(collector):
    """Otherwise a fast feed would fill the inbox, which then rejects readings."""
    with patch("roost.tables.collecting.collector._MAX_BATCH", 10):
        assert send(collector, *range(400, 440)) == (440, 0, 0)
