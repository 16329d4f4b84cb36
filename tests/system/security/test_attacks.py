"""Attacks of a device with valid credentials, and of strangers, on a real mosquitto, failing."""

from __future__ import annotations

import queue
import random
import resource
import socket
import subprocess
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path
from shutil import which

import paho.mqtt.client as paho
import pytest
from paho.mqtt.packettypes import PacketTypes
from paho.mqtt.properties import Properties
from roost.chassis.mqtt.packets import PackedProperties
from roost.chassis.mqtt.session import Session
from roost.chassis.received_message import ReceivedMessage
from roost.chassis.settings import BrokerSettings
from roost.site.broker_config import mosquitto_secure_config
from roost.site.broker_config.mosquitto import detect_release, find_mosquitto
from roost.wire.mqtt_properties import pack_properties

from tests.support.secured_broker import (
    NOT_AUTHORIZED,
    Client,
    SecuredBroker,
    make_site,
    running_broker,
)
from tests.support.waiting import DEADLINE_S

pytestmark = pytest.mark.system

Connect = Callable[..., Client]
ROOT = Path(__file__).parents[3]
SHA = "a" * 64
MAX_PACKET = 4_194_304
FORBIDDEN = [
    "fl/rounds/start", "fml/updates", "tasks/launch", "tasks/t1/cancel", "tasks/t1/state",
    "fl/models/publish", "fl/models/rollback", "fl/models/global_model_v3", "fl/models/index",
    "fl/rounds/r1/complete", "fl/rounds/r1/state", "fl/rounds/r1/updates/p2",
    "fl/experiments/start", "fl/coordinator/state", "workloads/reload", "workloads/state",
    "proplets/p2/presence", "proplets/p2/telemetry", "proplets/p2/tasks/t1/report",
    "proplets/p2/tasks/t1/start", "proplets/p1/tasks/t1/start", f"blobs/p2/{SHA}/0",
    f"blobs/operator/{SHA}/manifest", "replies/c1/launch", "words/count", "anything",
    "proplets/p1/drain", "proplets/p2/drain", "services/manager/log-level",
]  # fmt: skip
PRIVATE = [
    "fl/rounds/start", "fml/updates", "tasks/launch", "tasks/t1/cancel", "replies/c1/launch",
    "fl/rounds/r1/updates/p2", "proplets/p2/tasks/t1/start", "proplets/p2/tasks/t1/stop",
    "proplets/p2/tasks/t1/report", f"blobs/p2/{SHA}/0", f"blobs/p2/{SHA}/manifest", "anything",
    "proplets/p2/drain", "services/manager/log-level",
]  # fmt: skip
"""What a device may not read; the models' siblings that it may are WIRE-082."""


KEEPS = pytest.mark.skipif(
    detect_release(find_mosquitto()).offline_queue_warning is not None,
    reason="SKIPPED LOUDLY: this mosquitto keeps nothing for who is away; roost says so",
)


def persistent_session(seconds: int) -> Properties:
    """A session that outlives its connection."""
    properties = Properties(PacketTypes.CONNECT)
    properties.SessionExpiryInterval = seconds
    return properties


def test_device_can_publish_only_to_its_own_topics(
    shared_broker: SecuredBroker, connect: Connect, admin_client: Client
) -> None:
    """WIRE-081."""
    device = connect(shared_broker, "p1")
    assert {device.publish(topic) for topic in FORBIDDEN} == {NOT_AUTHORIZED}
    assert {device.publish(topic, retain=True) for topic in FORBIDDEN} == {NOT_AUTHORIZED}
    assert device.publish("proplets/p1/telemetry") == 0
    assert admin_client.until("proplets/p1/telemetry") == []


def test_forbidden_mqtt_3_publish_is_acknowledged_but_dropped(
    shared_broker: SecuredBroker, connect: Connect, admin_client: Client
) -> None:
    """BROKER-006."""
    device = connect(shared_broker, "p1", version=paho.MQTTv311)
    assert {device.publish(topic) for topic in FORBIDDEN} == {0}
    assert device.publish("proplets/p1/telemetry") == 0
    assert admin_client.until("proplets/p1/telemetry") == []


