"""Battery, charger, heat, GPU, cores and memory decide where a task for any device goes."""

import json
from typing import Any

import pytest
from roost.manager.core.events import RequestReceived
from roost.manager.core.handle import ManagerCore
from roost.manager.core.placement import capacity
from roost.manager.core.states import MATCH_CACHE

from tests.manager.world import IMAGE, World, make_world, starts, stops

from .test_scale import CountingView


def has(cores: int = 4, memory_mb: int = 4096, **more: Any) -> dict[str, Any]:
    """Return the resources of a presence."""
    return {"cpus": cores, "memory_mb": memory_mb, "arch": "aarch64", **more}


def order_of(world: World, tasks: int, **wanted: Any) -> list[str]:
    """Launch so many tasks, and return where they went."""
    for number in range(tasks):
        world.launch(f"t{number}", **wanted)
    return [proplet for proplet, _ in starts(world)]


@pytest.mark.parametrize(
    ("some", "much"),
    [
        ({"battery": 80, "on_power": False}, {"thermal": "serious"}),
        ({"thermal": "fair"}, {"memory_free_mb": 20}),
        ({"battery": 5, "on_power": False, "readiness": "eligible"}, {"trouble": "disk is full"}),
    ],
)
def test_powered_cool_devices_are_filled_before_larger_strained_devices(
    world: World, some: dict[str, Any], much: dict[str, Any]
) -> None:
    """Battery, heat, low memory and faults outweigh the number of cores (TASK-167)."""
    fresh = {"battery": 5, "on_power": True, "thermal": "nominal"}
    for name, cores, feels in (("much", 16, much), ("some", 8, some), ("fresh", 1, fresh)):
        world.presence(name, slots=2, resources=has(cores))
        world.telemetry(name, **feels)
    assert order_of(world, 7) == ["fresh", "fresh", "some", "some", "much", "much"]


def test_load_ties_prefer_more_cores_then_memory_then_no_gpu(world: World) -> None:
    """Among equally loaded proplets, the hardware decides the order (TASK-001, TASK-167)."""
    fleet = {"zero": has(1), "gpu": has(gpu=True), "pi": has(), "8gb": has(4, 8192), "pc": has(16)}
    for name, resources in fleet.items():
        world.presence(name, resources=resources)
    assert order_of(world, 6) == ["pc", "8gb", "pi", "gpu", "zero", "pc"]


def test_group_of_two_uses_the_two_highest_ranked_devices(world: World) -> None:
    """A group with a count prefers small cool devices to a large hot one (TASK-167)."""
    for name, cores, thermal in (("a", 16, "serious"), ("b", 1, None), ("c", 2, None)):
        world.presence(name, resources=has(cores))
        world.telemetry(name, thermal=thermal)
    world.wait(3)
    assert order_of(world, 1, proplets=2) == ["c", "b"]


@pytest.mark.parametrize(
    ("feels", "why"),
    [
        ({"battery": 9, "on_power": False}, "battery below 10%"),
        ({"thermal": "critical"}, "too hot"),
        ({"readiness": "standby", "on_power": False}, "not on its charger"),
        ({"readiness": "paused"}, "paused by the device"),
    ],
)
def test_low_battery_or_overheating_pauses_a_device_and_requeues_its_task(
    world: World, feels: dict[str, Any], why: str
) -> None:
    """Tasks wait with the reason for the pause, and start when the pause ends (TASK-166)."""
    world.presence("laptop")
    world.launch("t")
    world.telemetry("laptop", **feels)
    assert stops(world) == [("laptop", 1, "stale")]
    world.launch("u")
    assert world.state("u")["message"].endswith(f"or temperature: laptop ({why})")
    starts(world)
    world.telemetry("laptop", battery=9, on_power=True)
    assert starts(world) == [("laptop", 2), ("laptop", 1)]


def test_task_waits_for_required_hardware_without_blocking_others(world: World) -> None:
    """A task that needs a GPU or more cores waits and names what is missing (TASK-168)."""
    world.presence("pi", resources=has())
    world.launch("gpu", gpu=True)
    world.launch("cores", cores=8)
    world.launch("four", cores=4, gpu=False)
    assert starts(world) == [("pi", 1)]
    assert world.state("gpu")["message"] == (
        "no proplet with a GPU is online; "
        "if Roost does not detect a device's GPU, give the device the label gpu=yes"
    )
    assert world.state("cores")["message"] == (
        "no proplet with 8 or more cores is online; pi has the most cores: 4"
    )
    world.presence("jetson", resources=has(6, gpu=True))
    world.presence("pc", resources=has(8))
    assert [world.state(each)["proplet"] for each in ("gpu", "cores")] == ["jetson", "pc"]
    world.launch("both", gpu=True, cores=8)
    assert world.state("both")["message"].endswith("jetson has the most cores: 6")


def test_gpu_label_overrides_gpu_detection(world: World) -> None:
    """The label `gpu` can both declare a GPU and hide a detected one (TASK-168)."""
    world.presence("old", labels={"gpu": "a100"})
    world.presence("taken", labels={"gpu": "No"}, resources=has(gpu=True))
    world.presence("found", resources=has(gpu=True))
    world.wait(3)
    assert order_of(world, 1, gpu=True, proplets="all") == ["found", "old"]


