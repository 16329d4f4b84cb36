"""MQTT messages in a log."""

from __future__ import annotations

import queue
import secrets
import threading

import pytest
from paho.mqtt.client import ConnectFlags, DisconnectFlags, MQTTMessage
from paho.mqtt.packettypes import PacketTypes
from paho.mqtt.reasoncodes import ReasonCode
from roost.chassis.errors import BrokerRejectedError
from roost.chassis.mqtt.client import Client
from roost.chassis.mqtt.session import Session
from roost.chassis.settings import BrokerSettings
from roost.client.mqtt.connection import BrokerConnection
from roost.streaming.file_encoding import parse_record, unpack_file
from roost.streaming.mqtt_forwarder import forward_messages
from roost.streaming.record_log import LogUnavailableError

from tests.conftest import Mosquitto
from tests.support.waiting import DEADLINE_S

from .conftest import Log, MemoryLog

pytestmark = [pytest.mark.system, pytest.mark.extra]


class Enough(Exception):  # noqa: N818 - ends a loop that has no end
    """All has come."""


def test_messages_are_redelivered_after_a_log_outage(broker: Mosquitto) -> None:
    """The broker queues messages while the forwarder is down; large ones are chunked."""
    settings = BrokerSettings(broker=broker.url, topic_prefix="here/")
    log = Log()
    there = log.topics["telemetry"]

    def copy_until(count: int, *, is_down: bool = False) -> None:
        def on_copied(_: int) -> None:
            if len(there) >= count:
                raise Enough

        connection = MemoryLog(log, "copy", is_down=is_down)
        forward_messages(settings, connection, "copy", ["room/+"], "telemetry", on_copied)

    large = secrets.token_bytes(600_000)
    with BrokerConnection.connect_as(settings) as wire:
        wire.publish("room/0", b"0", retain=True)
        with pytest.raises(Enough):
            copy_until(1)
        wire.publish("room/1", b"1")
        wire.publish("room/2", b"2")
        with pytest.raises(LogUnavailableError):
            copy_until(9, is_down=True)
        wire.publish("room/1", b"3")
        wire.publish("room/3", large)
        with pytest.raises(Enough):
            copy_until(5)
    assert there[:4] == [("room/0", b"0"), ("room/1", b"1"), ("room/2", b"2"), ("room/1", b"3")]
    assert unpack_file(MemoryLog(log, "any"), parse_record(there[4][1])) == large


def test_filters_of_a_previous_run_are_no_longer_forwarded(broker: Mosquitto) -> None:
    """The broker's persistent session still has the old subscription."""
    settings, log = BrokerSettings(broker=broker.url), Log()
    there = log.topics["telemetry"]

    def copy_until(wish: str, record: tuple[str, bytes]) -> None:
        def on_copied(_: int) -> None:
            if record in there:
                raise Enough

        with pytest.raises(Enough):
            forward_messages(settings, MemoryLog(log, "x"), "one", [wish], "telemetry", on_copied)

    with BrokerConnection.connect_as(settings) as wire:
        wire.publish("room/1", b"1", retain=True)
        copy_until("room/+", ("room/1", b"1"))
        wire.publish("room/1", b"2")
        wire.publish("yard/1", b"3", retain=True)
        copy_until("yard/+", ("yard/1", b"3"))
    assert there == [("room/1", b"1"), ("yard/1", b"3")]


def test_duplicate_forwarder_name_stops_one_forwarder_with_an_error(broker: Mosquitto) -> None:
    settings, connection = BrokerSettings(broker=broker.url), MemoryLog(Log(), "x")
    ends = queue.SimpleQueue[Exception]()

    def run() -> None:
        try:
            forward_messages(settings, connection, "one", ["room/+"], "telemetry")
        except (BrokerRejectedError, LogUnavailableError) as end:
            ends.put(end)

    for _ in range(2):
        threading.Thread(target=run, daemon=True).start()
    assert "another process connected with this client id, 'one'" in str(
        ends.get(timeout=DEADLINE_S)
    )
    connection.is_down = True
    with BrokerConnection.connect_as(settings) as wire:
        wire.publish("room/1", b"1", retain=True)
        assert isinstance(ends.get(timeout=DEADLINE_S), LogUnavailableError)