@pytest.mark.skipif(which("mosquitto_pub") is None, reason="mosquitto-clients is not installed")
@pytest.mark.parametrize(("version", "said"), [("5", "Not authorized"), ("mqttv311", "")])
def test_mosquitto_pub_reports_denial_only_with_mqtt_5(
    shared_broker: SecuredBroker, version: str, said: str
) -> None:
    """BROKER-006."""
    argv = ["mosquitto_pub", "-V", version, "-h", "127.0.0.1", "-p", str(shared_broker.site.port),
            "--cafile", shared_broker.authority, "-u", "p1", "-P", shared_broker.passwords["p1"],
            "-q", "1", "-t", "fl/rounds/start", "-m", "{}"]  # fmt: skip
    told = subprocess.run(argv, capture_output=True, text=True, timeout=DEADLINE_S, check=False)
    assert told.returncode == 0
    assert said in told.stdout + told.stderr
    assert bool(told.stdout + told.stderr) is bool(said)


def test_device_cannot_read_private_topics_of_other_clients(
    shared_broker: SecuredBroker, connect: Connect, admin_client: Client
) -> None:
    """The broker grants every subscription and filters on delivery (WIRE-081)."""
    for retained in (True, False):
        device = connect(shared_broker, "p1")
        if retained:
            for topic in PRIVATE:
                admin_client.publish(topic, retain=True)
        device.subscribe("#", "$SYS/#", *PRIVATE, "proplets/+/tasks/+/start", "blobs/+/+/+")
        if not retained:
            for topic in PRIVATE:
                admin_client.publish(topic)
        admin_client.publish("proplets/p1/tasks/t1/start")
        came = device.until("proplets/p1/tasks/t1/start")
        assert not {topic for topic in came if topic in PRIVATE or topic.startswith("$")}
        device.close()
    for topic in PRIVATE:
        admin_client.publish(topic, b"", retain=True)


@pytest.mark.parametrize("victim", ["coordinator", "manager", "p2"])
def test_spoofed_client_id_does_not_take_over_a_session(
    shared_broker: SecuredBroker, connect: Connect, admin_client: Client, victim: str
) -> None:
    """The broker uses the user name as the client ID (BROKER-002)."""
    topic = {"coordinator": "fml/updates", "manager": "tasks/launch"}.get(
        victim, "proplets/p2/tasks/t1/start"
    )
    service = connect(
        shared_broker, victim, client_id=victim, properties=persistent_session(60), clean=False
    )
    service.subscribe(topic)
    thief = connect(
        shared_broker, "p1", client_id=victim, properties=persistent_session(60), clean=False
    )
    assert thief.accepted
    admin_client.publish(topic)
    assert service.until(topic) == []
    assert service.ended.empty()
    assert thief.publish("proplets/p1/telemetry") == 0
    assert thief.inbox.empty()


@KEEPS
def test_device_cannot_clear_the_session_of_an_offline_service(
    shared_broker: SecuredBroker, connect: Connect, admin_client: Client
) -> None:
    """BROKER-002."""
    service = connect(shared_broker, "coordinator", properties=persistent_session(60), clean=True)
    service.subscribe("fml/updates")
    service.close()
    thief = connect(shared_broker, "p1", client_id="coordinator", clean=True)
    admin_client.publish("fml/updates", b"precious")
    thief.close()
    back = connect(shared_broker, "coordinator", properties=persistent_session(0), clean=False)
    message = back.inbox.get(timeout=DEADLINE_S)
    assert (message.topic, message.payload) == ("fml/updates", b"precious")


