"""What a joined device may not read is told before somebody waits for it."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest
from roost.client.state.stream_permissions import denied_topics_warning
from roost.manager.core.bindings.topics import device_topics, topics_of
from roost.protocol.task.request import TaskInput, TaskRequest, TaskStream
from roost.protocol.task.workloads import WorkloadsState
from roost.site.broker_folder import BrokerFolder
from roost.site.state_dir import StateDir

from tests.manager.world import bindings_of
from tests.support.secured_broker import NOW, make_site

TASK = """
[[service]]
name = "hot"
[service.task]
image = "program:hot"
proplets = "all"
stream = { topics = ["sensors/+/temperature"], to = "alarms/heat" }
"""
PLAN = """
[[schedule]]
name = "plan"
cron = "@daily"
[schedule.task]
image = "program:plan"
inputs = [{ name = "plan", topic = "plans/today" }]
"""


def warning_for(request: TaskRequest, bindings: str) -> str | None:
    """Return the warning for a task on a site whose ACL is generated from these bindings."""
    allowed = device_topics(bindings_of(bindings))
    return denied_topics_warning(request, WorkloadsState(device_topics=allowed))


def test_unreadable_stream_topic_gets_a_warning(tmp_path: Path) -> None:
    stream = TaskStream(topics=("sensors/+/temperature",), to="alarms/heat")
    request = TaskRequest(task_id="t", image="program:hot", stream=stream)
    state = StateDir.at(tmp_path / "state")
    assert denied_topics_warning(request, WorkloadsState()) is None
    workloads = tmp_path / "workloads"
    workloads.mkdir()
    broker = BrokerFolder(state.broker)
    state.root.mkdir()
    broker.setup(make_site(tmp_path, workloads=str(workloads)), NOW)
    assert "on sensors/+/temperature" in (warning_for(request, PLAN) or "")
    (workloads / "hot.toml").write_text(TASK)
    assert warning_for(request, TASK) is None
    assert "sensors/+/temperature" not in broker.paths.acl.read_text()
    broker.regenerate_acl()
    assert "topic read" in broker.paths.acl.read_text()


@pytest.mark.parametrize(
    ("topic", "where", "is_told"),
    [
        ("outputs/attic/list", {"proplet": "cellar"}, True),
        ("outputs/attic/list", {"proplets": ("attic", "cellar")}, True),
        ("outputs/attic/list", {"proplets": "all"}, True),
        ("outputs/attic/list", {}, True),
        ("outputs/attic/list", {"proplet": "attic"}, False),
        ("fl/models/global_model_v3", {"proplet": "cellar"}, False),
        ("plans/today", {"proplet": "cellar"}, False),
    ],
)
def test_unreadable_input_topic_gets_a_warning(
    topic: str, where: dict[str, Any], is_told: bool
) -> None:
    """A device may not read another device's outputs, so the task would wait forever (WIRE-081)."""
    inputs = (TaskInput(name="list", topic=topic), TaskInput(name="more", base64=""))
    request = TaskRequest(task_id="t", image="program:x", inputs=inputs, **where)
    assert denied_topics_warning(request, WorkloadsState()) is None, (
        "without users everybody may read everything"
    )
    note = warning_for(request, PLAN) or ""
    assert (f"may not read {topic}" in note) == is_told
    assert ("--in list=FILE" in note) == is_told


STREAM_BINDING = """
[[launch]]
topic = "alarm/start"
key = "{id}"
[launch.task]
image = "program:hot"
stream = { topics = ["sensors/+/temperature", "doors/front"], to = "alarms/heat" }
"""


def test_the_stream_sources_of_a_launch_binding_count_as_inputs():
    assert topics_of(bindings_of(STREAM_BINDING)).inputs == ("sensors/+/temperature", "doors/front")


@pytest.mark.parametrize(
    ("topic", "proplet", "warns"),
    [
        ("alarms/cold", None, True),
        ("outputs/attic/heat", "cellar", True),
        ("outputs/attic/heat", "attic", False),
        ("outputs/{proplet}/heat", None, False),
        ("alarms/heat", None, False),
    ],
)
def test_stream_output_that_the_acl_denies_gets_a_warning(topic, proplet, warns):
    stream = TaskStream(topics=("sensors/+/temperature",), to=topic)
    request = TaskRequest(task_id="t", image="program:hot", stream=stream, proplet=proplet)
    note = warning_for(request, TASK)
    assert f"may not publish on {topic}" in note if warns else note is None


def test_local_topics_need_and_yield_no_permissions():
    """STREAM-020."""
    binding = TASK.replace('"sensors', '"$local/sensors').replace('"alarms', '"$local/alarms')
    bindings = bindings_of(binding)
    topics = topics_of(bindings)
    assert topics.inputs == topics.outputs == topics.readings == ()
    assert warning_for(bindings.services[0].request, binding) is None
