"""`roost broker clean`: a broker that is somebody else's, with topics of Roost's and of others."""

from __future__ import annotations

import re
import sys
import threading
from collections.abc import Callable, Iterator

import click
import paho.mqtt.client as paho
import pytest
from paho.mqtt.enums import CallbackAPIVersion
from roost.client.mqtt.connection import BrokerConnection
from roost.client.mqtt.retained_cleanup import clear_retained
from roost.protocol.task.presence import CLEANUP_PROPERTY
from roost.protocol.task.topics import PRESENCE
from roost.site.broker import BrokerLaunchPlan
from roost.site.broker.retained_topics import RETAINED, RetainedTopic, find_retained_topics
from roost.wire.topic import Topic

from tests.support.cli import CommandResult, RunningRoost
from tests.support.waiting import DEADLINE_S

Roost = Callable[..., CommandResult]
one_broker = pytest.mark.parametrize("broker", ["mosquitto"], indirect=True)
FIELDS = {"sha256": "0" * 64, "n": "0", "name": "global_model", "version": "3"}


def example(row: Topic) -> str:
    """A topic of a row."""
    return row.format(
        **{name: FIELDS.get(name, "x-1") for name in re.findall(r"{(\w+)}", row.template)}
    )


#: One of each row, and many, because some brokers deliver only 100 at a time.
EACH = [example(row) for row in RETAINED]
OURS = [*EACH, *(f"tasks/many-{n}/state" for n in range(150))]
THEIRS = [
    "fl/models/of_somebody_else", "tasks/x-1/photo", "home/kitchen/lamp", "blobs/operator/x/0",
    "other/fl/models/index", "proplets/x-1/mood",
]  # fmt: skip


@pytest.fixture
def nobody(monkeypatch: pytest.MonkeyPatch) -> None:
    """Wait for no answer: no service runs there."""
    monkeypatch.setattr("roost.site.broker.external_broker_checks.PING_TIMEOUT_S", 0.1)


@pytest.fixture
def full(broker: BrokerLaunchPlan, nobody: None) -> BrokerLaunchPlan:
    """A broker that keeps all of these."""
    with BrokerConnection.connect(broker.url) as wire:
        for topic in (*OURS, *THEIRS):
            wire.publish(topic, b"{}", retain=True, expiry_s=None)
    return broker


def kept(url: str, topics: list[str]) -> set[str]:
    """Those of these topics on which something is retained."""
    with BrokerConnection.connect(url) as wire:
        return {topic for topic in topics if wire.retained(topic) is not None}


@pytest.mark.system
def test_clean_removes_only_roost_topics_and_is_idempotent(
    full: BrokerLaunchPlan, roost: Roost
) -> None:
    """UPKEEP-010, UPKEEP-012."""
    told = roost("broker", "clean", "--broker", full.url, "--yes", "--json")
    assert told.code == 0, told
    assert told.json[0]["removed"] == len(OURS)
    assert told.json[0]["topics"] == {
        row.template: 151 if row.template == "tasks/{task_id}/state" else 1 for row in RETAINED
    }
    assert kept(full.url, THEIRS) == set(THEIRS)
    with BrokerConnection.connect(full.url) as wire:
        assert find_retained_topics(wire) == []
    again = roost("broker", "clean", "--broker", full.url)
    assert (again.code, again.out) == (0, "removed 0 retained topics\n")


@one_broker
@pytest.mark.system
def test_clean_marks_its_deletions_so_that_no_device_counts_as_removed(
    full: BrokerLaunchPlan, roost: Roost
) -> None:
    """UPKEEP-014."""
    with BrokerConnection.connect(full.url) as wire:
        wire.subscribe(PRESENCE.filter)
        roost("broker", "clean", "--broker", full.url, "--yes")
        deletion = wire.await_message(
            lambda message: not message.payload, DEADLINE_S, "not cleared"
        )
    assert CLEANUP_PROPERTY in deletion.properties