def test_operator_port_and_device_port_reject_each_others_users(
    shared_broker: SecuredBroker, connect: Connect
) -> None:
    """The operator port allows arbitrary client IDs (BROKER-003)."""
    assert not connect(shared_broker, "p1", port=shared_broker.site.people_port).accepted
    assert not connect(shared_broker, "coordinator", port=shared_broker.site.people_port).accepted
    assert not connect(shared_broker, "eye", port=shared_broker.site.people_port).accepted
    assert connect(shared_broker, "operator").accepted
    assert not connect(shared_broker, "operator", port=shared_broker.site.port).accepted


def test_operator_may_have_several_connections(
    shared_broker: SecuredBroker, connect: Connect
) -> None:
    """BROKER-003."""
    first = connect(shared_broker, "operator", client_id="one")
    second = connect(shared_broker, "operator", client_id="two")
    assert second.publish("fl/rounds/start") < NOT_AUTHORIZED
    assert first.publish("fl/rounds/start") < NOT_AUTHORIZED
    assert first.ended.empty()


def test_shared_subscription_cannot_steal_messages(
    shared_broker: SecuredBroker, connect: Connect, admin_client: Client
) -> None:
    """BROKER-005."""
    forwarder = connect(shared_broker, "manager-fwd")
    forwarder.subscribe("fl/rounds/+/updates/+")
    thief = connect(shared_broker, "p1")
    thief.subscribe(
        "$share/manager/fl/rounds/+/updates/+", "$share/manager-fwd/fl/rounds/+/updates/+",
        "$share/all/#",
    )  # fmt: skip
    sent = [f"fl/rounds/r{n}/updates/p2" for n in range(50)]
    for topic in sent:
        admin_client.publish(topic)
    admin_client.publish("fl/rounds/last/updates/p2")
    assert forwarder.until("fl/rounds/last/updates/p2") == sent
    assert thief.publish("proplets/p1/telemetry") == 0
    assert thief.until("proplets/p1/telemetry") == []


def test_only_kafka_copy_uses_shared_subscriptions() -> None:
    """An attacker who joined a subscription group would receive half of its messages.

    BROKER-005.
    """
    sources = [*ROOT.glob("*/src"), *ROOT.glob("libs/*/src"), *ROOT.glob("web/*/src")]
    files = [file for each in sources for end in ("*.py", "*.js") for file in each.rglob(end)]
    assert len(files) > len(sources) > 10
    files.remove(ROOT / "libs/site/src/roost/site/broker/embedded/packets.py")
    named = {file.name for file in files if "$share" in file.read_text("utf-8")}
    assert named == {"mqtt_forwarder.py", "incoming.py"}


@pytest.mark.parametrize("topic", ["proplets/p2/presence", "fl/rounds/start", "fml/updates"])
def test_last_will_on_a_forbidden_topic_is_dropped(
    shared_broker: SecuredBroker, connect: Connect, admin_client: Client, topic: str
) -> None:
    """WIRE-081."""
    assert admin_client.publish("proplets/p2/presence", b"online", retain=True) == 0
    admin_client.until("proplets/p2/presence")
    forger = connect(shared_broker, "p1", will=topic)
    if forger.accepted:
        forger.drop_connection()
    # A will of its own, later, shows that the earlier one would have come by now.
    honest = connect(shared_broker, "p1", will="proplets/p1/presence")
    honest.drop_connection()
    assert admin_client.until("proplets/p1/presence") == []
    late = connect(shared_broker, "p2", clean=True)
    late.subscribe("proplets/p2/presence")
    assert late.inbox.get(timeout=DEADLINE_S).payload == b"online"
    for each in ("proplets/p1/presence", "proplets/p2/presence"):
        admin_client.publish(each, b"", retain=True)


def test_oversized_packet_disconnects_only_its_sender(
    shared_broker: SecuredBroker, connect: Connect, admin_client: Client
) -> None:
    """WIRE-019, BROKER-008."""
    device = connect(shared_broker, "p1")
    other = connect(shared_broker, "p2")
    device.paho.publish("proplets/p1/telemetry", b"x" * MAX_PACKET, qos=1)
    assert device.ended.get(timeout=DEADLINE_S)
    assert other.publish("proplets/p2/telemetry") == 0
    assert admin_client.until("proplets/p2/telemetry") == []
    assert other.ended.empty()


