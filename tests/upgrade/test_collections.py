"""A collection's declaration and inbox, in their first format, still resume."""

import sqlite3
from contextlib import closing
from importlib.util import find_spec

from roost.site.collection.declaration import CollectionFiles
from roost.tables.collecting.collector import Collector
from roost.tables.collecting.inbox import Inbox

DECLARATION = """{"package": "roost.site.collection", "session": "0123456789abcdef",
"topic": "pumps/labeled", "label": "state", "predict": null, "leave_out": [],
"ranges": {"heat": [0.0, 50.0]}, "max_rows": null, "interval_s": 60.0}"""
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
        Collector(inbox, files.folder, declared.label, ranges=declared.ranges).flush()
        assert inbox.counts() == {"stored": 35, "pending": 0, "rejected": 2}