@one_broker
@pytest.mark.system
def test_clean_removes_only_topics_under_the_prefix(
    full: BrokerLaunchPlan, roost: Roost, monkeypatch: pytest.MonkeyPatch
) -> None:
    """UPKEEP-010."""
    monkeypatch.setenv("ROOST_TOPIC_PREFIX", "other/")
    told = roost("broker", "clean", "--broker", full.url, "--yes", "--json")
    assert told.json[0]["topics"] == {"fl/models/index": 1}
    monkeypatch.delenv("ROOST_TOPIC_PREFIX")
    assert "fl/models/index" in kept(full.url, OURS)


@one_broker
@pytest.mark.system
def test_clean_requires_confirmation_or_yes(
    full: BrokerLaunchPlan, roost: Roost, monkeypatch: pytest.MonkeyPatch
) -> None:
    """UPKEEP-011."""
    refused = roost("broker", "clean", "--broker", full.url)
    assert refused.code == 2
    assert "confirm with --yes" in refused.err
    monkeypatch.setattr(sys.stdin, "isatty", lambda: True)
    asked = []

    def no(question: str, *, abort: bool) -> None:
        assert abort
        asked.append(question)
        raise click.Abort

    monkeypatch.setattr(click, "confirm", no)
    assert roost("broker", "clean", "--broker", full.url).code == 130
    with BrokerConnection.connect(full.url) as wire:
        number = len(find_retained_topics(wire))
    assert asked == [f"Remove these {number} retained topics from {full.url}?"]
    assert kept(full.url, EACH) == set(EACH)
    assert roost("broker", "clean", "--yes").code == 2


@pytest.fixture
def stubborn(
    broker: BrokerLaunchPlan, monkeypatch: pytest.MonkeyPatch, nobody: None
) -> Iterator[str]:
    """Somebody who publishes a topic again as soon as it is cleared, and answers no question.

    The command goes on when the broker has it: how fast others are is not its business.
    """
    client = paho.Client(CallbackAPIVersion.VERSION2, protocol=paho.MQTTv5)
    ours, there = set[int](), threading.Event()

    def again(_c: object, _u: object, message: paho.MQTTMessage) -> None:
        if not message.payload:
            ours.add(client.publish(message.topic, b"{}", qos=1, retain=True).mid)

    def acknowledged(_c: object, _u: object, mid: int, *_: object) -> None:
        if mid in ours:
            there.set()

    def clear_then_wait(
        wire: BrokerConnection, topics: list[RetainedTopic], properties: tuple[tuple[str, str], ...]
    ) -> None:
        clear_retained(wire, topics, properties)
        assert there.wait(DEADLINE_S)

    monkeypatch.setattr("roost.cli.commands.clean.clear_retained", clear_then_wait)
    client.on_message, client.on_publish = again, acknowledged
    client.connect(broker.host, broker.port)
    client.publish("fl/coordinator/state", b"{}", qos=1, retain=True)
    client.subscribe("fl/coordinator/state", qos=1)
    client.loop_start()
    yield broker.url
    client.disconnect()
    client.loop_stop()


@one_broker
@pytest.mark.system
def test_reappearing_topics_are_reported(stubborn: str, roost: Roost) -> None:
    """A publisher may be running even if it does not respond to the service check (UPKEEP-012)."""
    told = roost("broker", "clean", "--broker", stubborn, "--yes")
    assert told.code == 1
    assert "reappeared, such as fl/coordinator/state" in told.err


@pytest.mark.system
def test_clean_refuses_while_services_are_running_and_lists_them(
    running: RunningRoost, roost: Roost
) -> None:
    """UPKEEP-011."""
    instance = running.state.read_instance()
    assert instance is not None
    refused = roost("broker", "clean", "--broker", instance.broker, "--yes", "--json")
    assert refused.code == 1
    assert refused.json[0]["online"] == [
        "coordinator", "dashboard", "manager", "model-server", "proplet-1", "proplet-2",
        "sum-server",
    ]  # fmt: skip
    assert "fl/models/index" in kept(instance.broker, OURS)
