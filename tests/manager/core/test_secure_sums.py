"""Tasks whose outputs leave their devices only inside a sum."""

from pathlib import Path
from typing import Any

import pytest
from roost.manager.core.handle import ManagerCore

from tests.manager.world import World, make_world, starts

OUTPUT = {"file": "numbers", "topic": "warm", "sum": {"at_least": 3}}
SUM_RUNTIMES = ["wasm", "program", "sums"]
SUM_BINDING = """
[[launch]]
topic = "warm/start"
key = "{id}"
for_each = "devices"
[launch.task]
proplet = "{each}"
image = "file:x"
[[launch.task.outputs]]
file = "numbers"
topic = "warm/{id}"
sum = { at_least = 3, limit = 2.5 }
"""


def rooms(*texts: str, count: int = 4, runtimes: list[str] = SUM_RUNTIMES) -> World:
    """A manager that has heard of some devices."""
    world = make_world(*texts)
    for number in range(count):
        world.presence(f"room-{number}", runtimes=runtimes)
    world.wait(3)
    return world


def told(world: World) -> tuple[dict[str, Any], list[Any]]:
    """What the sum server and the devices were told."""
    taken = world.take()
    orders = {each.topic: each.payload for each in taken if each.topic.endswith("/order")}
    begun = [each.payload for each in taken if each.topic.endswith("/start")]
    return {topic: decoded(each) for topic, each in orders.items()}, [*map(decoded, begun)]


def decoded(payload: bytes) -> Any:
    """A message as it is."""
    import json  # noqa: PLC0415 - as short as that

    return json.loads(payload)


def test_launch_sends_the_contributing_devices_to_the_sum_server() -> None:
    """The sum request lists the devices, and every task gets the sum's id (SUM-002, SUM-023)."""
    world = rooms()
    world.launch("warm", proplets="all", outputs=[OUTPUT], deadline_s=50)
    orders, begun = told(world)
    order = orders["tasks/sums/warm/order"]
    assert order["devices"] == [f"room-{n}" for n in range(4)]
    assert (order["at_least"], order["topic"]) == (3, "warm")
    assert 0 < order["within_s"] <= 50
    assert {each["task"]["outputs"][0]["sum"]["id"] for each in begun} == {"warm"}


def test_cancel_clears_the_retained_sum_request() -> None:
    """Otherwise a returning sum server would start it and wait until the deadline (SUM-052)."""
    world = rooms()
    world.launch("warm", proplets="all", outputs=[OUTPUT])
    world.launch("other", proplets="all")
    world.take()
    for task_id in ("warm", "other"):
        world.receive(f"tasks/{task_id}/cancel", {})
    cleared = [each for each in world.take() if each.topic.endswith("/order")]
    assert [(each.topic, each.payload, each.retain) for each in cleared] == [
        ("tasks/sums/warm/order", b"", True)
    ]


def test_binding_launches_a_sum_named_after_the_launch_key() -> None:
    """The sum request and all tasks use the message's key as the sum's id (SUM-002)."""
    world = rooms(SUM_BINDING)
    devices = ["room-0", "room-2", "room-3"]
    world.receive("warm/start", {"id": "w1", "devices": devices})
    orders, begun = told(world)
    assert orders["tasks/sums/w1/order"]["devices"] == devices
    assert orders["tasks/sums/w1/order"]["limit"] == 2.5
    assert {each["task"]["outputs"][0]["sum"]["id"] for each in begun} == {"w1"}


@pytest.mark.parametrize("where", [{"proplet": "room-1"}, {"proplets": ["room-1", "room-2"]}])
def test_sum_of_fewer_than_three_devices_is_rejected(where: dict[str, Any]) -> None:
    """A sum of two would reveal each device's values to the other (SUM-002)."""
    world = rooms()
    world.launch("warm", outputs=[OUTPUT], **where)
    assert starts(world) == []
    assert "secure sum of at least 3" in str(world.workloads_state()["last_refusal"])


def test_task_fails_on_a_proplet_without_sum_support() -> None:
    """An older proplet would publish its values unmasked (SUM-001)."""
    world = rooms()
    world.presence("room-1", runtimes=["wasm", "program"])
    world.launch("warm", proplets="all", outputs=[OUTPUT])
    assert [name for name, _ in starts(world)] == ["room-0", "room-2", "room-3"]
    state = world.state("warm:room-1")
    assert (state["state"], state["reason"]) == ("failed", "image_refused")
    assert "update Roost there" in state["message"]


def test_sum_requiring_more_devices_than_available_fails_immediately() -> None:
    """Regression: each device waited until the deadline for a sum that never began (SUM-002)."""
    world = rooms()
    wanted = {**OUTPUT, "sum": {"at_least": 9}}
    world.launch("warm", proplets="all", outputs=[wanted])
    assert told(world) == ({}, [])
    state = world.state("warm")
    assert (state["state"], state["reason"]) == ("failed", "no_proplet")
    assert "needs at least 9 devices, but only 4 can contribute: run it on more" in state["message"]


def test_devices_without_sum_support_do_not_count_toward_the_minimum() -> None:
    world = rooms()
    for name in ("room-1", "room-3"):
        world.presence(name, runtimes=["wasm", "program"])
    world.launch("warm", proplets="all", outputs=[OUTPUT])
    assert starts(world) == []
    assert "only 2 can contribute: update Roost on room-1, room-3" in world.state("warm")["message"]


NIGHTLY_BINDING = """
[[launch]]
topic = "any/start"
key = "{id}"
[launch.task]
proplets = "all"
image = "file:x"
outputs = [{ file = "numbers", topic = "{to}", sum = { at_least = 3 } }]

[[schedule]]
name = "nightly"
cron = "@daily"
[schedule.task]
proplets = "all"
image = "file:x"
outputs = [{ file = "numbers", topic = "nightly/total", sum = { at_least = 3 } }]
"""


