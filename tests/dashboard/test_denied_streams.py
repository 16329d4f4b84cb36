"""Every front end reports a stream that the site's ACL silences, from the manager's messages."""

import pytest
from roost.chassis.received_message import ReceivedMessage
from roost.cli import app
from roost.cli.options import CommandContext
from roost.client.state.read_model import ReadModel
from roost.doctor.site_checks import check_site
from roost.manager.core.events import BindingsApplied
from roost.manager.core.handle import ManagerCore
from roost.protocol.task.request import TaskRequest

from tests.manager.world import IMAGE, bindings_of, make_world

from .messages import presence, task
from .test_actions import stub_responder

BINDING = """
[[launch]]
topic = "doors/start"
key = "{id}"
[launch.task]
proplet = "{device}"
image = "program:door"
stream = { topics = ["doors/+"], to = "alarms/door/{{proplet}}" }
"""
DENIED = {"topics": ["sensors/+/temperature"], "to": "alarms/heat"}


def manager(*, generated_acl=True):
    world = make_world()
    world.core = ManagerCore(generated_acl=generated_acl)
    world.load(bindings_of(BINDING))
    world.handle(BindingsApplied(world.at, None))
    return world


def serve(harness, world):
    harness.publish(presence("attic"))
    harness.publish(
        ReceivedMessage("workloads/state", world.retained["workloads/state"], retain=True)
    )
    stub_responder(
        harness, "tasks/launch", lambda sent: task(TaskRequest.decode(sent.payload).task_id)
    )


@pytest.mark.parametrize(
    ("source", "to", "generated_acl", "warning"),
    [
        ("sensors/+/temperature", "outputs/attic/x", True, "nothing on sensors/+/temperature"),
        ("doors/front", "outputs/cellar/x", True, "may not publish on outputs/cellar/x"),
        ("doors/front", "alarms/door/{proplet}", True, None),
        ("outputs/attic/raw", "outputs/{proplet}/x", True, None),
        ("fl/models/global_model_v1", "outputs/attic/x", True, None),
        ("sensors/+/temperature", "alarms/heat", False, None),
    ],
)
def test_rest_launch_has_a_note_only_for_denied_topics(harness, source, to, generated_acl, warning):
    serve(harness, manager(generated_acl=generated_acl))
    body = {"image": IMAGE, "proplet": "attic", "stream": {"topics": [source], "to": to}}
    notes = harness.call("POST", "/api/v1/tasks", json=body).json()["notes"]
    assert [warning in note for note in notes] == [True] if warning else not notes


def test_sdk_and_remote_command_warn(harness, tmp_path, monkeypatch, capsys):
    serve(harness, manager())
    roost = harness.watch.sharing.roost()
    with pytest.warns(UserWarning, match="receive nothing on sensors") as caught:
        roost.tasks.launch(IMAGE, stream=DENIED)
    [warning] = [
        entry for entry in caught if entry.filename == __file__ and entry.category is UserWarning
    ]
    monkeypatch.setattr(CommandContext, "connect", lambda _: roost.wire())
    flags = ["--read", DENIED["topics"][0], "--publish", DENIED["to"], "--state", str(tmp_path)]
    assert app.main(["task", "run", IMAGE, "--detach", *flags]) == 0
    assert capsys.readouterr().err == f"{warning.message}\n"


def test_doctor_reports_a_denied_stream_until_its_task_ends():
    world = manager()

    def findings():
        site = ReadModel()
        for topic, payload in world.retained.items():
            site.apply(ReceivedMessage(topic, payload, retain=True), world.at)
        return [found.what for found in check_site(site) if "ACL" in found.found]

    world.launch("hot", proplet="attic", stream=DENIED)
    world.launch("door", proplet="attic", stream={"topics": ["doors/+"], "to": "outputs/attic/x"})
    assert findings() == ["task hot"]
    world.receive("tasks/hot/cancel")
    assert findings() == []
