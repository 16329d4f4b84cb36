"""Launches that the lingering tasks of an earlier launch run."""

import json

import pytest
from roost.chassis.received_message import ReceivedMessage
from roost.manager.adapters.audit import audit
from roost.manager.adapters.message_decoding import decode
from roost.manager.core.dispatch.secure_sums import build_sum_order
from roost.manager.core.events import ImageResolved
from roost.wire.requester import Requester, RequesterRole

from .test_secure_sums import SUM_RUNTIMES, rooms
from .test_transient_launches import DEVICES, stored

BINDING = """
[[launch]]
topic = "warm/start"
key = "{id}"
for_each = "devices"
transient = true
defaults = { continues = "", image = "file:x", linger = "5", source = "" }
[launch.task]
proplet = "{each}"
image = "{image}"
linger_s = "{linger}"
mounts = ["attic?"]
continues = "{continues}"
[[launch.task.inputs]]
name = "query"
text = "{id}"
only_if = { source = "" }
[[launch.task.inputs]]
name = "query"
topic = "{source}"
unless = { source = "" }
[[launch.task.outputs]]
file = "numbers"
topic = "warm/{id}"
sum = { at_least = 3 }
"""


def launch(world, key, requester=None, **fields):
    world.take()
    world.receive("warm/start", {"id": key, "devices": DEVICES, **fields}, requester=requester)


@pytest.fixture
def world():
    """A manager whose tasks of the launch `a:1` linger."""
    world = rooms(BINDING)
    launch(world, "a:1")
    for device in DEVICES:
        world.report(device, f"a:1:{device}", 1, "running")
    return world


def test_follow_up_gets_its_own_sum_but_no_tasks(world):
    """A follow-up is sent once to the lingering tasks, with a new sum request (BIND-041)."""
    launch(world, "a:2", continues="a:1")
    (topic, order), *starts = world.bodies()
    assert (topic, order["devices"], order["transient"]) == ("tasks/sums/a:2/order", DEVICES, True)
    assert order["continues"] == "a:1"
    for device, (topic, start) in zip(DEVICES, starts, strict=True):
        assert topic == f"proplets/{device}/tasks/a:1:{device}/start"
        assert start["follow_up"] == {"run_id": f"a:2:{device}"}
        assert (
            start["task"]["inputs"][0]["text"] == start["task"]["outputs"][0]["sum"]["id"] == "a:2"
        )
    assert len(world.all("task")) == len(DEVICES)
    launch(world, "a:2", continues="a:1")
    assert not world.take()


def test_continued_launch_stays_among_the_last_three(world):
    """Old follow-ups are pruned, but the launch that they continue is retained (BIND-041)."""
    for number in range(2, 7):
        launch(world, f"a:{number}", continues="a:1")
    assert stored(world) == ["a:1", "a:5", "a:6"]
    assert [message.topic for message in world.take() if not message.payload] == [
        "tasks/sums/a:4/order"
    ]


def test_nothing_runs_if_a_task_has_ended(world):
    """A follow-up is neither sent nor stored if one of its tasks has finished (BIND-041)."""
    world.report("room-1", "a:1:room-1", 1, "succeeded")
    launch(world, "a:2", continues="a:1")
    assert (world.take(), stored(world)) == ([], ["a:1"])


@pytest.mark.parametrize(
    "change",
    [
        {"image": "file:y"},
        {"linger": 0},
        {"source": "some/topic"},
        {"requester": Requester("eve", RequesterRole.ANALYST)},
    ],
)
def test_follow_up_of_another_program_or_user_is_rejected(world, change):
    """A follow-up that differs from the original launch starts no task or sum (BIND-041)."""
    launch(world, "a:2", continues="a:1", **change)
    world.wait(2)
    sent = world.take()
    assert not [message for message in sent if message.topic.endswith(("/start", "/order"))]
    assert any(b"cannot continue task 'a:1:room-0'" in message.payload for message in sent)


def test_only_a_transient_binding_can_continue_a_task():
    world = rooms(BINDING.replace("transient = true", ""))
    launch(world, "a:2", continues="a:1")
    world.wait(2)
    assert any(b"only a launch by a transient binding" in sent.payload for sent in world.take())


def test_discard_lets_a_lingering_task_end(world):
    """A discard request sends the lingering task an empty follow-up (BIND-042)."""
    world.take()
    world.receive("tasks/a:1:room-0/discard")
    [(topic, start)] = world.bodies()
    assert (topic, start["follow_up"]) == ("proplets/room-0/tasks/a:1:room-0/start", {})


def test_nothing_runs_if_a_device_is_draining(world):
    """A follow-up is neither sent nor stored if one of its devices is draining (BIND-041)."""
    world.presence(
        "room-1",
        runtimes=SUM_RUNTIMES,
        draining=True,
        running=[{"task_id": "a:1:room-1", "attempt": 1}],
    )
    launch(world, "a:2", continues="a:1")
    assert (world.take(), stored(world)) == ([], ["a:1"])


@pytest.mark.parametrize(("tag", "starts"), [("v1", 3), ("v2", 0)])
def test_follow_up_must_name_the_tag_that_its_task_has_resolved(tag, starts):
    """A follow-up with the same tag uses the same digest; another tag starts nothing (BIND-041)."""
    world, pinned = rooms(BINDING), f"oci://registry/stats@sha256:{'a' * 64}"
    launch(world, "a:1", image="oci://registry/stats:v1")
    for lookup in list(world.all("resolving")):
        world.handle(ImageResolved(world.at, lookup, pinned))
    launch(world, "a:2", continues="a:1", image=f"oci://registry/stats:{tag}")
    images = [body["task"]["image"] for topic, body in world.bodies() if topic.endswith("/start")]
    assert images == [pinned] * starts


def test_follow_up_is_audited_with_its_dataset_and_devices(world):
    """A follow-up gets an audit entry with its mounts and a record per device (FIT-022)."""
    payload = json.dumps({"id": "a:2", "devices": DEVICES, "continues": "a:1"}).encode()
    received = ReceivedMessage("warm/start", payload)
    event = decode(received, world.at)
    entry, *runs = audit(event, received, world.core.handle(event, world), world)
    assert (entry.subject, entry.mounts) == ("a:2", "attic")
    assert [(run.key, run.device) for run in runs] == [(entry.key, name) for name in DEVICES]


def test_only_a_checked_follow_up_names_the_sum_that_it_continues(world):
    """A sum request does not copy `continues` from an unchecked task request.

    Otherwise a scheduled task could keep another user's sum from being abandoned (SUM-114).
    """
    request = world.all("task")["a:1:room-0"].request.model_copy(update={"continues": "a:1"})
    assert json.loads(build_sum_order("b", request, DEVICES, 60).payload).get("continues") is None
