"""Labeling a device with the command, the SDK and the REST API, against a manager's core."""

import json
from collections.abc import Callable

import pytest
from roost.chassis.effects import Publish
from roost.cli import app
from roost.client.errors import ForbiddenError, RoostError
from roost.client.mqtt.connection import BrokerConnection
from roost.client.projects.delivery import select_devices
from roost.client.shared_connection import acting_for
from roost.client.state.queries import online_proplets
from roost.wire.requester import Requester, RequesterRole

from tests.manager.world import World, make_world

from .conftest import DashboardHarness
from .messages import presence

Command = Callable[[str], tuple[int, str, str]]


@pytest.fixture(autouse=True)
def manager(harness: DashboardHarness, monkeypatch: pytest.MonkeyPatch) -> World:
    """Connect a manager that knows attic, of the stable group, and the offline device barn."""
    world, route = make_world(), harness.broker.route
    for card in (presence("attic", labels={"group": "stable"}), presence("barn", "offline")):
        harness.publish(card)
        world.receive(card.topic, card.payload)

    def route_to_manager(message: Publish) -> None:
        route(message)
        if message.topic.startswith("proplets/") and message.topic.endswith("/relabel"):
            world.receive(message.topic, message.payload)
            world.wait(2)
            for answer in world.take():
                route(answer)

    monkeypatch.setattr(harness.broker, "route", route_to_manager)
    return world


@pytest.fixture
def roost(
    harness: DashboardHarness, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> Command:
    """Return a function that runs a command, and returns its exit code and output."""
    monkeypatch.setattr(BrokerConnection, "connect", lambda _url: harness.watch.sharing.wire())
    return lambda words: (app.main(words.split()), *capsys.readouterr())


def test_a_device_moves_to_the_canary_group_and_back(
    harness: DashboardHarness, roost: Command
) -> None:
    """TASK-401."""

    def canaries() -> list[list[str]]:
        with harness.watch.sharing.wire() as connection:
            online = online_proplets(connection, labels={"group": "canary"})
        page = harness.get("proplets", label="group=canary")
        return [online, [item["proplet"] for item in page["items"]]]

    code, out, err = roost("device label attic group=canary rack=2")
    assert (code, out.split()[-8:]) == (
        0,
        ["group", "canary", "operator", "stable", "rack", "2", "operator", "-"],
    )
    assert "group=canary overrides the owner's group=stable" in err
    assert roost("device label attic")[1] == out
    assert canaries() == [["attic"], ["attic"]]
    with harness.watch.sharing.wire() as connection:
        assert list(select_devices(connection, (), {"rack": "2"})) == ["attic"]
    assert roost("device label attic --remove group --remove rack")[0] == 0
    assert canaries() == [[], []]
    row = json.loads(roost("device list --json")[1].splitlines()[0])
    assert (row["labels"], row["operator_labels"]) == ({"group": "stable"}, {})


@pytest.mark.parametrize(
    ("words", "reason"),
    [
        ("cellar a=b", "unknown proplet cellar"),
        ("cellar", "unknown proplet cellar"),
        ("attic group", "--remove KEY"),
        ("attic group=", "group"),
        ("attic a/b=c", "a/b"),
        ("attic arch=arm64", "only its owner can set it"),
        ("attic --remove group", "its owner set it on the device"),
    ],
)
def test_an_error_names_its_cause(roost: Command, words: str, reason: str) -> None:
    code, _, err = roost(f"device label {words}")
    assert code != 0
    assert reason in err


def test_the_rest_api_labels_an_offline_device(harness: DashboardHarness) -> None:
    def post(name: str, **body: object) -> tuple[int, object]:
        response = harness.call("POST", f"/api/v1/proplets/{name}/labels", json=body)
        return response.status_code, response.json().get("operator_labels")

    assert post("barn", labels={"a": "1", "b": "2"}) == (200, {"a": "1", "b": "2"})
    assert post("barn", remove=["a"]) == (200, {"b": "2"})
    assert post("barn", labels={"kind": "phone"}) == (422, None)
    assert post("cellar", labels={"a": "1"}) == (404, None)


def test_the_sdk_returns_the_device_or_the_managers_rejection(
    harness: DashboardHarness, manager: World
) -> None:
    client = harness.watch.sharing.roost()
    device = client.label_proplet("attic", {"group": "canary"})
    assert (device.labels, device.owner_labels) == ({"group": "canary"}, {"group": "stable"})
    assert client.proplets()[0] == device
    with acting_for(Requester(RequesterRole.ANALYST, "ada")), pytest.raises(ForbiddenError):
        client.label_proplet("attic", remove=["group"])
    manager.receive("proplets/barn/presence", b"")
    with pytest.raises(RoostError, match="no proplet 'barn'"):
        client.label_proplet("barn", {"a": "1"})
