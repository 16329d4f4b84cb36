"""Listings of retained messages on brokers that order them as MQTT allows (WIRE-025)."""

from __future__ import annotations

import re
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from functools import partial

import pytest
from roost.chassis.effects import Publish
from roost.chassis.mqtt.incoming import as_filter_list
from roost.chassis.ports import PublishCallback
from roost.chassis.settings import BrokerSettings
from roost.chassis.transfer.fetcher import publish_all
from roost.client.mqtt import retained_marker
from roost.client.mqtt.connection import BrokerConnection, broker_settings

from tests.conftest import Mosquitto
from tests.support import limited_brokers
from tests.support.memory_broker import MemoryBroker

MakeBroker = Callable[..., Mosquitto]
FILTER = "tasks/+/state"


def states(count: int) -> list[Publish]:
    """Return retained messages that match `FILTER`."""
    return [Publish(f"tasks/{n}/state", b"old", retain=True) for n in range(count)]


def retain(broker: Mosquitto, count: int) -> None:
    """Retain some states on a real broker."""
    with BrokerConnection.connect(broker.url) as connection:
        publish_all(connection.session, states(count), 60)


def in_memory(broker: MemoryBroker) -> BrokerConnection:
    """Return a connection to a broker that retains three states."""
    for message in states(3):
        broker.route(message)
    connection = BrokerConnection(BrokerSettings())
    connection.session = broker.session()
    connection.session.start()
    return connection


