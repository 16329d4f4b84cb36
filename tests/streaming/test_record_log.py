"""What is asked of a log, of the one in memory as of a broker that speaks Kafka's protocol."""

from __future__ import annotations

import secrets
from collections.abc import Callable, Iterator
from concurrent.futures import Future
from itertools import islice
from typing import Any

import pytest
from confluent_kafka.admin import AdminClient
from confluent_kafka.cimpl import NewTopic
from roost.streaming.file_encoding import pack_file, unpack_file
from roost.streaming.kafka import Kafka
from roost.streaming.record_log import LogUnavailableError, Record, RecordLog

pytestmark = [pytest.mark.system, pytest.mark.extra]
Connections = Callable[[str], RecordLog]


def some(records: Iterator[Record | None]) -> Record:
    """Return the next record."""
    return next(each for each in records if each is not None)


def test_reader_resumes_after_its_committed_offset(connections: Connections) -> None:
    topic, name = secrets.token_hex(4), secrets.token_hex(4)
    first = connections(name).follow(topic, 0.01)
    assert next(first) is None
    connections("writer").send(topic, [("a", b"1"), ("b", b"2"), ("a", b"3")])
    reader = connections(name)
    records = reader.follow(topic, 1.0)
    one, two = some(records), some(records)
    assert [(each.key, each.value) for each in (one, two)] == [(b"a", b"1"), (b"b", b"2")]
    reader.commit(one)
    assert some(connections(name).follow(topic, 1.0)).value == b"2"
    assert some(connections(f"{name}-other").follow(topic, 1.0)).value == b"1"


@pytest.mark.parametrize("size", [0, 10, 500_000, 500_001, 1_700_000])
def test_files_of_any_size_round_trip(connections: Connections, size: int) -> None:
    """Large files are split into chunks."""
    content = secrets.token_bytes(size)
    connection = connections("writer")
    told = pack_file(connection, content)
    assert ("sha256" in told) == (size > 500_000)
    pack_file(connection, secrets.token_bytes(600_000))
    assert unpack_file(connections("reader"), told) == content


def test_json_file_is_packed_as_plain_json(connections: Connections) -> None:
    told = pack_file(connections("writer"), b'{"w": [0.1, 1e-7], "name": "\xc3\xa4"}')
    assert told == {"json": {"w": [0.1, 1e-7], "name": "ä"}}
    assert unpack_file(connections("reader"), told) == '{"w":[0.1,1e-07],"name":"ä"}'.encode()


def test_unpack_rejects_a_checksum_mismatch_or_unknown_encoding(connections: Connections) -> None:
    connection = connections("writer")
    told = pack_file(connection, secrets.token_bytes(500_001))
    with pytest.raises(ValueError, match="no longer match their checksum"):
        unpack_file(connection, {**told, "offsets": told["offsets"][:1]})
    with pytest.raises(ValueError, match="a file must have json, base64 or sha256"):
        unpack_file(connection, {"text": ""})


def test_reader_gets_all_partitions_of_a_concurrently_created_topic(
    kafka: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    topic = secrets.token_hex(4)

    class Admin(AdminClient):
        def create_topics(self, topics: list[NewTopic]) -> dict[str, Future[None]]:
            super().create_topics([NewTopic(topic, 3)])[topic].result(30)
            return super().create_topics(topics)

    monkeypatch.setattr("roost.streaming.kafka.AdminClient", Admin)
    records = Kafka(kafka, "reader").follow(topic, 0.01)
    next(records)
    Kafka(kafka, "writer").send(topic, [(str(key), b"") for key in range(9)])
    found = {each.key for each in islice(records, 300) if each is not None}
    assert found == {str(key).encode() for key in range(9)}


def test_reader_picks_up_new_partitions_without_duplicates(
    kafka: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    topic, first = secrets.token_hex(4), iter([1])

    class Admin(AdminClient):
        def describe_topics(self, *asked: Any, **more: Any) -> Any:
            found = super().describe_topics(*asked, **more)
            told = found[topic].result()
            told.partitions = told.partitions[: next(first, None)]
            return found

    monkeypatch.setattr("roost.streaming.kafka.AdminClient", Admin)
    monkeypatch.setattr("roost.streaming.kafka._METADATA_REFRESH_S", 0.5)
    admin = AdminClient({"bootstrap.servers": kafka})
    admin.create_topics([NewTopic(topic, 3)])[topic].result(30)
    Kafka(kafka, "writer").send(topic, [(str(key), b"") for key in range(30)])
    reader, found = Kafka(kafka, secrets.token_hex(4)), []
    for record in islice(reader.follow(topic, 0.01), 300):
        if record is not None:
            reader.commit(record)
            found.append(record.key)
    assert sorted(found) == sorted(str(key).encode() for key in range(30))


def test_unreachable_kafka_error_names_the_address() -> None:
    connection = Kafka(
        "127.0.0.1:9", "any", {"message.timeout.ms": "300", "delivery.timeout.ms": "300"}
    )
    with pytest.raises(LogUnavailableError, match=r"Kafka at 127\.0\.0\.1:9 is not responding"):
        connection.send("topic", [("", b"")])


def test_unknown_kafka_option_is_reported_on_send_and_follow(kafka: str) -> None:
    connection = Kafka(kafka, "any", {"no.such": "1"})
    with pytest.raises(LogUnavailableError, match="No such configuration property"):
        connection.send("topic", [("", b"")])
    with pytest.raises(LogUnavailableError, match="No such configuration property"):
        next(connection.follow("topic", 0.01))
