"""What one participant costs does not depend on how many there are; on the coordinator's core."""

from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st
from roost.chassis.core import Connected, TimerFired
from roost.chassis.effects import Publish
from roost.chassis.runner.states import EntityStates
from roost.coordinator.core.dispatch.round_dispatch import (
    MAX_UNTHROTTLED_PARTICIPANTS,
    PUBLISH_EVERY_S,
)
from roost.coordinator.core.events import PropletPresenceReceived, TaskStateChanged, UpdateArrived
from roost.coordinator.core.external_state import RetentionLimits, TaskInfo
from roost.coordinator.core.handle import CoordinatorCore
from roost.coordinator.core.model.state import BaseModelVersion
from roost.coordinator.core.round.context import RoundContext
from roost.coordinator.core.round.participants import PARTICIPANT
from roost.coordinator.core.round.reports import make_outcome
from roost.coordinator.core.round.state import Policy, Round
from roost.coordinator.core.state_changes import StateChanges
from roost.protocol.round.messages import MAX_PARTICIPANTS, RoundComplete, RoundState, RoundStatus
from roost.protocol.task.state import TaskStatus

from tests.coordinator.world import World
from tests.support.hypothesis_settings import examples

STATE_TOPIC = "fl/rounds/r/state"
MANY_DEVICES = tuple(f"p{number:03d}" for number in range(100))


class Watched:
    """A view that counts what is read of it."""

    def __init__(self, world: World) -> None:
        self._states = world.states
        self.reads: list[tuple[str, str]] = []

    def get(self, kind: str, id_: str, /) -> Any:
        """Return an entity and count it."""
        self.reads.append((kind, id_))
        return self._states.get(kind, id_)

    def all(self, kind: str, /) -> Any:
        """Return a kind and count all of it."""
        found = self._states.all(kind)
        self.reads += [(kind, id_) for id_ in found]
        return found


def watched(world: World, event: Any) -> tuple[Watched, Any]:
    """Let the core decide about an event and count what it reads."""
    view = Watched(world)
    return view, CoordinatorCore(RetentionLimits()).handle(event, view)


def opened(who: tuple[str, ...], **more: Any) -> World:
    """Return a world with an open round of which the state was just published."""
    world = World()
    world.open("r", who, len(who), **more)
    world.advance_time(1.0)
    world.send_update(who[0])
    assert world.state().updates == 1
    return world


def events_of(world: World, who: str) -> list[Any]:
    """Return what may come of one participant."""
    task = TaskInfo(f"r:{who}", TaskStatus.SUCCEEDED, world.round().start_sha256)
    failed = TaskInfo(f"r:{who}", TaskStatus.FAILED, world.round().start_sha256, "trap")
    return [
        UpdateArrived(world.now, "r", world.make_update(who)),
        UpdateArrived(world.now, "r", world.make_update(who, shapes="others")),
        TaskStateChanged(world.now, "r", who, task),
        TaskStateChanged(world.now, "r", who, failed),
        PropletPresenceReceived(world.now, "new"),
    ]


@pytest.mark.parametrize("number", range(5))
def test_participant_event_cost_is_independent_of_round_size(number: int) -> None:
    """One device's event reads and writes as much with 100 devices as with 30 (ROUND-036)."""
    costs = []
    for who in (MANY_DEVICES[:30], MANY_DEVICES):
        world = opened(who)
        event = events_of(world, who[5])[number]
        view, decision = watched(world, event)
        participants = {id_ for kind, id_ in (*view.reads, *decision.puts) if kind == PARTICIPANT}
        assert participants <= {f"r/{who[5]}"}
        assert not [each for each in decision.effects if isinstance(each, Publish)]
        costs.append((len(view.reads), len(decision.puts), len(decision.effects)))
    assert costs[0] == costs[1]


def test_presence_processing_is_linear_in_the_participant_count() -> None:
    """A preparing round reads at most four device records per presence on average (ROUND-036)."""
    world = World()
    world.connect()
    world.index()
    world.start_round("r", MANY_DEVICES, 1)
    reads = 0
    for device in MANY_DEVICES:
        view, _ = watched(world, PropletPresenceReceived(world.now, device))
        reads += sum(kind == "proplet" for kind, _ in view.reads)
        world.announce(device)
    assert world.round().status is RoundStatus.OPEN
    assert reads <= 4 * len(MANY_DEVICES)


def test_state_publishing_is_throttled_and_includes_the_last_change() -> None:
    """A large round batches its state changes, and publishes none when idle (ROUND-030)."""
    world = opened(MANY_DEVICES)
    before = len(world.published_on(STATE_TOPIC))
    for device in MANY_DEVICES[1:50]:
        world.send_update(device)
        world.advance_time(0.01)
    assert 2 <= len(world.published_on(STATE_TOPIC)) - before <= 3
    world.advance_time(PUBLISH_EVERY_S)
    assert world.state().updates == 50
    assert world.state().missing == MANY_DEVICES[50:]
    state_count = len(world.published_on(STATE_TOPIC))
    world.advance_time(1.0)
    assert len(world.published_on(STATE_TOPIC)) == state_count, (
        "nothing changed, nothing is published"
    )
    world.send_update(MANY_DEVICES[50])
    assert (len(world.published_on(STATE_TOPIC)), world.state().updates) == (state_count + 1, 51)


def test_very_large_rounds_publish_their_state_less_often() -> None:
    """The interval grows with the participants, so the work stays linear (ROUND-030)."""
    names = tuple(f"p{number:04d}" for number in range(5_000))
    world = World()
    world.open("r", names, len(names))
    world.advance_time(1.0)
    world.advance_time(1.0)
    world.send_update(names[0])
    world.send_update(names[1])
    world.advance_time(0.9)
    assert world.state().updates == 1
    world.advance_time(0.2)
    assert world.state().updates == 2


