"""What news of one proplet costs does not depend on how many tasks and proplets there are."""

import json
from collections.abc import Callable, Iterator, Mapping
from typing import Any

import pytest
from roost.manager.core.events import Heartbeat, PresenceArrived, ReportArrived, RequestReceived
from roost.manager.core.handle import ManagerCore
from roost.protocol.task.presence import Presence, PresenceStatus
from roost.protocol.task.report import Report, ReportStatus

from tests.manager.world import EACH_BINDING, IMAGE, World, make_world


class Counted(Mapping[str, Any]):
    """All entities of a kind; how many there are costs nothing, to look at them does."""

    def __init__(self, kind: str, found: Mapping[str, Any], reads: list[tuple[str, str]]) -> None:
        self._kind, self._found, self._reads = kind, found, reads

    def __len__(self) -> int:
        return len(self._found)

    def __getitem__(self, id_: str) -> Any:
        self._reads.append((self._kind, id_))
        return self._found[id_]

    def __iter__(self) -> Iterator[str]:
        for id_ in self._found:
            self._reads.append((self._kind, id_))
            yield id_


class CountingView:
    """A view that counts what is read of it."""

    def __init__(self, world: World) -> None:
        self._world = world
        self.reads: list[tuple[str, str]] = []

    def get(self, kind: str, id_: str, /) -> Any:
        """Return an entity and count it."""
        self.reads.append((kind, id_))
        return self._world.get(kind, id_)

    def all(self, kind: str, /) -> Mapping[str, Any]:
        """Return a kind; whoever looks at it is counted."""
        return Counted(kind, self._world.all(kind), self.reads)


def order(devices: int) -> bytes:
    """Return a message that launches a task on each of so many proplets."""
    names = [f"p{number:03d}" for number in range(devices)]
    return json.dumps({"id": "j", "devices": names, "image": IMAGE, "options": {}}).encode()


def launched(devices: int) -> World:
    """Return a world with a task on each proplet, the first of which are not online yet."""
    world = make_world(EACH_BINDING)
    for number in range(2, devices):
        world.presence(f"p{number:03d}")
    world.send_request("jobs/start", order(devices))
    world.report("p005", "j:p005", 1, "accepted")
    return world


def card(proplet: str) -> Presence:
    """Return the presence of a proplet that holds nothing."""
    return Presence(proplet_id=proplet, status=PresenceStatus.ONLINE, boot_id="b1")


def report(at: float, status: ReportStatus) -> ReportArrived:
    """Return news of the first attempt on one proplet."""
    return ReportArrived(at, "p006", "j:p006", Report(attempt=1, boot_id="b1", status=status))


PROPLET_EVENTS: dict[str, Callable[[float], Any]] = {
    "a life sign": lambda at: Heartbeat(at, "p007"),
    "a new proplet": lambda at: Heartbeat(at, "new"),
    "a proplet that came": lambda at: PresenceArrived(at, card("p001"), retained=False),
    "a proplet without its task": lambda at: PresenceArrived(at, card("p005"), retained=False),
    "a report": lambda at: report(at, ReportStatus.ACCEPTED),
    "the end of a task": lambda at: report(at, ReportStatus.SUCCEEDED),
}


@pytest.mark.parametrize("name", PROPLET_EVENTS)
def test_proplet_event_cost_is_independent_of_fleet_size(name: str) -> None:
    """An event costs the same reads, writes and effects with 100 devices as with 30 (TASK-029)."""
    costs = []
    for devices in (30, 100):
        world = launched(devices)
        view = CountingView(world)
        decision = ManagerCore().handle(PROPLET_EVENTS[name](world.at), view)
        costs.append((len(view.reads), len(decision.puts), len(decision.effects)))
    assert costs[0] == costs[1]


def test_duplicate_launch_is_not_expanded() -> None:
    """A launch may name thousands of devices, and its sender may repeat it (TASK-007)."""
    world = launched(100)
    view = CountingView(world)
    decision = ManagerCore().handle(RequestReceived(world.at, "jobs/start", order(100)), view)
    assert not decision.puts
    assert {kind for kind, _ in view.reads} == {"bindings", "launch", "workloads"}


def test_task_index_is_rebuilt_after_a_restart() -> None:
    """A restarted manager still finds a proplet's tasks when its presence arrives (TASK-029)."""
    world = launched(3)
    world.restart()
    world.connect()
    world.sent.clear()
    world.presence("p000")
    assert [message.topic for message in world.take("/start")] == [
        "proplets/p000/tasks/j:p000/start"
    ]


UNPINNED_BINDING = EACH_BINDING.replace('proplet = "{each}"\n', "")
UNMATCHED_BINDING = UNPINNED_BINDING.replace(
    "[launch.task.env]", '[launch.task.selector]\ngpu = "yes"\n[launch.task.env]'
)


