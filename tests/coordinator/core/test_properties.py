"""What holds of rounds in every history that begins with a started round.

Each was seen to fail with the code mutated by hand. Caught were: no check of duplicates, of
strangers, of the status or of k at arrival, of base, round, samples, cap, shape or type; files of
refused or waiting updates kept; waiting updates never judged; averaging in order of arrival; a
quorum one too high or too low; the minimum or the deadline ignored; an outcome told twice. What
these histories do not reach (digests in the index, numbers that others claimed, starts with other
bytes, verdicts after the end) the rows in the other files catch.
"""

from collections.abc import Callable
from typing import Any

from hypothesis import given
from hypothesis import strategies as st
from roost.coordinator.core.effects import Average, DropSpools
from roost.coordinator.core.events import RoundRequested
from roost.protocol.round.messages import RoundComplete, RoundStart, RoundStatus
from roost.protocol.task.state import TaskStatus

from tests.coordinator.world import World, sha
from tests.support.hypothesis_settings import examples

INVITED = ("a", "b", "c", "d")
UNINVITED = ("x", "y")
FAULTS: tuple[dict[str, Any], ...] = (
    {},
    {},
    {},
    {},
    {"num_samples": 0},
    {"num_samples": -3},
    {"num_samples": 2_000_000_000},
    {"round_id": "other"},
    {"base_model_uri": "fl/models/global_model_v9"},
    {"shapes": "others"},
)
SENDERS = st.sampled_from(INVITED * 3 + UNINVITED)
ARRIVALS = st.tuples(st.just("arrive"), SENDERS, st.sampled_from(FAULTS))
STEPS = st.one_of(
    ARRIVALS,
    ARRIVALS,
    st.tuples(st.just("task"), SENDERS, st.sampled_from(TaskStatus)),
    st.tuples(st.just("pass"), st.sampled_from([0.1, 1.9, 2.1, 5.0, 31.0]), st.none()),
    st.tuples(st.just("foreign task"), SENDERS, st.sampled_from(TaskStatus)),
    st.tuples(
        st.sampled_from(["disconnect", "connect", "index", "start again", "base", "restart"]),
        st.none(),
        st.none(),
    ),
)
POLICIES = st.fixed_dictionaries(
    {
        "k": st.integers(1, len(INVITED)),
        "timeout_s": st.sampled_from([4.0, 60.0]),
        "on_timeout": st.sampled_from(["fail", "aggregate"]),
    }
)
# Unshaped lists hold few arrivals and miss what takes three of them.
HISTORIES = st.tuples(st.lists(ARRIVALS, min_size=3, max_size=8), st.lists(STEPS, max_size=20)).map(
    lambda parts: parts[0] + parts[1]
)


def play(world: World, history: list[tuple[str, Any, Any]]) -> None:
    """Let a history happen."""
    plain: dict[str, Callable[[], object]] = {
        "disconnect": world.disconnect,
        "index": world.index,
        "base": world.read_bases,
        "restart": world.restart,
        "connect": lambda: (world.connect(), world.index()),
        "start again": lambda: start_again(world),
    }
    for kind, one, two in history:
        match kind:
            case "arrive":
                world.send_update(one, **two)
            case "task":
                world.task(one, two, reason="trap" if two is TaskStatus.FAILED else None)
            case "foreign task":
                world.task(one, two, start="of another start")
            case "pass":
                world.advance_time(one)
            case _:
                plain[kind]()


def start_again(world: World) -> None:
    """Publish the start again, as the coordinator itself does."""
    start = world.states.get("start", "r")
    if start:
        payload = start.payload
        decoded = RoundStart.decode(payload.encode())
        made = world.handle(RoundRequested(world.now, decoded, payload, sha(payload)))
        assert world.notes(made) == ["round.start_repeated"]


def finish(world: World) -> None:
    """Let everything come back and all time pass."""
    if not world.connected:
        world.connect()
    world.hold_base = False
    world.read_bases()
    world.index()
    world.advance_time(200.0)