@pytest.mark.parametrize(
    ("wanted", "why"), [({"gpu": True}, "reports no GPU"), ({"cores": 8}, "4 of the 8 cores")]
)
def test_pinned_task_fails_if_its_proplet_lacks_the_hardware(
    world: World, wanted: dict[str, Any], why: str
) -> None:
    """A missing GPU or too few cores fail the task immediately, with the reason (TASK-168)."""
    world.presence("pi", resources=has())
    world.launch("t", proplet="pi", **wanted)
    assert world.state("t")["state"] == "failed"
    assert why in world.state("t")["message"]


def test_binding_can_require_a_gpu_and_cores() -> None:
    """A binding's hardware requirements select the only device that meets both (TASK-168)."""
    world = make_world(
        '[[launch]]\ntopic = "jobs/start"\nkey = "{id}"\n'
        f'[launch.task]\nimage = "{IMAGE}"\ngpu = "true"\ncores = "{{cores}}"\n'
    )
    world.presence("pc", resources=has(8))
    world.presence("nano", resources=has(2, gpu=True))
    world.presence("orin", resources=has(6, gpu=True))
    world.receive("jobs/start", {"id": "j", "cores": 4})
    assert starts(world) == [("orin", 1)]


def live(world: World, seconds: int, *names: str) -> None:
    """Let time pass in which these proplets show life."""
    for _ in range(seconds // 10):
        world.wait(10)
        for name in names:
            world.telemetry(name)


@pytest.mark.parametrize("report", [{}, {"preparing": True}])
def test_unstarted_task_is_reassigned_once_if_another_device_is_available(
    world: World, report: dict[str, Any]
) -> None:
    """An accepted task that does not begin moves once, when there is an alternative (TASK-169)."""
    world.presence("slow", resources=has(16))
    world.launch("t", deadline_s=600)
    world.report("slow", "t", 1, "accepted", **report)
    live(world, 60, "slow")
    assert (starts(world), stops(world)) == ([("slow", 1)], [])
    world.presence("other")
    live(world, 30, "slow", "other")
    assert (world.state("t")["proplet"], stops(world)) == ("other", [("slow", 1, "stale")])
    world.report("other", "t", 2, "accepted", **report)
    live(world, 120, "slow", "other")
    assert world.state("t")["attempt"] == 2


def test_running_or_pinned_task_is_not_reassigned(world: World) -> None:
    """A new idle device takes over neither a running task nor a pinned task (TASK-169)."""
    world.presence("a")
    world.launch("runs")
    world.launch("own", proplet="a")
    world.report("a", "runs", 1, "running")
    world.report("a", "own", 1, "accepted")
    world.presence("b")
    live(world, 120, "a", "b")
    assert stops(world) == []


@pytest.mark.parametrize("wanted", [{}, {"gpu": True}, {"cores": 32}])
def test_placement_cost_is_independent_of_fleet_size(wanted: dict[str, Any]) -> None:
    """A launch reads and writes as many records with 60 proplets as with 12 (TASK-029)."""
    costs = []
    for size in (12, 60):
        world = make_world()
        for number in range(size):
            world.presence(f"p{number}", resources=has(1 + number % 3, 3000 + number))
            world.telemetry(f"p{number}", thermal="fair" if number % 2 else None)
        world.presence("pc", resources=has(32, gpu=True))
        world.telemetry("pc", thermal="serious")
        view, request = CountingView(world), json.dumps({"task_id": "t", "image": IMAGE, **wanted})
        decision = ManagerCore().handle(
            RequestReceived(world.at, "tasks/launch", request.encode()), view
        )
        assert (decision.puts["task", "t"].proplet == "pc") == bool(wanted)
        costs.append((len(view.reads), len(decision.puts)))
    assert costs[0] == costs[1]


def test_selector_match_cache_is_bounded_and_invalidated_by_presence(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Cached matches keep the cost constant and still find a relabeled proplet (TASK-029)."""
    monkeypatch.setattr(capacity, "SCAN_LIMIT", 3)
    costs, attic = [], {"room": "attic"}
    for size in (5, 25):
        world = make_world()
        for number in range(size):
            world.presence(f"p{number}", resources=has(16))
        for name, cores in (("a", 1), ("b", 2)):
            world.presence(name, labels=attic, resources=has(cores), slots=2)
        assert order_of(world, 3, selector=attic) == ["b", "a", "b"]
        request = json.dumps({"task_id": "t", "image": IMAGE, "selector": attic}).encode()
        view = CountingView(world)
        ManagerCore().handle(RequestReceived(world.at, "tasks/launch", request), view)
        costs.append(len(view.reads))
        world.presence("p0", labels=attic)
        world.launch("next", selector=attic)
        assert starts(world) == [("p0", 1)]
        for number in range(10):
            world.launch(f"u{number}", selector={"room": str(number)})
        assert 0 < len(world.all(MATCH_CACHE)) <= 3
    assert costs[0] == costs[1]


def test_a_task_stays_on_the_device_that_compiles_its_image(world: World) -> None:
    """Another device would have to compile the image too (GUEST-035)."""
    world.presence("slow")
    world.launch("t", deadline_s=600)
    world.report("slow", "t", 1, "accepted", message="compiling its image", compiling=True)
    world.presence("other")
    live(world, 120, "slow", "other")
    assert (starts(world), world.state("t")["message"]) == ([("slow", 1)], "compiling its image")
    world.report("slow", "t", 1, "running")
    assert not world.state("t").get("message")
