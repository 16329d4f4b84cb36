"""The Apache Kafka implementation of `RecordLog`."""

import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import closing, suppress
from dataclasses import dataclass, field
from functools import cached_property, partial
from typing import Any

from confluent_kafka import (
    OFFSET_STORED,
    Consumer,
    KafkaError,
    KafkaException,
    Producer,
    TopicPartition,
)
from confluent_kafka.admin import AdminClient
from roost.streaming import kafka_topics
from roost.streaming.kafka_errors import ErrorTranslator
from roost.streaming.record_log import LogRejectedError, LogUnavailableError, Record

_RESPONSE_TIMEOUT_S = 30.0
_PAUSE_S = 0.02
_CONNECT_TIMEOUTS_S = (0.5, 1.5, 10.0)
"""Timeouts of successive attempts. A rejection is noticed only after an attempt."""
_METADATA_REFRESH_S = 10.0
"""Seconds between checks for a topic that has gained partitions or been recreated."""
_RECOMMIT_INTERVAL_S = 86_400.0
"""Seconds between recommits. Kafka drops an offset 7 days after its commit, even while in use."""


@dataclass
class Kafka:
    """A connection to Kafka.

    Partitions are assigned directly rather than subscribed to, because joining a group takes
    seconds and each group has only one consumer.

    Args:
        servers: A comma-separated list of `HOST:PORT` addresses.
        name: The consumer group that stores this client's offsets.
        more: Additional librdkafka settings, such as those for TLS.
    """

    servers: str
    name: str
    more: Mapping[str, str] = field(default_factory=dict, repr=False)
    _producer: Any = field(default=None, init=False)
    _consumer: Any = field(default=None, init=False)
    _admin: Any = field(default=None, init=False)
    _written_topics: set[str] = field(default_factory=set, init=False)

    @cached_property
    def _errors(self) -> ErrorTranslator:
        return ErrorTranslator(self.servers, self.name, self.more.get("sasl.username"))

    def _settings(self) -> dict[str, Any]:
        return {
            "bootstrap.servers": self.servers,
            # librdkafka logs every connection attempt, and by default makes twenty per second.
            "reconnect.backoff.ms": 2000,
            "error_cb": self._errors.record,
            **self.more,
        }

    def check(self) -> None:
        """Check that Kafka is reachable and accepts the login.

        Raises:
            LogUnavailableError: If it is unreachable or rejects the login, or a setting is invalid.
        """
        self._admin = self._errors.cause = None
        try:
            admin = AdminClient({"log_level": 0, **self._settings()})  # The error has the cause.
        except KafkaException as problem:
            raise self._errors.translate(problem) from problem
        for timeout_s in _CONNECT_TIMEOUTS_S:
            try:
                admin.list_topics(timeout=timeout_s)
                break
            except KafkaException as problem:
                admin.poll(0)  # Run the error callback.
                if self._errors.is_login_rejected or timeout_s == _CONNECT_TIMEOUTS_S[-1]:
                    raise self._errors.translate(problem) from problem
        self._admin, self._errors.has_connected, self._errors.cause = admin, True, None

    def ensure_topic(self, topic: str) -> None:
        """Create a topic if it does not exist, for clients that do not, such as Spark.

        Raises:
            LogUnavailableError: If it cannot be found or created.
        """
        self._open_topic(topic, "Describe", kafka_topics.DEFAULT_PARTITIONS)

    def send(self, topic: str, records: Sequence[tuple[str, bytes]]) -> list[tuple[int, int]]:
        """Append key-value records to a Kafka topic; see `RecordLog`."""
        positions: dict[int, tuple[int, int]] = {}
        errors: list[object] = []

        def report(number: int, problem: KafkaError | None, message: Any) -> None:
            if problem is not None:
                errors.append(problem)
            else:
                positions[number] = message.partition(), message.offset()

        if self._producer is None:
            self._written_topics.clear()
        if topic not in self._written_topics:
            self._open_topic(topic, "Write", kafka_topics.DEFAULT_PARTITIONS)
            self._written_topics.add(topic)
        try:
            if self._producer is None:
                timeout = int(_RESPONSE_TIMEOUT_S * 1000)
                self._producer = Producer(
                    {"enable.idempotence": True, "delivery.timeout.ms": timeout, **self._settings()}
                )
            for number, (key, value) in enumerate(records):
                self._producer.produce(topic, value, key, on_delivery=partial(report, number))
            self._producer.flush(_RESPONSE_TIMEOUT_S + 5)
        except (KafkaException, BufferError, SystemError) as problem:
            self._producer = None
            # If `report` is called with a fatal error set, that error is the SystemError's cause.
            raise self._errors.translate(problem.__cause__ or problem, "Write", topic) from problem
        if len(positions) < len(records):
            self._producer = None  # A producer never finds a recreated topic again.
            raise self._errors.translate(errors[0] if errors else "no response", "Write", topic)
        self._errors.cause = None
        return [positions[number] for number in range(len(records))]

    def follow(self, topic: str, wait_s: float) -> Iterator[Record | None]:
        """Yield a Kafka topic's records after the last committed offset; see `RecordLog`."""
        parts = self._open_topic(topic, "Read")
        try:
            self._consumer = self._new_consumer()
        except KafkaException as problem:
            raise self._errors.translate(problem, "Read", topic) from problem
        try:
            self._recommit(self._read_offsets(self._consumer, topic, parts.partitions))
            self._assign(topic, parts)
            checked_at = committed_at = time.monotonic()
            while True:
                if time.monotonic() - committed_at > _RECOMMIT_INTERVAL_S:
                    with suppress(KafkaException):  # There are days left to retry.
                        assigned = self._consumer.assignment()
                        self._recommit(self._consumer.committed(assigned, _RESPONSE_TIMEOUT_S))
                    committed_at = time.monotonic()
                if time.monotonic() - checked_at > _METADATA_REFRESH_S:
                    # Reading resumes when Kafka is back.
                    with suppress(KafkaException, LogUnavailableError):
                        current = self._open_topic(topic, "Read", timeout_s=_METADATA_REFRESH_S)
                        if current != parts:
                            self._assign(topic, parts := current)
                    checked_at = time.monotonic()
                message = self._consumer.poll(wait_s)
                if message is None:
                    yield None
                elif (fault := message.error()) is None:
                    yield Record(
                        topic,
                        message.partition(),
                        message.offset(),
                        message.key() or b"",
                        message.value() or b"",
                    )
                elif not fault.retriable():
                    raise self._errors.translate(fault, "Read", topic)
        except KafkaException as problem:
            raise self._errors.translate(problem, "Read", topic) from problem
        finally:
            self._consumer.close()

    def fetch(self, topic: str, partition: int, offsets: Sequence[int]) -> Iterator[bytes]:
        """Yield the values of the Kafka records at the given offsets; see `RecordLog`."""
        self._open_topic(topic, "Read")  # Without permission, the consumer would only time out.
        reader = self._new_consumer()
        try:
            reader.assign([TopicPartition(topic, partition, offsets[0])])
            for offset in offsets:
                message = reader.poll(_RESPONSE_TIMEOUT_S)
                while message is not None and message.error() is None and message.offset() < offset:
                    message = reader.poll(_RESPONSE_TIMEOUT_S)
                if message is None:
                    raise self._errors.translate(f"cannot fetch record {offset} of {topic}")
                if (fault := message.error()) is not None:
                    raise self._errors.translate(fault, "Read", topic)
                if message.offset() != offset:
                    raise LogRejectedError(
                        f"Kafka at {self.servers} has no record {offset} of {topic}"
                    )
                yield message.value()
        except KafkaException as problem:
            raise self._errors.translate(problem, "Read", topic) from problem
        finally:
            reader.close()

    def _new_consumer(self) -> Any:
        return Consumer(
            {
                **self._settings(),
                "group.id": self.name,
                "enable.auto.commit": False,
                "auto.offset.reset": "earliest",
            }
        )

    def commit(self, record: Record) -> None:
        """Commit a record's offset; see `RecordLog`."""
        position = TopicPartition(record.topic, record.partition, record.offset + 1)
        try:
            self._consumer.commit(offsets=[position], asynchronous=False)
        except KafkaException as problem:
            raise self._errors.translate(problem, "Read", record.topic) from problem

    def pass_over(self, topic: str, why: str) -> None:
        """Skip a topic's backlog, unless it was already skipped with the same marker `why`.

        Args:
            topic: The topic.
            why: A marker, stored as offset metadata until the next commit.

        Raises:
            LogUnavailableError: If the offsets cannot be committed.
        """
        parts = self._open_topic(topic, "Read").partitions
        try:
            with closing(self._new_consumer()) as reader:
                committed = self._read_offsets(reader, topic, parts)
                if all(part.metadata != why for part in committed):
                    ends = [
                        reader.get_watermark_offsets(part, _RESPONSE_TIMEOUT_S)[1]
                        for part in committed
                    ]
                    positions = [
                        TopicPartition(topic, part.partition, max(part.offset, end), why)
                        for part, end in zip(committed, ends, strict=True)
                    ]
                    reader.commit(offsets=positions, asynchronous=False)
        except KafkaException as problem:
            raise self._errors.translate(problem, "Read", topic) from problem

    @staticmethod
    def _read_offsets(reader: Any, topic: str, partitions: list[int]) -> list[TopicPartition]:
        """Return the committed offsets, using a consumer that has no assignment yet."""
        wanted = [TopicPartition(topic, partition) for partition in partitions]
        for timeout_s in _CONNECT_TIMEOUTS_S:
            with suppress(KafkaException):
                return list(reader.committed(wanted, timeout_s))
            # If the group is denied, the request only times out, and the cause is a message.
            message = reader.poll(0)
            if message is not None and message.error() == KafkaError.GROUP_AUTHORIZATION_FAILED:
                raise KafkaException(message.error())
        return list(reader.committed(wanted, _RESPONSE_TIMEOUT_S))

    def _recommit(self, committed: list[TopicPartition]) -> None:
        if committed := [part for part in committed if part.offset >= 0]:
            self._consumer.commit(offsets=committed, asynchronous=False)

    def _assign(self, name: str, topic: kafka_topics.Topic) -> None:
        self._consumer.assign(
            [TopicPartition(name, partition, OFFSET_STORED) for partition in topic.partitions]
        )

    def _open_topic(
        self,
        name: str,
        permission: str,
        partitions: int = 1,
        timeout_s: float = _RESPONSE_TIMEOUT_S,
    ) -> kafka_topics.Topic:
        """Return a topic, creating it with this number of partitions if it does not exist.

        An error names `permission` if the user has none at all on the topic.
        """
        if self._admin is None:
            self.check()
        admin = self._admin
        admin.poll(0)  # Discard the errors of past outages.
        self._errors.cause = None
        try:
            if topic := kafka_topics.find_topic(admin, name, timeout_s):
                return topic
            permission = "Create"
            kafka_topics.create_topic(admin, name, partitions, timeout_s)
            deadline = time.monotonic() + timeout_s
            while time.monotonic() < deadline:
                topic = kafka_topics.find_topic(admin, name, timeout_s)
                if topic and kafka_topics.is_ready(admin, name, topic, timeout_s):
                    return topic
                time.sleep(_PAUSE_S)
        except KafkaException as problem:
            admin.poll(0)
            self._admin = None
            raise self._errors.translate(problem, permission, name) from problem
        raise self._errors.translate(f"the new topic {name!r} is not ready after {timeout_s:g} s")