def test_broker_announces_the_maximum_packet_size(
    shared_broker: SecuredBroker, connect: Connect
) -> None:
    """WIRE-019."""
    device = connect(shared_broker, "p1")
    assert device.properties.MaximumPacketSize == MAX_PACKET


@KEEPS
def test_flood_does_not_evict_queued_messages(
    shared_broker: SecuredBroker, connect: Connect, admin_client: Client
) -> None:
    """Mosquitto's default limit of 1,000 would drop acknowledged messages (BROKER-008)."""
    flood = 3_000
    forwarder = connect(shared_broker, "manager-fwd", properties=persistent_session(60), clean=True)
    forwarder.subscribe("fl/rounds/+/updates/+")
    forwarder.close()
    device = connect(shared_broker, "p1")
    for number in range(flood):
        device.paho.publish(f"fl/rounds/r{number}/updates/p1", b"x", qos=1)
    device.await_acks(flood)
    assert device.publish("fl/rounds/last/updates/p1") == 0
    back = connect(shared_broker, "manager-fwd", properties=persistent_session(0), clean=False)
    assert len(back.until("fl/rounds/last/updates/p1")) == flood


@pytest.mark.parametrize(
    ("user", "read"),
    [([("a", "\ufeff")], (("a", "\ufeff"),)), ([("", "")] * 20_000, ())],
    ids=["a mark that paho refuses", "more than anybody needs"],
)
def test_malicious_user_properties_do_not_disconnect_a_service(
    secured_broker: SecuredBroker,
    connect: Connect,
    user: list[tuple[str, str]],
    read: tuple[tuple[str, str], ...],
) -> None:
    """Regression: one retained message permanently locked all services out (WIRE-050)."""
    secured_broker.add("p1")
    device = connect(secured_broker, "p1")
    attack = PackedProperties(pack_properties(user))
    device.paho.publish("proplets/p1/presence", b"x", qos=1, retain=True, properties=attack)
    device.await_acks(1)
    came: queue.SimpleQueue[ReceivedMessage] = queue.SimpleQueue()
    url = f"mqtt://127.0.0.1:{secured_broker.site.loopback_port}"
    service = Session(BrokerSettings(broker=url), "s", rng=random.Random(1), clean=True)
    service.subscribe("proplets/+/presence", lambda received, _token: came.put(received))
    service.start()
    try:
        found = came.get(timeout=DEADLINE_S)
    finally:
        service.stop()
    assert (found.payload, found.properties) == (b"x", read)


def test_second_device_connection_replaces_only_its_first_connection(
    shared_broker: SecuredBroker, connect: Connect
) -> None:
    """BROKER-002."""
    others = [connect(shared_broker, name) for name in ("p2", "coordinator", "manager", "eye")]
    first = connect(shared_broker, "p1", client_id="one")
    second = connect(shared_broker, "p1", client_id="two")
    assert first.ended.get(timeout=DEADLINE_S)
    assert second.publish("proplets/p1/telemetry") < NOT_AUTHORIZED
    assert all(other.ended.empty() for other in others)


def test_idle_unauthenticated_connections_do_not_lock_out_services(
    tmp_path: Path, connect: Connect, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Regression: idle connections exhausted the broker's file descriptors (BROKER-015)."""
    monkeypatch.setattr(mosquitto_secure_config, "broker_connection_limits", lambda: (20, 20))
    with running_broker(tmp_path, make_site(tmp_path)) as broker, ExitStack() as held:
        used = len([*Path(f"/proc/{broker.process.pid}/fd").iterdir()])
        resource.prlimit(broker.process.pid, resource.RLIMIT_NOFILE, (used + 40, used + 40))
        for _ in range(60):
            place = "127.0.0.1", broker.site.port
            held.enter_context(socket.create_connection(place, DEADLINE_S))
        assert connect(broker, None, port=broker.site.loopback_port).accepted
