"""A collection's inbox opens with a log, and also as 0.4.0 left it."""

import sqlite3
from contextlib import closing

import pytest
from roost.tables.collecting.inbox import Inbox

RELEASED = """
PRAGMA journal_mode = WAL;
CREATE TABLE pending (id INTEGER PRIMARY KEY AUTOINCREMENT, payload BLOB);
CREATE TABLE rejected (id INTEGER PRIMARY KEY, payload BLOB, reason TEXT, class TEXT);
CREATE TABLE receipts (id INTEGER PRIMARY KEY, receipt BLOB UNIQUE);
CREATE TABLE state (uid, batch_end, is_first, stored, rejected);
INSERT INTO state VALUES ('0011223344556677', 0, 0, 40, 2);
INSERT INTO pending VALUES (43, X'7B7D'), (44, X'7B7D'), (45, X'7B7D');
"""
LOG = """
CREATE TABLE accepted (last_id INTEGER PRIMARY KEY, at REAL);
INSERT INTO accepted VALUES (44, 1798896000.5);
"""


@pytest.mark.parametrize(("script", "logged"), [(RELEASED, 0), (RELEASED + LOG, 2)], ids="12")
def test_recorded_inbox_keeps_its_readings_and_gets_small_pages(tmp_path, script, logged):
    counts = {"stored": 40 + logged, "pending": 3 - logged, "rejected": 2}
    with closing(sqlite3.connect(tmp_path / "inbox.db")) as db:
        db.executescript(script)
        assert Inbox(db).counts() == counts
    with closing(Inbox.open(tmp_path / "inbox.db")) as inbox:
        assert inbox.counts() == counts
        assert inbox.arrivals([43, 45], 0.0) == [1798896000.5 if logged else 0.0, 0.0]
    with closing(sqlite3.connect(tmp_path / "inbox.db")) as db:
        assert db.execute("PRAGMA page_size").fetchone() == (512,)
