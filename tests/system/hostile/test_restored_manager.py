"""A manager whose state is older than what its proplets remember."""

from copy import deepcopy
from dataclasses import dataclass, field

import pytest
from hypothesis import given
from hypothesis import strategies as st
from roost.agent.events import GuestEnded, GuestStarted
from roost.agent.requests import REQUEST_DECODERS
from roost.chassis.core import Connected, Disconnected, Started
from roost.chassis.effects import Publish
from roost.manager.core.handle import ManagerCore
from roost.proplet.core.effects import Execute
from roost.proplet.core.handle import PropletCore
from roost.protocol.task.outcome import AttemptOutcome
from roost.protocol.task.presence import Presence, PresenceStatus

from tests.agent.world import World as Memory
from tests.manager.world import World, make_world

TASKS = st.lists(st.sampled_from(["t-1", "t-2", "t-3", "t-4"]), unique=True)
DAY = 86_400.0


@dataclass
class Board:
    """A proplet's core between a manager and programs that end at once.

    Attributes:
        manager: Whose orders it follows.
        ran: The tasks that ran, in their order.
    """

    manager: World
    ran: list[str] = field(default_factory=list)

    def __post_init__(self) -> None:
        card = Presence(proplet_id="board", status=PresenceStatus.ONLINE, boot_id="b1")
        self._memory = Memory(PropletCore(card, slots=1))
        self.happens(Started(self.manager.at))

    def connect(self) -> None:
        """Lose the connection, and gain it again."""
        self.happens(Disconnected(self.manager.at), Connected(self.manager.at, 1))
        self.work()

    def happens(self, *events: object) -> None:
        """Take events in, and all that follows of them."""
        for event in events:
            for effect in self._memory.do(event).effects:
                if isinstance(effect, Execute):
                    who = (self.manager.at, effect.task_id, effect.attempt)
                    self.ran.append(effect.task_id)
                    self.happens(
                        GuestStarted(*who), GuestEnded(*who, AttemptOutcome(None, exit_code=0))
                    )
                elif isinstance(effect, Publish):
                    self.manager.receive(effect.topic, effect.payload)

    def work(self) -> None:
        """Follow the manager's orders until there are none."""
        while orders := self.manager.take():
            for order in orders:
                for topic, read in REQUEST_DECODERS.items():
                    if (ids := topic.match(order.topic)) is not None:
                        self.happens(read(order.payload, self.manager.at, ids["task_id"], ""))


def restore(world: World, backup: World) -> None:
    """Begin a process with the states of an earlier one."""
    world.states, world.timers = deepcopy(backup.states), dict(backup.timers)
    world.passing, world.retained = set(backup.passing), dict(backup.retained)
    world.core = ManagerCore(counted_from=int(world.at * 1000))
    world.restart()
    world.connect()


@given(before=TASKS, undone=TASKS, after=TASKS)
def test_task_ids_reused_after_a_restore_run_again(
    before: list[str], undone: list[str], after: list[str]
) -> None:
    """TASK-011, UPKEEP-006."""
    world = make_world()
    board = Board(world)
    board.connect()
    for name in before:
        world.launch(name, proplet="board", deadline_s=5 * DAY)
        board.work()
    backup = deepcopy(world)
    for name in undone:
        world.launch(name, proplet="board", deadline_s=5 * DAY)
        board.work()
    world.wait(DAY)
    restore(world, backup)
    board.connect()
    board.ran.clear()
    for name in after:
        world.launch(name, proplet="board", deadline_s=5 * DAY)
        board.work()
    assert board.ran == [name for name in after if name not in before]
    assert {world.state(name)["state"] for name in board.ran} <= {"succeeded"}
    assert {world.state(name)["attempt"] for name in board.ran} <= {1}


def test_task_running_at_backup_time_is_rerun_after_a_restore() -> None:
    """TASK-013."""
    world = make_world()
    board = Board(world)
    board.connect()
    world.launch("t", proplet="board", deadline_s=5 * DAY)
    world.report("board", "t", 1, "running")
    backup = deepcopy(world)
    board.work()
    assert world.state("t")["state"] == "succeeded"
    restore(world, backup)
    board.connect()
    assert world.state("t")["state"] == "running"
    world.wait(10)
    board.work()
    assert (board.ran, world.state("t")["state"]) == (["t", "t"], "succeeded")


@pytest.mark.parametrize("counted_from", [0, 5_000])
def test_new_attempt_offset_does_not_affect_running_attempts(counted_from: int) -> None:
    world = make_world()
    world.presence("board")
    world.launch("t", proplet="board")
    world.core = ManagerCore(counted_from=counted_from)
    world.restart()
    world.connect()
    world.report("board", "t", 1, "succeeded")
    assert world.state("t")["state"] == "succeeded"
