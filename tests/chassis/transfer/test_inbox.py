"""The mailbox for retained messages that are fetched together."""

import threading
import time
from collections.abc import Sequence
from pathlib import Path

import pytest
from roost.chassis.errors import FetchTimeoutError
from roost.chassis.ports import Handler
from roost.chassis.received_message import ReceivedMessage
from roost.chassis.transfer.blobs import blob_messages, build_manifest
from roost.chassis.transfer.fetcher import RetainedFetcher, publish_all
from roost.chassis.transfer.inbox import Inbox

from tests.support.memory_broker import MemoryBroker

NEVER_S = 3600


def test_only_the_first_message_of_a_topic_is_stored() -> None:
    """This also holds after the message is taken, so a flood uses no memory (BLOB-011)."""
    inbox = Inbox(["a", "b", "a"])
    for topic, payload in [("a", b"1"), ("a", b"2"), ("other", b"3")]:
        inbox.put(ReceivedMessage(topic, payload))
    assert (inbox.topics, inbox.wait_for_all(0)) == (("a", "b"), {"a"})
    assert inbox.take("a", 0).payload == b"1"
    inbox.put(ReceivedMessage("a", b"4"))
    assert inbox.take("a", 0) is None


def test_reader_wakes_when_its_awaited_topics_arrive() -> None:
    inbox = Inbox(["a", "b"])

    def put_once_waiting(topic: str) -> None:
        while inbox._wakeup is None or inbox._has_awaited():
            pass
        inbox.put(ReceivedMessage(topic, b""))

    threading.Thread(target=put_once_waiting, args="a", daemon=True).start()
    assert inbox.take("a", NEVER_S) is not None
    threading.Thread(target=put_once_waiting, args="b", daemon=True).start()
    assert inbox.wait_for_all(NEVER_S) == {"a", "b"}


def test_waiting_for_a_group_of_live_chunks_counts_as_late(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """An owner could otherwise drip each group within that wait, without limit (BLOB-014)."""
    session, source, now = MemoryBroker().session(), tmp_path / "source", [0.0]
    session.start()
    source.write_bytes(bytes(64 * 1024))
    manifest = build_manifest("owner", source, chunk_bytes=1024)
    chunks = {message.topic: message for message in blob_messages(manifest, source)}

    def drip(inbox: Inbox, timeout_s: float) -> None:
        now[0] += timeout_s
        for topic in inbox.topics:
            session.publish(chunks[topic])

    monkeypatch.setattr(time, "monotonic", lambda: now[0])
    monkeypatch.setattr(Inbox, "wait_for_all", drip)
    with pytest.raises(FetchTimeoutError, match="published late"):
        RetainedFetcher(session).fetch_bytes(manifest, 60, late_s=0.2)


def test_every_download_starts_with_one_chunk_and_holds_at_most_16(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Requests would time out behind more chunks if the link has slowed (BLOB-005, BLOB-028)."""
    session, source = MemoryBroker().session(), tmp_path / "source"
    session.start()
    source.write_bytes(bytes(64 * 131_072))
    manifest = build_manifest("owner", source, chunk_bytes=131_072)
    publish_all(session, blob_messages(manifest, source), 1)
    fetcher, counts, subscribe = RetainedFetcher(session), [], session.subscribe

    def record(topics: Sequence[str], handler: Handler) -> None:
        subscribe(topics, handler)
        counts.append(len(session._filters))

    monkeypatch.setattr(time, "monotonic", lambda: 0.0)
    monkeypatch.setattr(session, "subscribe", record)
    for _ in range(2):
        fetcher.fetch_bytes(manifest, 1)
        assert (counts[0], max(counts)) == (1, 16)
        counts.clear()