@pytest.mark.parametrize(
    "binding", [UNPINNED_BINDING, UNMATCHED_BINDING], ids=["anybody", "nobody"]
)
def test_placing_many_unpinned_tasks_takes_linear_proplet_reads(binding: str) -> None:
    """Proplet reads grow with the sum of tasks and proplets, not their product (TASK-029)."""
    tasks, proplets = 40, 30
    world = make_world(binding)
    for number in range(proplets):
        world.presence(f"p{number:03d}")
    view = CountingView(world)
    ManagerCore().handle(RequestReceived(world.at, "jobs/start", order(tasks)), view)
    assert sum(kind == "proplet" for kind, _ in view.reads) <= 2 * (tasks + proplets)
    world.send_request("jobs/start", order(tasks))
    view = CountingView(world)
    ManagerCore().handle(PresenceArrived(world.at, card("new"), retained=False), view)
    assert sum(kind == "proplet" for kind, _ in view.reads) <= 2 * (tasks + proplets)


def test_queueing_tasks_for_unknown_proplets_takes_linear_proplet_reads() -> None:
    """Each task's message lists the known proplets (TASK-015, TASK-029)."""
    world = make_world(EACH_BINDING)
    for number in range(30):
        world.presence(f"other{number:02d}")
    view = CountingView(world)
    ManagerCore().handle(RequestReceived(world.at, "jobs/start", order(40)), view)
    assert sum(kind == "proplet" for kind, _ in view.reads) <= 40 * 3 + 30 * 2


def waiting(proplets: int, tasks: int) -> World:
    """Return a world whose proplets in the hall are busy, with tasks that wait for them."""
    world = make_world()
    for number in range(proplets):
        world.presence(
            f"p{number:03d}", slots=1, labels={"room": "hall" if number % 2 else "attic"}
        )
    for number in range(tasks + proplets // 2):
        world.launch(f"t{number:03d}", selector={"room": "hall"})
    for number in range(tasks):
        world.launch(f"u{number:03d}", selector={"room": "cellar"})
    return world


def request(task_id: str, room: str) -> bytes:
    """Return a launch of a task for a room."""
    return json.dumps({"task_id": task_id, "image": IMAGE, "selector": {"room": room}}).encode()


TASK_EVENTS: dict[str, Callable[[float], Any]] = {
    "a task for the busy": lambda at: RequestReceived(at, "tasks/launch", request("new", "hall")),
    "a task for nobody": lambda at: RequestReceived(at, "tasks/launch", request("new", "cellar")),
    "a task for the idle": lambda at: RequestReceived(at, "tasks/launch", request("new", "attic")),
    "the end of a task": lambda at: ReportArrived(
        at, "p001", "t000", Report(attempt=1, boot_id="b1", status=ReportStatus.SUCCEEDED)
    ),
}


@pytest.mark.parametrize("name", TASK_EVENTS)
def test_per_task_cost_is_independent_of_queue_length(name: str) -> None:
    """An event costs the same with 40 waiting tasks as with 10 (TASK-029)."""
    costs = []
    for size in (10, 40):
        world = waiting(size, size)
        view = CountingView(world)
        decision = ManagerCore().handle(TASK_EVENTS[name](world.at), view)
        costs.append((len(view.reads), len(decision.puts), len(decision.effects)))
    assert costs[0] == costs[1]


def test_silent_proplets_are_not_rescanned_until_their_next_heartbeat() -> None:
    """Placement reads no silent proplet, but uses it after a heartbeat (TASK-025, TASK-029)."""
    world = make_world()
    for number in range(20):
        world.presence(f"p{number:03d}", labels={"room": "attic"})
    world.wait(40)
    world.telemetry("p019")
    world.launch("new")
    assert world.state("new")["proplet"] == "p019"
    view = CountingView(world)
    ManagerCore().handle(RequestReceived(world.at, "tasks/launch", request("next", "attic")), view)
    assert {id_ for kind, id_ in view.reads if kind == "proplet"} <= {"", "p019"}
    world.telemetry("p000")
    world.launch("last")
    assert world.state("last")["proplet"] == "p000"


def test_least_loaded_proplet_is_chosen_when_all_are_heavily_loaded() -> None:
    """Placement still compares loads when every proplet has nine tasks or more (TASK-001)."""
    world = make_world()
    for name, tasks in (("a", 12), ("b", 9), ("c", 10)):
        world.presence(name)
        for number in range(tasks):
            world.launch(f"{name}{number}", proplet=name)
    world.launch("new")
    assert world.state("new")["proplet"] == "b"