def test_status_change_is_published_immediately() -> None:
    """Even a large round publishes each new status without throttling (ROUND-030)."""
    world = opened(MANY_DEVICES[:30])
    for device in MANY_DEVICES[1:30]:
        world.send_update(device)
    states = [RoundState.decode(payload) for payload in world.published_on(STATE_TOPIC)]
    assert [each.state for each in states[-3:]] == ["aggregating", "publishing", "completed"]
    assert "state/r" not in world.timers


def test_small_round_publishes_every_state_change() -> None:
    """A round with up to 20 participants publishes its state after each update (ROUND-030)."""
    assert MAX_UNTHROTTLED_PARTICIPANTS == 20
    world = opened(MANY_DEVICES[:MAX_UNTHROTTLED_PARTICIPANTS])
    before = len(world.published_on(STATE_TOPIC))
    for device in MANY_DEVICES[1:10]:
        world.send_update(device)
    assert len(world.published_on(STATE_TOPIC)) - before == 9


def test_pending_state_is_published_after_a_restart() -> None:
    """The timer is persisted, but the record of the last publication is not (ROUND-030)."""
    world = opened(MANY_DEVICES)
    world.send_update(MANY_DEVICES[1])
    assert world.state().updates == 1
    world.states.put(("shown", "r"), None)
    world.advance_time(PUBLISH_EVERY_S)
    assert world.state().updates == 2
    assert not world.handle(TimerFired(world.now, "state/nobody"))


def test_participant_records_are_evicted_with_the_update_files() -> None:
    """Afterwards every update is rejected as late, and the outcome can still be resent.

    ROUND-034.
    """
    world = World(keep=RetentionLimits(rounds=3, spools=1))
    world.open("r", ("a", "b"), 1)
    world.send_update("a")
    outcomes = world.published_on("fl/rounds/r/complete")
    world.send_update("a")
    assert world.state().refusals == {"duplicate": 1}
    world.start_round("s", ("a", "b"), 1)
    world.send_update("a", "s")
    assert not world.invited("r")
    for who in ("a", "b", "stranger"):
        world.send_update(who)
    assert world.state().refusals == {"duplicate": 1, "late": 3}
    assert world.state().missing == ()
    world.start_round("r", ("a", "b"), 1)
    assert world.published_on("fl/rounds/r/complete") == outcomes * 2


def test_arriving_presences_extend_the_wait_for_participants() -> None:
    """Receiving thousands of retained presences takes longer than 2 s (ROUND-007)."""
    world = World()
    world.announce(MANY_DEVICES[0])
    world.start_round("r", MANY_DEVICES, 1)
    world.connect()
    world.index()
    for device in MANY_DEVICES[:-1]:
        world.advance_time(0.1)
        world.announce(device)
    assert world.round().status is RoundStatus.PREPARING
    world.advance_time(1.9)
    assert world.round().status is RoundStatus.PREPARING
    world.advance_time(0.2)
    assert world.outcome().reason == "unknown_participant"
    assert "unknown proplets: p099;" in (world.outcome().message or "")


def test_task_states_before_the_start_are_retained_only_for_participants() -> None:
    """An early state of an uninvited device is dropped, and the rest at the end (ROUND-019)."""
    world = World()
    world.connect()
    world.announce("a", "b")
    world.index()
    payload_of = World()
    payload_of.start_round("r", ("a", "b"), 2)
    sha256 = payload_of.round().start_sha256
    for who in ("a", "stranger"):
        world.task(who, TaskStatus.RUNNING, start=sha256)
    world.start_round("r", ("a", "b"), 2)
    world.advance_time(10.0)
    assert set(world.states.all("task")) == {"r/a"}
    world.send_update("b")
    world.advance_time(60.0)
    assert world.outcome().verdicts["a"] == "missing: its task is running"
    assert not world.states.all("task")


def test_largest_outcome_is_under_two_megabytes() -> None:
    """The outcome lists every participant and must fit a 4 MiB packet (ROUND-032)."""
    who = tuple(f"{number:05d}{'x' * 59}" for number in range(MAX_PARTICIPANTS))
    start = Round("r", "0" * 64, "fl/models/m_v1", Policy(1), RoundStatus.FAILED, 0.0)
    context = RoundContext(StateChanges(EntityStates(), RetentionLimits()), start, 1.0)
    context.invite(who)
    context.update_round(base=BaseModelVersion(0, "0" * 64, 1, binary=True))
    for each in who[: len(who) // 2]:
        task = TaskInfo(f"r:{each}", TaskStatus.FAILED, "0" * 64, "y" * 100)
        context.update_participant(each, failed=task.name)
    outcome = RoundComplete.decode(make_outcome(context).payload.encode())
    assert tuple(outcome.verdicts) == who
    assert 1_100_000 < len(make_outcome(context).payload) < 2_000_000


@given(st.lists(st.sampled_from(MANY_DEVICES[:30]), max_size=60), st.integers(1, 30))
@examples(50)
def test_last_published_state_matches_the_current_state(senders: list[str], k: int) -> None:
    """For any sequence of updates, throttling never leaves a stale state (ROUND-030)."""
    world = World()
    world.open("r", MANY_DEVICES[:30], k)
    for number, each in enumerate(senders):
        world.send_update(each)
        world.advance_time(0.05 * (number % 5))
    world.handle(Connected(world.now, 2))
    world.advance_time(PUBLISH_EVERY_S)
    round_, state = world.round(), world.state()
    assert (state.state, state.updates) == (round_.status, round_.tally.updates)
    assert state.refusals == dict(round_.rejections.by_reason)
