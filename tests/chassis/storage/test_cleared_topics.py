"""A topic that a service has cleared is cleared again after each connect."""

from contextlib import closing

import pytest
from roost.chassis.effects import Publish
from roost.chassis.metrics import Metrics
from roost.chassis.runner.commit import BatchCommitter, CommitBatch
from roost.chassis.storage import port
from roost.chassis.storage.disk_faults import DiskHealth
from roost.chassis.storage.store import SqliteReader, Store


@pytest.fixture
def store(tmp_path):
    with closing(Store(tmp_path / "state.sqlite", {}, ())) as store:
        yield store


def test_newest_cleared_topics_are_republished_empty(store, tmp_path, monkeypatch):
    """WIRE-090."""
    monkeypatch.setattr(port, "MAX_CLEARED_TOPICS", 2)
    for topic, payload in (("a", b""), ("b", b""), ("a", b"1"), ("c", b""), ("d", b"")):
        store.save_retained(Publish(topic, payload, retain=True), 0.0)
    assert [(m.topic, m.payload) for m in store.retained(1.0)] == [
        ("a", b"1"),
        ("c", b""),
        ("d", b""),
    ]
    assert list(SqliteReader(tmp_path / "state.sqlite").retained_payloads("+")) == [b"1"]


def test_message_that_is_not_stored_ends_the_clearing(store, tmp_path):
    """WIRE-090: for example, the presence of a phone that is paired again."""
    store.save_retained(Publish("a", retain=True), 0.0)
    disk = DiskHealth(tmp_path, lambda _text: None)
    committer = BatchCommitter(store, lambda: 0.0, Metrics(), lambda: None, disk)
    message = Publish("a", b"1", retain=True, durable=False)
    committer.commit(CommitBatch(effects=[message], rows=[None], entries=[None]))
    assert store.retained(1.0) == []
