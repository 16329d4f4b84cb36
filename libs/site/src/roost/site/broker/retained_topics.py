"""Finding Roost's retained topics on a broker, and the clients that would republish them."""

from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import Final

from roost.client.mqtt.connection import BrokerConnection
from roost.client.mqtt.retained_cleanup import retained_sizes
from roost.client.state.queries import list_proplets
from roost.protocol.phone.topics import TOPICS as PHONE_TOPICS
from roost.protocol.round.topics import TOPICS as ROUND_TOPICS
from roost.protocol.task.topics import TOPICS as TASK_TOPICS
from roost.site.broker.external_broker_checks import ping_services
from roost.site.service_registry import service_names, singleton_services
from roost.wire.blob import TOPICS as BLOB_TOPICS
from roost.wire.redaction import copy_suffixes
from roost.wire.service_messages import TOPICS as SERVICE_TOPICS
from roost.wire.topic import Topic

_REDACTED_COPIES: Final = tuple(
    replace(row, template=row.template + suffix, redact=None, redact_for_devices=None)
    for row in (*TASK_TOPICS, *ROUND_TOPICS)
    for suffix in copy_suffixes(row)
)
# The entries of the topic tables whose messages are retained.
RETAINED: Final = tuple(
    row
    for table in (
        TASK_TOPICS,
        ROUND_TOPICS,
        PHONE_TOPICS,
        BLOB_TOPICS,
        SERVICE_TOPICS,
        _REDACTED_COPIES,
    )
    for row in table
    if row.retained
)


@dataclass(frozen=True)
class RetainedTopic:
    """A retained Roost topic.

    Attributes:
        topic: The topic, without the prefix.
        row: The topic's entry in the topic table.
        size: The size of the retained message in bytes.
    """

    topic: str
    row: Topic
    size: int


def find_retained_topics(connection: BrokerConnection) -> list[RetainedTopic]:
    """Return the broker's retained topics that are in Roost's topic tables, sorted by topic.

    Raises:
        NoBroker: If the connection is lost.
    """
    sizes = retained_sizes(connection, {row.filter for row in RETAINED})
    rows = ((topic, _row_of(topic)) for topic in sorted(sizes))
    return [RetainedTopic(topic, row, sizes[topic]) for topic, row in rows if row is not None]


def _row_of(topic: str) -> Topic | None:
    return next((row for row in RETAINED if row.match(topic) is not None), None)


def find_online_clients(connection: BrokerConnection) -> list[str]:
    """Ping all services and proplets; return those that respond or whose presence is online."""
    known = list_proplets(connection)
    responses = ping_services(
        connection, (*service_names(singleton_services()), *(proplet.name for proplet in known))
    )
    online = {proplet.name for proplet in known if proplet.online}
    return sorted(online | {answer.service for answer in responses})


def topic_totals_by_template(topics: Sequence[RetainedTopic]) -> dict[str, tuple[int, int]]:
    """Return the number of topics and their total bytes for each topic template."""
    totals: dict[str, tuple[int, int]] = {}
    for retained in topics:
        count, size = totals.get(retained.row.template, (0, 0))
        totals[retained.row.template] = (count + 1, size + retained.size)
    return totals
