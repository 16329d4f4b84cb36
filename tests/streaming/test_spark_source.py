"""The stream that the example with Spark reads from Kafka."""

import importlib
import secrets
from pathlib import Path
from typing import Any

import pytest
from confluent_kafka.admin import AdminClient
from confluent_kafka.cimpl import NewTopic
from roost.streaming.kafka import Kafka

pytestmark = [pytest.mark.system, pytest.mark.extra, pytest.mark.thorough]
EXAMPLE = Path(__file__).parents[2] / "examples/edge-fog-cloud"


def test_all_partitions_are_read_once(kafka: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """A restarted reader resumes, and Spark can replay an offset range."""
    pytest.importorskip("pyspark", reason="SKIPPED LOUDLY: PySpark is not installed (make spark)")
    monkeypatch.syspath_prepend(EXAMPLE)
    source: Any = importlib.import_module("kafka_source")
    topic, writer = secrets.token_hex(4), Kafka(kafka, "writer")
    admin = AdminClient({"bootstrap.servers": kafka})
    admin.create_topics([NewTopic(topic, 3)])[topic].result(30)
    place: dict[str, int] = {}
    for _ in range(2):
        sent = {place for key in range(9) for place in writer.send(topic, [(str(key), b"")])}
        reader, begin, read = source.Reader(kafka, topic), place, []
        for _ in range(100):
            rows, place = reader.read(place)
            read += rows
            if len(read) >= len(sent):
                break
        assert {row[3:5] for row in read} == sent
        again = source.Reader(kafka, topic).readBetweenOffsets(begin, place)
        assert sorted(row[3:5] for row in again) == sorted(sent)
