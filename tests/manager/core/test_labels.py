"""An operator's labels of a proplet."""

import json
from typing import Any

import pytest
from roost.chassis.received_message import ReceivedMessage
from roost.manager.adapters.audit import audit
from roost.manager.adapters.message_decoding import decode
from roost.manager.core.effects import IndexLabels
from roost.protocol.task.labels import MAX_LABELS
from roost.wire.requester import Requester, RequesterRole

from tests.manager.core.test_service_membership import announce, declare, members, settle
from tests.manager.world import World, make_world


def relabel(world: World, name: str, *remove: str, **labels: str) -> None:
    """Request a change of a proplet's labels."""
    world.receive(f"proplets/{name}/relabel", {"labels": labels, "remove": remove})


def published(world: World, name: str) -> Any:
    """Return a proplet's retained operator labels, or None if it has none."""
    payload = world.retained.get(f"proplets/{name}/labels")
    return json.loads(payload)["labels"] if payload else None


@pytest.fixture
def fleet() -> World:
    """Return a manager whose service runs on a, in the attic, and not on b, in the cellar."""
    world = make_world()
    announce(world, "a")
    announce(world, "b", "cellar")
    declare(world)
    settle(world, "ab")
    return world


def test_services_follow_the_labels_and_the_owners_stay(fleet: World) -> None:
    """Operator labels select devices but leave the owner's labels intact (TASK-400, TASK-401)."""
    relabel(fleet, "a", room="cellar", group="canary")
    relabel(fleet, "b", room="attic")
    announce(fleet, "b", "cellar")
    assert set(members(fleet)) == {"b"}
    assert fleet.health("a")["card"]["labels"] == {"room": "attic"}
    assert fleet.health("a")["lost"] == {}
    relabel(fleet, "a", "room")
    assert (set(members(fleet)), published(fleet, "a")) == ({"a", "b"}, {"group": "canary"})
    assert fleet.asked[-1] == IndexLabels("a", {"group": "canary"})


def test_a_waiting_task_starts_when_a_device_gets_its_label(fleet: World) -> None:
    """Selectors match an operator's labels, so relabeling dispatches a queued task (TASK-401)."""
    relabel(fleet, "a", group="stable")
    fleet.launch("t", image="program:x", selector={"group": "canary"})
    assert "known labels: group=stable" in fleet.state("t")["message"]
    relabel(fleet, "b", group="canary")
    assert (fleet.state("t")["state"], fleet.state("t")["proplet"]) == ("dispatched", "b")


def test_an_offline_device_is_labeled_and_the_labels_survive_a_restart(fleet: World) -> None:
    """Labels set while a device is offline apply at once and after a restart (TASK-400)."""
    announce(fleet, "b", "cellar", status="offline")
    fleet.restart()
    fleet.connect()
    relabel(fleet, "b", room="attic", group="canary")
    assert "b" in members(fleet)
    fleet.restart()
    fleet.connect()
    announce(fleet, "b", "cellar")
    fleet.launch("t", image="program:x", selector={"group": "canary"})
    assert fleet.state("t")["proplet"] == "b"


def test_revocation_deletes_the_labels(fleet: World) -> None:
    """A revoked device that enrolls again has only its owner's labels (TASK-403)."""
    relabel(fleet, "b", room="attic")
    announce(fleet, "b", "cellar", status="offline")
    fleet.receive("proplets/b/presence", b"")
    assert (published(fleet, "b"), fleet.asked[-1]) == (None, IndexLabels("b", {}))
    announce(fleet, "b", "cellar")
    assert set(members(fleet)) == {"a"}


def test_a_label_that_the_operator_replaces_is_not_reported_as_lost(fleet: World) -> None:
    """An operator's label clears the warning that the owner's label disappeared (TASK-401)."""
    announce(fleet, "a", labels={})
    assert list(fleet.health("a")["lost"]) == ["label room=attic"]
    relabel(fleet, "a", room="barn")
    assert fleet.health("a")["lost"] == {}


def test_a_repeated_request_is_confirmed_again(fleet: World) -> None:
    """A duplicate request publishes the labels again but is logged only once (TASK-400)."""
    for _ in range(2):
        relabel(fleet, "a", group="canary")
    assert len(fleet.take("/labels")) == 2
    assert len(fleet.logged_reasons("proplet.relabeled")) == 1


@pytest.mark.parametrize(
    ("name", "request_", "reason"),
    [
        ("nobody", {"labels": {"x": "1"}}, "no proplet 'nobody'"),
        ("a", {"labels": {"gpu": "yes"}}, "only its owner"),
        ("a", {"labels": {"kind": "phone"}}, "only its owner"),
        ("a", {"labels": {"x": "1"}, "remove": ["x"]}, "both set and removed"),
        ("a", {"labels": {"x": "1\n2"}}, "printable"),
        ("a", {"labels": {"x": "v" * 129}}, "128"),
        ("a", {"labels": {f"n{n}": "1" for n in range(MAX_LABELS)}}, "not 33"),
    ],
)
def test_an_invalid_request_changes_nothing(
    fleet: World, name: str, request_: dict[str, Any], reason: str
) -> None:
    """An unknown proplet or a forbidden label is rejected, and labels stay as set (TASK-402)."""
    relabel(fleet, "a", group="canary")
    fleet.receive(f"proplets/{name}/relabel", request_)
    fleet.wait(2)
    assert reason in fleet.workloads_state()["last_refusal"]
    assert (published(fleet, "a"), published(fleet, "nobody")) == ({"group": "canary"}, None)


@pytest.mark.parametrize("role", [RequesterRole.ANALYST, RequesterRole.ADMINISTRATOR])
def test_only_an_administrator_may_label_and_each_request_is_audited(
    fleet: World, role: RequesterRole
) -> None:
    """An analyst's request is rejected, and both roles leave an audit entry (TASK-402)."""
    payload = b'{"labels": {"group": "canary"}}'
    received = ReceivedMessage("proplets/a/relabel", payload, requester=Requester(role, "ada"))
    event = decode(received, fleet.at)
    (entry,) = audit(event, received, fleet.core.handle(event, fleet), fleet)
    assert (entry.action, entry.subject, entry.user) == ("label device", "a", "ada")
    assert "canary" in entry.request
    fleet.handle(event)
    is_allowed = role is RequesterRole.ADMINISTRATOR
    assert (entry.outcome != "rejected", bool(published(fleet, "a"))) == (is_allowed, is_allowed)
