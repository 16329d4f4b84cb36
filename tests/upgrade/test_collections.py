"""A collection's declaration, inbox and sample journal, in their first formats, still resume."""

import json
import shutil
import sqlite3
from contextlib import closing
from importlib.util import find_spec
from pathlib import Path

from roost.site.collection.declaration import CollectionDeclaration, CollectionFiles
from roost.site.collection.intake import Intake
from roost.site.collection.sync import create_collector
from roost.tables.collecting.feed_watch import FeedWatch
from roost.tables.collecting.inbox import Inbox
from roost.tables.collecting.message_values import Message
from roost.tables.collecting.sample_feed import SampleFeed

DECLARATION = """{"package": "roost.site.collection", "session": "0123456789abcdef",
"topic": "pumps/labeled", "label": "state", "predict": null, "leave_out": [],
"ranges": {"heat": [0.0, 50.0]}, "max_rows": null, "interval_s": 60.0}"""
WITH_INPUTS = """{"package": "roost.site.collection", "session": "0123456789abcdef",
"topic": "room/#", "label": "state", "predict": null, "leave_out": [], "ranges": {},
"max_rows": null, "inputs": ["co2", "heat"]}"""
CONTESTED_WATCH = """{
"sensors": {"input co2": {"room/a/co2": 1800000060, "room/b/co2": 1800000000}},
"contested": ["input co2"], "values": {}, "texts": [], "readings": 3, "labeled": 0.0,
"unlabeled": 0.0}"""
INBOX = """
CREATE TABLE pending (id INTEGER PRIMARY KEY AUTOINCREMENT, payload BLOB);
CREATE TABLE rejected (id INTEGER PRIMARY KEY, payload BLOB, reason TEXT, class TEXT);
CREATE TABLE receipts (id INTEGER PRIMARY KEY, receipt BLOB UNIQUE);
CREATE TABLE state (uid, batch_end, is_first, stored, rejected);
INSERT INTO state VALUES ('0011223344556677', 30, 1, 0, 2);
"""


def test_an_interrupted_collection_resumes(tmp_path):
    (tmp_path / "pumps.sidecar.json").write_text(DECLARATION)
    (tmp_path / ".pumps.collection").mkdir()
    with closing(sqlite3.connect(tmp_path / ".pumps.collection/inbox.db")) as db, db:
        db.executescript(INBOX)
        rows = ([b'{"heat": %d, "state": %d}' % (n % 7, n % 2)] for n in range(35))
        db.executemany("INSERT INTO pending VALUES (NULL, ?)", rows)
    files = CollectionFiles(tmp_path / "pumps")
    declared = files.read_declaration()
    assert find_spec(f"{declared.package}.sidecar")
    with closing(Inbox.open(files.inbox)) as inbox:
        intake = Intake(files.folder, declared, inbox, 0)
        intake.try_proposal(())
        create_collector(files, declared, inbox, intake.feed.declaration).flush()
        assert inbox.counts() == {"stored": 35, "pending": 0, "rejected": 2}


def test_a_spool_resumes_after_its_committed_record(tmp_path):
    """TABLE-043. The recording has a committed record, two new ones and a torn one."""
    recorded = Path(__file__).parent / "samples/3"
    shutil.copy(recorded / "inbox.spool", tmp_path)
    with closing(sqlite3.connect(tmp_path / "inbox.db")) as db:
        db.executescript((recorded / "inbox.sql").read_text())
    with closing(Inbox.open(tmp_path / "inbox.db")) as inbox:
        rows = [*map(json.loads, inbox.read(9).values())]
        assert rows == [{"heat": 20.5, "busy": "no"}]
        assert [payload for payload, _ in inbox.rejections()] == [b"\xff"]
        assert SampleFeed(inbox).assembler.counts["samples"] == 1


def test_a_stored_interval_is_kept():
    """TABLE-043."""
    assert CollectionDeclaration.model_validate_json(DECLARATION).interval_s == 60


def test_zones_wildcards_and_observations_resume(tmp_path):
    """TABLE-058, TABLE-059. The recording has seen two sensors, and a clock that is ahead."""
    recorded = Path(__file__).parent / "samples/2"
    shutil.copy(recorded / "room.mapping.json", tmp_path)
    with closing(sqlite3.connect(tmp_path / "inbox.db")) as db:
        db.executescript((recorded / "inbox.sql").read_text())
    with closing(Inbox.open(tmp_path / "inbox.db")) as inbox:
        intake = Intake(tmp_path / "room", CollectionDeclaration(topic="room/#"), inbox, 0)
    assert [problem.code for problem in intake.find_problems()] == [
        "clocks_disagree",
        "sensors_ambiguous",
    ]


def test_waiting_samples_and_held_values_resume(tmp_path):
    """TABLE-055. One sample is in the checkpoint, and one in the journal."""
    recorded = Path(__file__).parent / "samples/1"
    shutil.copy(recorded / "room.mapping.json", tmp_path)
    with closing(sqlite3.connect(tmp_path / "inbox.db")) as db:
        db.executescript((recorded / "inbox.sql").read_text())
    with closing(Inbox.open(tmp_path / "inbox.db")) as inbox:
        intake = Intake(tmp_path / "room", CollectionDeclaration(topic="room/#"), inbox, 0)
        intake.feed.receive(Message("room/heat", b"22", 1_800_000_120))
        intake.feed.receive(Message("room/state", b"worn", 1_800_000_121))
        intake.feed.commit()
        rows = [*map(json.loads, inbox.read(9).values())]
    assert intake.problem == ""
    assert rows == [{"door": "ON", "heat": heat, "state": "worn"} for heat in (20, 21, 22)]


def test_a_stopped_collection_keeps_its_chosen_inputs(tmp_path):
    """A running collection's sidecar file has the same format."""
    (tmp_path / ".room.collection").mkdir()
    for name in (".room.collection/stopped.json", "room.sidecar.json"):
        (tmp_path / name).write_text(WITH_INPUTS)
    files = CollectionFiles(tmp_path / "room")
    assert files.read_stopped().inputs == files.read_declaration().inputs == ("co2", "heat")


def test_a_contested_sensor_is_not_replaced_after_a_long_silence():
    watch = FeedWatch(**json.loads(CONTESTED_WATCH))
    assert not watch.record_sensor("input co2", "room/b/co2", 1_900_000_000.0, 0.0)