def test_denied_subscription_raises_with_the_topic_filter(
    broker: Mosquitto, monkeypatch: pytest.MonkeyPatch
) -> None:
    answered = Session._on_subscribe
    refused = ReasonCode(PacketTypes.SUBACK, "Not authorized")

    def answer(self: Session, client: Client, data: object, mid: int, *_: object) -> None:
        answered(self, client, data, mid, [refused], None)

    monkeypatch.setattr(Session, "_on_subscribe", answer)
    settings, connection = BrokerSettings(broker=broker.url), MemoryLog(Log(), "x")
    with pytest.raises(BrokerRejectedError, match=r"subscription to room/\+: Not authorized"):
        forward_messages(settings, connection, "one", ["room/+"], "telemetry")


@pytest.mark.parametrize("prefix", ["", "here/"])
def test_shared_and_sys_subscriptions_work_with_a_topic_prefix(
    broker: Mosquitto, prefix: str
) -> None:
    """The prefix goes before the filter, not before `$share/GROUP` or `$SYS`."""
    settings, log = BrokerSettings(broker=broker.url, topic_prefix=prefix), Log()
    there = log.topics["telemetry"]
    name = f"share-{prefix.strip('/')}"

    def copy_until(wish: str, topic: str) -> None:
        def on_copied(_: int) -> None:
            if any(key == topic for key, _ in there):
                raise Enough

        with pytest.raises(Enough):
            forward_messages(settings, MemoryLog(log, "x"), name, [wish], "telemetry", on_copied)

    with BrokerConnection.connect_as(settings) as wire:
        copy_until("$SYS/broker/version", "$SYS/broker/version")
        with pytest.raises(
            LogUnavailableError
        ):  # it has subscribed by the time that something comes
            forward_messages(
                settings, MemoryLog(log, "x", is_down=True), name,
                ["$share/all/room/+", "$SYS/broker/uptime"], "telemetry",
            )  # fmt: skip
        wire.publish("yard/1", b"no")
        wire.publish("room/1", b"1")
        copy_until("$share/all/room/+", "room/1")
    assert [key for key, _ in there] == ["$SYS/broker/version", "room/1"]


def test_a_lost_connections_messages_are_not_acknowledged_on_the_next(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """The new connection reuses packet IDs, so other messages could be lost."""
    acknowledged: list[int] = []
    success = ReasonCode(PacketTypes.CONNACK, "Success")
    lost = ReasonCode(PacketTypes.DISCONNECT, "Unspecified error")

    def connect(client: Client, *_: object, **_more: object) -> None:
        client.on_connect(client, None, ConnectFlags(session_present=True), success, None)
        for payload in (b"1", b"2"):
            message = MQTTMessage(mid=len(payload), topic=b"room")
            message.payload, message.qos = payload, 1
            client.on_message(client, None, message)
            if payload == b"1":
                client.on_disconnect(
                    client,
                    None,
                    DisconnectFlags(is_disconnect_packet_from_server=False),
                    lost,
                    None,
                )
                client.on_connect(client, None, ConnectFlags(session_present=True), success, None)

    for name in ("loop_start", "loop_stop", "disconnect"):
        monkeypatch.setattr(Client, name, lambda *_: None)
    monkeypatch.setattr(Client, "subscribe", lambda *_: (0, 1))
    monkeypatch.setattr(Client, "connect_async", connect)
    monkeypatch.setattr(Client, "ack", lambda _client, packet, _qos: acknowledged.append(packet))
    monkeypatch.setattr("roost.streaming.mqtt_forwarder._BATCH", 1)

    def on_copied(_: int) -> None:
        copied.append(list(acknowledged))
        if len(copied) > 1:
            raise Enough

    copied: list[list[int]] = []
    with pytest.raises(Enough):
        forward_messages(
            BrokerSettings(), MemoryLog(Log(), "x"), "one", ["room"], "telemetry", on_copied
        )
    assert copied == [[], [1]]
