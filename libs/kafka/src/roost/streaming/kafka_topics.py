"""Lookup and creation of Kafka topics. Failures raise `KafkaException`."""

from typing import Final, NamedTuple

from confluent_kafka import KafkaError, KafkaException, TopicCollection, TopicPartition
from confluent_kafka.admin import AdminClient, OffsetSpec  # type: ignore[attr-defined]
from confluent_kafka.cimpl import NewTopic

DEFAULT_PARTITIONS: Final = -1
"""The partition count that selects the cluster's `num.partitions`."""
_DAY_MS: Final = 86_400_000
_NO_COMPACTION: Final = {"cleanup.policy": "delete"}
"""A file's chunks share one key, as do a node's tasks. Compaction would keep only the last."""
_RETENTION: Final = {"retention.ms": str(7 * _DAY_MS), "segment.ms": str(_DAY_MS)}
"""A week is a task's longest time limit. Kafka deletes only whole segments."""


class Topic(NamedTuple):
    """A topic's id, which changes if it is recreated, and its partition numbers."""

    id: str
    partitions: list[int]


def find_topic(admin: AdminClient, name: str, timeout_s: float) -> Topic | None:
    """Return a topic, or None if it does not exist."""
    futures = admin.describe_topics(TopicCollection([name]), request_timeout=timeout_s)
    # Catching the error would create a reference cycle, which keeps the caller's connections open.
    problem = futures[name].exception()
    if problem and problem.args[0] == KafkaError.UNKNOWN_TOPIC_OR_PART:
        return None
    description = futures[name].result()
    partitions = sorted(partition.id for partition in description.partitions)
    return Topic(str(description.topic_id), partitions) if partitions else None


def create_topic(admin: AdminClient, name: str, partitions: int, timeout_s: float) -> None:
    """Create a topic, with the cluster's default retention if a policy forbids Roost's."""

    def create(config: dict[str, str]) -> None:
        topics = [NewTopic(name, partitions, config=config)]
        try:
            admin.create_topics(topics, request_timeout=timeout_s)[name].result()
        except KafkaException as problem:
            if problem.args[0].code() != KafkaError.TOPIC_ALREADY_EXISTS:
                raise

    try:
        create(_NO_COMPACTION | _RETENTION)
    except KafkaException as problem:
        if problem.args[0].code() not in (KafkaError.POLICY_VIOLATION, KafkaError.INVALID_CONFIG):
            raise
        create(_NO_COMPACTION)


def is_ready(admin: AdminClient, name: str, topic: Topic, timeout_s: float) -> bool:
    """Return whether all partitions accept requests. Kafka lists a new topic before they do."""
    latest = OffsetSpec.latest()  # type: ignore[no-untyped-call]
    ends = {TopicPartition(name, partition): latest for partition in topic.partitions}
    futures = admin.list_offsets(ends, request_timeout=timeout_s)
    return all(future.exception() is None for future in futures.values())