@given(POLICIES, HISTORIES, st.booleans())
@examples(100)
def test_only_invited_devices_are_aggregated_and_at_most_once(
    policy: dict[str, Any], history: list[Any], hold_base: bool
) -> None:
    """In any history, one average takes a quorum of distinct invited devices (ROUND-011)."""
    world = World(hold_base=hold_base)
    world.open("r", INVITED, **policy)
    play(world, history)
    finish(world)
    averages = world.effects_of(Average)
    assert len(averages) <= 1
    for average in averages:
        senders = [world.spools[each.spool] for each in average.updates]
        assert len(set(senders)) == len(senders)
        assert set(senders) <= set(INVITED)
        enough = world.round().policy.sufficient_update_count
        assert enough <= len(senders) <= policy["k"]


@given(POLICIES, HISTORIES, st.booleans())
@examples(60)
def test_every_round_finishes_with_a_single_unchanging_outcome(
    policy: dict[str, Any], history: list[Any], hold_base: bool
) -> None:
    """In any history, a round ends once and leaves no timer (ROUND-017, ROUND-031)."""
    world = World(hold_base=hold_base)
    world.open("r", INVITED, **policy)
    play(world, history)
    finish(world)
    assert world.round().status.final
    outcomes = {bytes(each) for each in world.published_on("fl/rounds/r/complete")}
    assert len(outcomes) == 1
    outcome = RoundComplete.decode(outcomes.pop())
    if outcome.outcome is RoundStatus.COMPLETED:
        assert world.versions[outcome.model_version or 0].digest == outcome.model_digest
        assert outcome.updates >= world.round().policy.sufficient_update_count
    else:
        assert outcome.reason
        assert len(world.versions) == 1, "a failed round changes no model"
    assert not [key for key in world.timers if key.endswith("/r")], "no timer is left"


@given(POLICIES, HISTORIES, st.booleans())
@examples(60)
def test_every_update_is_accepted_or_refused_with_a_reason(
    policy: dict[str, Any], history: list[Any], hold_base: bool
) -> None:
    """In any history, each update is either counted or dropped once with a reason (ROUND-012)."""
    world = World(hold_base=hold_base)
    world.open("r", INVITED, **policy)
    play(world, history)
    finish(world)
    round_ = world.round()
    dropped = [spool for each in world.effects_of(DropSpools) for spool in each.spools]
    assert len(dropped) == len(set(dropped))
    assert len(dropped) + round_.tally.updates == len(world.spools)
    assert sum(round_.rejections.by_reason.values()) == len(dropped)


@given(st.permutations(INVITED), st.integers(2, 4))
def test_aggregation_order_is_independent_of_arrival_order(order: list[str], k: int) -> None:
    """Updates are averaged in a fixed sequence, however they arrive (ROUND-020)."""
    senders = [each for each in order if each in INVITED[:k]]
    world = World()
    world.open("r", INVITED, k)
    for each in senders:
        world.send_update(each)
    (average,) = world.effects_of(Average)
    assert [world.spools[each.spool] for each in average.updates] == list(INVITED[:k])
    assert world.round().status is RoundStatus.COMPLETED


@given(HISTORIES, HISTORIES)
@examples(40)
def test_concurrent_rounds_are_independent(one: list[Any], two: list[Any]) -> None:
    """A round gives the same result alone as it does beside any other round (ROUND-035)."""
    world = World()
    world.open("r", INVITED, 2)
    world.start_round("s", INVITED, 2)
    alone = World()
    alone.open("s", INVITED, 2)
    play(world, [step for step in one if step[0] in ("arrive", "task")])
    for kind, sender, fault in two:
        if kind == "arrive":
            world.send_update(sender, "s", **fault)
            alone.send_update(sender, "s", **fault)
    finish(world)
    finish(alone)
    assert world.round("s").rejections.by_reason == alone.round("s").rejections.by_reason
    assert world.accepted("s") == alone.accepted("s")
    assert world.round("s").status is alone.round("s").status
    assert [each.version for each in world.versions] == list(range(len(world.versions)))