@pytest.mark.parametrize(("name", "count", "passes"), [("tasks/0/state", 1, 1), (FILTER, 3, 2)])
def test_an_ordered_broker_needs_no_wait(
    name: str, count: int, passes: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A topic needs one marker and a wildcard two. The marker is cleared afterwards."""
    monkeypatch.setattr(retained_marker, "_read_for", None)
    connection = in_memory(broker := MemoryBroker())
    assert len(connection.collect(name)) == count
    markers = [message for message in broker.published if message.topic.startswith("replies/")]
    assert [(m.retain, bool(m.payload)) for m in markers] == [(1, 1), (0, 1)] * passes + [(1, 0)]
    assert not any(topic.startswith("replies/") for topic in broker.retained)


@pytest.mark.parametrize("is_subscribed", [False, True], ids=["collect", "catch_up"])
@pytest.mark.parametrize("filters", [[FILTER], [f"tasks/{n}/+" for n in range(3)]])
def test_listing_includes_messages_that_the_marker_overtakes(
    filters: list[str], monkeypatch: pytest.MonkeyPatch, *, is_subscribed: bool
) -> None:
    """The listing continues while messages arrive between markers, as they can on RMQTT."""
    connection = in_memory(MemoryBroker())
    subscribe, searches = connection.session.subscribe, []

    def serve_a_filter_after_each_marker(names, handler, **_options) -> None:
        if names != connection._marker.topic:
            searches.extend(partial(subscribe, name, handler) for name in as_filter_list(names))
            return
        subscribe(names, handler)
        if searches:
            searches.pop()()

    monkeypatch.setattr(connection.session, "subscribe", serve_a_filter_after_each_marker)
    if is_subscribed:
        connection.subscribe(*filters)
        connection.catch_up()
        assert len(list(iter(lambda: connection.next(0), None))) == 3
    else:
        assert len(connection.collect(*filters)) == 3
    assert connection._marker.is_late


@pytest.mark.parametrize("interference", [b"", b"another command's"], ids=["clears", "replaces"])
def test_listing_survives_another_command_changing_the_marker(
    interference: bytes, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A cleared marker is published again, and a foreign one serves as well."""
    monkeypatch.setattr(retained_marker, "RETRY_DELAYS_S", (0.0, 60.0))
    connection = in_memory(broker := MemoryBroker())
    publish, pending = connection.session.publish, [interference]

    def interfere(message: Publish, done: PublishCallback | None = None) -> None:
        publish(message, done)
        if pending:
            broker.route(replace(message, payload=pending.pop()))

    monkeypatch.setattr(connection.session, "publish", interfere)
    assert len(connection.collect(FILTER)) == 3
    assert not connection._marker.is_late
    assert not connection._marker._is_missing


@pytest.mark.system
def test_a_foreign_marker_does_not_end_a_listing_that_includes_it(make_broker: MakeBroker) -> None:
    """Regression: a killed command's marker truncated the listing of all topics."""
    retain(broker := make_broker(), 3)
    with BrokerConnection.connect(broker.url) as connection:
        connection.publish(connection._marker.topic, b"another command's", retain=True)
        assert len(connection.collect("replies/#", FILTER)) == 3


def test_listing_completes_if_retaining_the_marker_is_denied(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """The listing ends when the broker is quiet, and later ones do not retry."""
    monkeypatch.setattr(retained_marker, "RETRY_DELAYS_S", (0.0, 0.0, 0.0))
    connection = in_memory(MemoryBroker())
    publish, denied = connection.session.publish, []

    def deny(message: Publish, done: PublishCallback | None = None) -> None:
        if not message.retain:
            publish(message, done)
        elif message.payload:
            denied.append(message)

    monkeypatch.setattr(connection.session, "publish", deny)
    assert [len(connection.collect(FILTER)) for _ in range(2)] == [3, 3]
    assert len(denied) == 4


def test_anonymous_clients_share_a_few_marker_topics(monkeypatch: pytest.MonkeyPatch) -> None:
    """If the ACL allows only the client id's topic, as earlier releases used, that one is used."""
    connection = in_memory(MemoryBroker())
    assert re.fullmatch("replies/roost-[0-9a-f]{2}/launch", connection._marker.topic)
    publish, own_topic = connection.session.publish, f"replies/{connection.client}/launch"

    def enforce(message: Publish, done: PublishCallback = lambda _problem: None) -> None:
        if message.topic == own_topic:
            publish(message, done)
        else:
            done("Not authorized")

    monkeypatch.setattr(connection.session, "publish", enforce)
    assert len(connection.collect(FILTER)) == 3


@pytest.mark.system
@pytest.mark.parametrize("delay_s", [0.03, 0.4], ids=["before a retry", "after a retry"])
def test_listing_includes_delayed_retained_messages(
    delay_s: float, make_broker: MakeBroker
) -> None:
    """Regression: lists were empty. A late marker does not end the next listing early."""
    retain(broker := make_broker(), 30)
    with (
        limited_brokers.late_retained(broker.port, delay_s) as url,
        BrokerConnection.connect(url) as connection,
    ):
        assert len(connection.collect(FILTER)) == 30
        assert connection.retained("tasks/7/state") is not None
        connection.subscribe("tasks/8/state")
        connection.catch_up()
        assert connection.next(0) is not None


@pytest.mark.system
def test_commands_of_one_user_list_concurrently(make_broker: MakeBroker) -> None:
    """The commands share the marker topic."""
    retain(broker := make_broker(), 5)

    def count(url: str) -> set[int]:
        with BrokerConnection.connect_as(broker_settings(broker=url, username="ada")) as connection:
            return {len(connection.collect(FILTER)) for _ in range(8)}

    with limited_brokers.late_retained(broker.port) as url, ThreadPoolExecutor(4) as pool:
        assert list(pool.map(count, [url, broker.url] * 2)) == [{5}] * 4


@pytest.mark.system
def test_a_late_retained_message_does_not_replace_a_newer_one(make_broker: MakeBroker) -> None:
    """Whichever arrives first, the last message is the current state (WIRE-026)."""
    retain(broker := make_broker(), 1)
    with (
        limited_brokers.late_retained(broker.port, 0.2) as url,
        BrokerConnection.connect(url) as connection,
    ):
        connection.catch_up()
        connection.subscribe(FILTER)
        connection.publish("tasks/0/state", b"new", retain=True)
        connection.catch_up()
        assert list(iter(lambda: connection.next(0), None))[-1].payload == b"new"