def secured_rooms():
    world = rooms(SUM_BINDING, NIGHTLY_BINDING)
    world.core = ManagerCore(generated_acl=True)
    return world


@pytest.mark.parametrize("way", ["launch", "binding", "schedule"])
@pytest.mark.parametrize("topic", ["building/warm", "outputs/room-1/warm"])
def test_a_total_that_the_acl_forbids_is_rejected_before_any_device_runs(way, topic):
    """The broker would refuse it only after every device had been charged (SUM-018)."""
    world, outputs = secured_rooms(), [{**OUTPUT, "topic": topic}]
    if way == "launch":
        world.launch("warm", proplets="all", outputs=outputs)
    elif way == "binding":
        world.receive("any/start", {"id": "warm", "to": topic})
    else:
        task = {"image": "file:x", "proplets": "all", "outputs": outputs}
        world.receive("tasks/schedules/warm/set", {"cron": "@daily", "task": task})
    assert starts(world) == []
    assert "use a topic below outputs/sum-server/" in str(world.workloads_state()["last_refusal"])


@pytest.mark.parametrize("topic", ["outputs/sum-server/warm", "warm/today", "nightly/total"])
def test_a_total_that_the_acl_allows_is_launched(topic):
    world = secured_rooms()
    world.launch("warm", proplets="all", outputs=[{**OUTPUT, "topic": topic}])
    assert len(starts(world)) == 4


def test_a_binding_passes_thresholds_that_an_earlier_sum_server_rejects() -> None:
    """Only a sum request with thresholds uses version 2 of the format (SUM-060, SUM-065)."""
    binding = SUM_BINDING.replace("limit = 2.5", 'thresholds = "{thresholds}"')
    world = rooms(binding.replace("[launch.task]", 'defaults.thresholds = ""\n[launch.task]'))
    devices = [f"room-{n}" for n in range(3)]
    thresholds = {"min_count": 5, "ranges": [{"rule": "merge", "start": 2, "cells": 4}]}
    world.receive("warm/start", {"id": "plain", "devices": devices})
    world.receive("warm/start", {"id": "pooled", "devices": devices, "thresholds": thresholds})
    plain, pooled = told(world)[0].values()
    assert (plain["v"], "thresholds" in plain) == (1, False)
    assert (pooled["v"], pooled["thresholds"]["ranges"][0]["cells"]) == (2, 4)


@pytest.mark.parametrize(
    ("proplets", "outputs", "reason"),
    [
        (2001, [OUTPUT], "allows at most 2000 devices"),
        ("all", [OUTPUT, {**OUTPUT, "file": "more"}], "only one output can have `sum`"),
        ("all", [{**OUTPUT, "topic": "warm/{proplet}"}], "shared by all devices"),
    ],
)
def test_an_invalid_sum_is_rejected_before_any_task_starts(proplets, outputs, reason) -> None:
    world = rooms()
    world.launch("warm", proplets=proplets, outputs=outputs)
    assert starts(world) == []
    assert reason in str(world.workloads_state()["last_refusal"])


@pytest.mark.parametrize("proplets", ["all", 65])
def test_sum_that_cannot_close_so_early_starts_on_no_device(proplets: str | int) -> None:
    """If `enough` is too low for the group, the launch fails and names the minimum (SUM-083)."""
    world = rooms(count=65)
    world.launch("warm", proplets=proplets, outputs=[OUTPUT | {"sum": {"enough": 22}}])
    world.wait(3)
    published = world.take()
    assert not [message for message in published if message.topic.endswith(("/start", "/order"))]
    assert any(b"raise enough to 23" in message.payload for message in published)


@pytest.mark.parametrize("fields", [{}, {"at_least": 3}, {"timeout_is_default": True}])
def test_shipped_binding_plans_the_sum_for_tolerated_dropouts(fields: dict[str, int]) -> None:
    """A round's `at_least` and `timeout_is_default` reach the sum request (SUM-082)."""
    binding = Path(__file__).parents[3] / "workloads/federated-learning.toml"
    world = rooms(binding.read_text(encoding="utf-8"))
    request = {
        "round_id": "r",
        "model_uri": "fl/models/m_v0",
        "task_wasm_image": "file:x",
        "k_of_n": 4,
    }
    request |= {"participants": [f"room-{n}" for n in range(4)], "update_type": "sum"}
    world.receive("fl/rounds/start", request | fields)
    order = told(world)[0]["tasks/sums/r/order"]
    assert order.get("plan_for") == fields.get("at_least")
    assert order.get("await_committee") == fields.get("timeout_is_default")


def test_int32_sum_excludes_earlier_proplets_and_sum_servers() -> None:
    """They would read the integers as text (SUM-025)."""
    world = rooms(runtimes=[*SUM_RUNTIMES, "sums-int32"])
    world.presence("room-1", runtimes=SUM_RUNTIMES)
    output = {**OUTPUT, "sum": {"type": "int32"}}
    world.launch("warm", proplets="all", outputs=[output])
    orders, begun = told(world)
    assert [(order["v"], order["type"]) for order in orders.values()] == [(3, "int32")]
    assert len(begun) == 3
    assert "does not support secure sums of type int32" in world.state("warm:room-1")["message"]
    world.presence("room-2", runtimes=SUM_RUNTIMES)
    world.launch("cold", proplets="all", outputs=[output])
    assert "only 2 can contribute: update Roost on room-1, room-2" in world.state("cold")["message"]
