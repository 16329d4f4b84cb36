"""Tasks that fail, time that runs out, and what is asked for again; on the core."""

from typing import Any

import pytest
from roost.chassis.core import TimerFired
from roost.chassis.effects import Publish
from roost.coordinator.core.effects import FetchModel
from roost.coordinator.core.errors import IllegalTransitionError
from roost.coordinator.core.events import (
    AggregationFailed,
    AggregationSucceeded,
    BaseModelRead,
    BaseModelUnavailable,
    PropletPresenceCleared,
    PropletPresenceReceived,
    RoundStartsRejected,
)
from roost.coordinator.core.external_state import RetentionLimits
from roost.coordinator.core.round.context import RoundContext
from roost.coordinator.core.round.lifecycle import TRANSITIONS, Transition, TransitionTrigger
from roost.coordinator.core.round.state_machine import apply_transition
from roost.coordinator.core.state_changes import StateChanges
from roost.protocol.round.messages import RoundStatus
from roost.protocol.round.refusals import AVERAGE_FAILED, NOT_LAUNCHED
from roost.protocol.task.state import TaskStatus

from tests.coordinator.world import World, sha

START_TOPIC = "fl/rounds/start"


def published(effects: list[Any], topic: str) -> list[Publish]:
    """Return what was published on a topic."""
    return [each for each in effects if isinstance(each, Publish) and each.topic == topic]


def test_unavailable_base_model_is_fetched_again() -> None:
    world = World(hold_base=True)
    world.open(k=1, timeout_s=9.0)
    world.handle(BaseModelUnavailable(world.now, "r", "nothing on the topic"))
    assert "nothing on the topic" in (world.state().message or "")
    world.advance_time(2.0)
    assert len(world.effects_of(FetchModel)) == 2
    world.read_bases()
    assert world.state().message is None
    world.handle(BaseModelUnavailable(world.now, "r", "late news"))
    world.advance_time(2.0)
    assert len(world.effects_of(FetchModel)) == 2, "it is there already"
    world.handle(BaseModelRead(world.now, "r", "other", "other", "other"))
    world.send_update("a")
    assert world.outcome().outcome is RoundStatus.COMPLETED


def test_timeout_message_includes_the_base_model_error() -> None:
    world = World(hold_base=True)
    world.open(k=1, timeout_s=1.0)
    world.handle(BaseModelUnavailable(world.now, "r", "nothing on the topic"))
    world.advance_time(1.0)
    assert "0 of 1 updates within 1 s; waiting for the base model: nothing" in (
        world.outcome().message or ""
    )


def test_closing_a_round_cancels_only_unneeded_tasks() -> None:
    """Unfinished tasks without an update are cancelled, even if they appear later (ROUND-015)."""
    world = World()
    world.open(who=("a", "b", "c", "d"), k=1)
    world.task("a", TaskStatus.RUNNING)
    world.task("b", TaskStatus.RUNNING)
    world.task("c", TaskStatus.FAILED)
    world.send_update("a")
    cancelled = [each.topic for each in world.effects_of(Publish) if each.topic.endswith("/cancel")]
    assert cancelled == ["tasks/r:b/cancel"]
    world.task("d", TaskStatus.DISPATCHED)
    world.task("a", TaskStatus.RUNNING)
    cancelled = [each.topic for each in world.effects_of(Publish) if each.topic.endswith("/cancel")]
    assert cancelled == ["tasks/r:b/cancel", "tasks/r:d/cancel"]


def test_failures_that_make_k_unreachable_end_the_round_after_two_seconds() -> None:
    """The round fails as `quorum_unreachable`, with a verdict for each device (ROUND-016)."""
    world = World()
    world.open(k=2)
    world.task("a", TaskStatus.FAILED, reason="trap")
    assert world.state().failed == {"a": "trap"}
    world.advance_time(3.0)
    world.task("b", TaskStatus.EXPIRED)
    world.advance_time(1.9)
    assert world.round().status is RoundStatus.OPEN
    world.advance_time(0.1)
    outcome = world.outcome()
    assert outcome.reason == "quorum_unreachable"
    assert outcome.verdicts == {
        "a": "trap",
        "b": "expired",
        "c": "missing: no task was launched for it; is the manager running?",
    }


def test_failure_detail_appears_in_state_message_and_verdict() -> None:
    """A task's error text is shown with its reason (ROUND-016, ROUND-030, ROUND-032)."""
    world = World()
    world.open(who=("a", "b", "c", "d", "e"), k=5)
    said = 'error: HYPERPARAMS: unknown key "epoch".'
    world.task("a", TaskStatus.FAILED, reason="exit_code", detail=said)
    assert world.state().failed == {"a": f"exit_code: {said}"}
    for each in "bcd":
        world.task(each, TaskStatus.EXPIRED)
    world.advance_time(2.0)
    outcome = world.outcome()
    assert outcome.verdicts["a"] == f"exit_code: {said}"
    assert outcome.message == (
        "0 of 5 updates, and too few participants remain: "
        f"a: exit_code: {said}; b, c, d: expired. "
        "Fix the errors in the verdicts, then start a new round."
    )


def test_outcome_message_lists_three_failure_reasons_and_counts_the_rest() -> None:
    """Devices are grouped by reason, which keeps the message short (ROUND-016)."""
    world = World()
    world.open(who=("a", "b", "c", "d", "e"), k=5)
    for who, reason in zip("abcde", ("trap", "exit_code", "trap", "lost", "internal"), strict=True):
        world.task(who, TaskStatus.FAILED, reason=reason)
    world.advance_time(2.0)
    told = "participants remain: a, c: trap; b: exit_code; d: lost; and 1 more. "
    assert told in (world.outcome().message or "")


def test_only_the_first_fifty_failures_include_details() -> None:
    """State and outcome must not grow without bounds (ROUND-030, ROUND-032)."""
    world = World()
    names = [f"p{number}" for number in range(60)]
    world.open(who=names, k=1)
    for each in names[:52]:
        world.task(each, TaskStatus.FAILED, reason="trap", detail="why")
    world.advance_time(0.2)
    assert world.state().failures == 52
    assert world.state().failed == dict.fromkeys(names[:50], "trap: why")
    world.send_update("p59")
    verdicts = world.outcome().verdicts
    assert [verdicts[each] for each in names[49:53]] == ["trap: why", "trap", "trap", "missing"]


def test_repeated_failure_counts_once_with_its_first_reason() -> None:
    """Later states of a failed task change neither its reason nor the failure count (ROUND-016)."""
    world = World()
    world.open(k=2)
    world.task("a", TaskStatus.FAILED, reason="trap")
    world.task("a", TaskStatus.FAILED, reason="trap")
    world.task("a", TaskStatus.RUNNING, start="of another start")
    assert (world.state().failed, world.state().failures) == ({"a": "trap"}, 1)


def test_continuous_task_successes_do_not_delay_resend_requests() -> None:
    """Earlier tasks are asked to resend while later tasks are still succeeding (ROUND-018)."""
    world = World()
    names = [f"p{number}" for number in range(30)]
    world.open(who=names, k=30)
    world.advance_time(0.5)
    made = []
    for each in names:
        world.task(each, TaskStatus.SUCCEEDED)
        made += world.advance_time(0.1)
    asked = [each.topic for each in made if isinstance(each, Publish) and "/resend" in each.topic]
    assert asked == [f"tasks/r:p{number}/resend" for number in range(len(asked))]
    assert 0 < len(asked) < 20
    made = world.advance_time(4.0)
    assert len(published(made, "tasks/r:p29/resend")) == 1


def test_timeout_reports_the_status_of_each_task() -> None:
    """Each verdict shows how far the device's task had progressed (ROUND-017, ROUND-032)."""
    world = World()
    world.open(who=("a", "b", "c", "d"), k=2, timeout_s=10.0)
    world.task("a", TaskStatus.DISPATCHED)
    world.task("b", TaskStatus.SUCCEEDED)
    world.task("c", TaskStatus.FAILED, reason="lost")
    world.task("d", TaskStatus.QUEUED, detail="it is being drained")
    world.advance_time(10.0)
    outcome = world.outcome()
    assert outcome.reason == "timed_out"
    assert outcome.verdicts == {
        "a": "missing: its task is dispatched",
        "b": "missing: its task succeeded, but no update arrived",
        "c": "lost",
        "d": "missing: its task is queued: it is being drained",
    }
    assert (outcome.message or "").startswith(
        "0 of 2 updates within 10 s; c: lost; a: missing: its task is dispatched; b: missing: "
    )


def test_timeout_gives_wait_reasons_for_only_fifty_tasks() -> None:
    """An outcome with 10,000 participants must stay small (ROUND-032)."""
    world = World()
    who = tuple(f"p{number}" for number in range(52))
    world.open(who=who, k=52, timeout_s=10.0)
    for each in who:
        world.task(each, TaskStatus.QUEUED, detail="it is being drained")
    world.advance_time(10.0)
    verdicts = world.outcome().verdicts
    in_full = "missing: its task is queued: it is being drained"
    assert [verdicts[each] == in_full for each in who] == [True] * 50 + [False] * 2
    assert verdicts["p51"] == "missing: its task is queued"


def test_awaited_offline_devices_are_reported_in_state_and_outcome() -> None:
    """Only devices that owe an update are listed as offline (ROUND-016, ROUND-030, ROUND-032)."""
    world = World()
    world.open(who=("a", "b", "c", "d"), k=4, timeout_s=10.0)
    for who in "ab":
        world.task(who, TaskStatus.RUNNING)
    world.send_update("d")
    assert world.state().offline == ()
    for who in "abcd":
        world.handle(PropletPresenceReceived(world.now, who, offline=True))
    assert world.state().offline == ("a", "b", "c")
    world.handle(PropletPresenceReceived(world.now, "a"))
    assert world.state().offline == ("b", "c")
    assert world.handle(PropletPresenceReceived(world.now, "a")) == [], "that is no news"
    world.advance_time(10.0)
    assert world.state().offline == ("b", "c")
    assert world.outcome().verdicts == {
        "a": "missing: its task is running",
        "b": "missing: it is offline, so its task did not finish",
        "c": "missing: it is offline, no task was launched for it; is the manager running?",
        "d": "accepted",
    }
    assert world.handle(PropletPresenceReceived(world.now, "b")) == [], (
        "nobody waits for it any more"
    )


def test_update_within_the_grace_period_prevents_round_failure() -> None:
    """An update that arrives just after its task's failure still counts (ROUND-016)."""
    world = World()
    world.open(k=2)
    world.task("a", TaskStatus.FAILED)
    world.task("b", TaskStatus.FAILED)
    world.send_update("b")
    world.advance_time(5.0)
    assert world.round().status is RoundStatus.OPEN
    world.send_update("c")
    assert world.outcome().outcome is RoundStatus.COMPLETED


def test_a_refused_update_of_a_task_that_succeeded_is_a_failure() -> None:
    """The task would only resend the same update (ROUND-016)."""
    world = World()
    world.open(k=3)
    world.send_update("a", shapes="x")
    world.advance_time(5.0)
    assert world.round().status is RoundStatus.OPEN, "it may be a person who tries again"
    world.task("a", TaskStatus.SUCCEEDED)
    world.advance_time(2.0)
    assert world.outcome().reason == "quorum_unreachable"


def test_queued_task_keeps_the_round_open_until_timeout() -> None:
    """An offline proplet may reconnect before the timeout (ROUND-016)."""
    world = World()
    world.open(k=3, timeout_s=60.0)
    world.task("a", TaskStatus.QUEUED)
    world.advance_time(59.0)
    assert world.round().status is RoundStatus.OPEN


def test_too_few_updates_at_the_timeout_fail_the_round() -> None:
    """The model is unchanged (ROUND-017, ROUND-033)."""
    world = World()
    world.open(k=2, timeout_s=10.0)
    world.send_update("a")
    world.advance_time(10.0)
    assert (world.outcome().reason, world.outcome().updates) == ("timed_out", 1)
    assert "1 of 2 updates within 10 s" in (world.outcome().message or "")
    assert len(world.versions) == 1


@pytest.mark.parametrize(("count", "status"), [(2, RoundStatus.COMPLETED), (1, RoundStatus.FAILED)])
def test_on_timeout_aggregate_completes_only_with_min_updates(
    count: int, status: RoundStatus
) -> None:
    """At the timeout, two of three updates complete the round, but one fails it (ROUND-017)."""
    world = World()
    world.open(k=3, timeout_s=10.0, on_timeout="aggregate", min_updates=2)
    for each in ("a", "b")[:count]:
        world.send_update(each)
    world.advance_time(10.0)
    assert (world.outcome().outcome, world.outcome().updates) == (status, count)


def test_on_timeout_aggregate_completes_early_when_no_device_is_pending() -> None:
    """The round does not wait for its timeout once all devices delivered or failed (ROUND-016)."""
    world = World()
    world.open(k=3, timeout_s=60.0, on_timeout="aggregate", min_updates=2)
    world.send_update("a")
    world.task("b", TaskStatus.FAILED)
    world.advance_time(10.0)
    assert world.round().status is RoundStatus.OPEN, "c may bring the second"
    world.send_update("c")
    world.advance_time(2.0)
    assert (world.outcome().outcome, world.outcome().updates) == (RoundStatus.COMPLETED, 2)


def test_on_timeout_aggregate_fails_early_when_min_updates_is_unreachable() -> None:
    """Two failures among three devices end a round that needs two updates in 2 s (ROUND-016)."""
    world = World()
    world.open(k=3, timeout_s=60.0, on_timeout="aggregate", min_updates=2)
    world.task("b", TaskStatus.FAILED)
    world.task("c", TaskStatus.FAILED)
    world.advance_time(2.0)
    assert world.outcome().reason == "quorum_unreachable"


def test_missing_tasks_and_updates_are_requested_again_with_backoff() -> None:
    """The start repeats while a task is unknown; resend requests end at the update (ROUND-018)."""
    world = World()
    world.open(k=3, timeout_s=300.0)
    world.task("a", TaskStatus.RUNNING)
    made = world.advance_time(3.0)
    (again,) = published(made, START_TOPIC)
    assert again.payload == world.states.get("start", "r").payload.encode()
    assert again.expiry_s == 297.0
    world.task("b", TaskStatus.RUNNING)
    world.task("c", TaskStatus.SUCCEEDED)
    made = world.advance_time(2.0)
    assert len(published(made, "tasks/r:c/resend")) == 1
    assert not published(made, START_TOPIC), "no task state is missing now"
    seconds = (world.advance_time(1.0) for _ in range(100))
    times = [world.now - 1000.0 for made in seconds if published(made, "tasks/r:c/resend")]
    assert times == [8, 14, 26, 50, 80]
    world.send_update("c")
    assert not published(world.advance_time(40.0), "tasks/r:c/resend")


def test_start_is_not_resent_while_disconnected() -> None:
    """The request would only queue in memory."""
    world = World()
    world.open(k=3)
    world.disconnect()
    assert not published(world.advance_time(10.0), START_TOPIC)


def test_update_awaiting_validation_gets_no_resend_request() -> None:
    """An update that waits for the base model is not treated as lost (ROUND-018)."""
    world = World(hold_base=True)
    world.open(k=3)
    world.send_update("a")
    for each in ("a", "b"):
        world.task(each, TaskStatus.SUCCEEDED)
    world.task("c", TaskStatus.FAILED)
    made = world.advance_time(1.9) + world.advance_time(0.2)
    assert not published(made, "tasks/r:a/resend")
    world.read_bases()
    assert world.outcome().reason == "quorum_unreachable"


def test_tasks_of_another_start_are_cancelled_and_count_as_failures() -> None:
    """Their updates are refused (ROUND-019)."""
    world = World()
    world.open(k=3)
    made = world.task("a", TaskStatus.RUNNING, start="other bytes")
    assert len(published(made, "tasks/r:a/cancel")) == 1
    assert world.state().failed == {"a": "other_launch"}
    world.send_update("a")
    assert world.state().refusals == {"other_launch": 1}
    assert not published(
        world.task("a", TaskStatus.CANCELLED, start="other bytes"), "tasks/r:a/cancel"
    )
    made = world.task("stranger", TaskStatus.RUNNING)
    assert len(published(made, "tasks/r:stranger/cancel")) == 1
    assert "stranger" not in world.state().failed


def test_tasks_of_an_unknown_round_are_cancelled_after_ten_seconds() -> None:
    """The start may be on its way (ROUND-019)."""
    world = World()
    world.connect()
    world.task("a", TaskStatus.RUNNING, "ghost")
    world.task("b", TaskStatus.SUCCEEDED, "ghost")
    assert not published(world.advance_time(9.9), "tasks/ghost:a/cancel")
    made = world.advance_time(0.1)
    assert len(published(made, "tasks/ghost:a/cancel")) == 1
    assert not published(made, "tasks/ghost:b/cancel")
    world.announce("a", "b", "c")
    world.index()
    world.task("a", TaskStatus.RUNNING, "soon")
    world.start_round("soon")
    assert not published(world.advance_time(11.0), "tasks/soon:a/cancel")


def test_unknown_round_grace_period_restarts_on_reconnect() -> None:
    """The broker may have lost the start request, which its sender repeats (ROUND-019)."""
    world = World()
    world.connect()
    world.announce("a", "b", "c")
    world.task("a", TaskStatus.RUNNING, "r")
    world.advance_time(1.0)
    world.disconnect()
    assert not published(world.advance_time(10.0), "tasks/r:a/cancel")
    world.connect()
    assert not published(world.advance_time(9.0), "tasks/r:a/cancel")
    world.index()
    world.start_round("r")
    assert not published(world.advance_time(11.0), "tasks/r:a/cancel")
    world.task("a", TaskStatus.RUNNING, "ghost")
    world.disconnect()
    world.connect()
    assert len(published(world.advance_time(10.0), "tasks/ghost:a/cancel")) == 1


def test_aggregation_failure_fails_the_round_with_its_reason() -> None:
    """The round reports the aggregation's error and ignores later results (ROUND-022)."""
    world = World(answers=False)
    world.open(k=1)
    world.handle(BaseModelRead(world.now, "r", "shapes", ()))
    world.send_update("a")
    world.handle(AggregationFailed(world.now, "r", AVERAGE_FAILED, "disk full"))
    outcome = world.outcome()
    assert (outcome.reason, outcome.message) == ("average_failed", "disk full")
    before = world.round()
    world.handle(AggregationFailed(world.now, "r", AVERAGE_FAILED, "again"))
    world.handle(AggregationSucceeded(world.now, "r", "ab" * 32))
    assert world.round() == before


def test_outdated_aggregation_results_and_timers_are_ignored() -> None:
    world = World(answers=False)
    world.open(k=1)
    before = world.round()
    world.handle(AggregationSucceeded(world.now, "r", "ab" * 32))
    world.handle(AggregationFailed(world.now, "r", AVERAGE_FAILED, "x"))
    for kind in ("publish", "grace", "prepare"):
        world.handle(TimerFired(world.now, f"{kind}/r"))
    world.handle(TimerFired(world.now, "deadline/nobody"))
    assert world.round() == before
    world.handle(BaseModelRead(world.now, "r", "shapes", ()))
    world.send_update("a")
    before = world.round()
    for kind in ("check", "base"):
        world.handle(TimerFired(world.now, f"{kind}/r"))
    assert world.round() == before


def test_undefined_transition_raises_illegal_transition_error() -> None:
    world = World()
    world.open(k=1)
    with pytest.raises(IllegalTransitionError, match=r"r: .* while open"):
        apply_transition(
            RoundContext(StateChanges(world.states, RetentionLimits()), world.round(), world.now),
            Transition(TransitionTrigger.LISTED),
        )


def test_every_status_can_be_reached_and_left() -> None:
    """The table has no dead ends but the two final ones."""
    reached = {to for row in TRANSITIONS.values() for to in row.values()} | {RoundStatus.PREPARING}
    assert reached == set(RoundStatus) == set(TRANSITIONS)
    assert [each for each, row in TRANSITIONS.items() if not row] == ["completed", "failed"]
    used = {trigger for row in TRANSITIONS.values() for trigger in row}
    assert used == set(TransitionTrigger)


LAUNCH_ERROR = "launch_task (202): launch 'r': mounts.0: no name"


def refused(world: World, start: str | None = None) -> list[Any]:
    """Let the manager list a round's start, or other bytes, among the launches that it refused."""
    digest = world.round().start_sha256 if start is None else sha(start)
    return world.handle(RoundStartsRejected(world.now, {digest: LAUNCH_ERROR}))


@pytest.mark.parametrize("preparing", [False, True])
def test_start_rejected_by_the_manager_fails_the_round_immediately(preparing: bool) -> None:
    """A rejection of the round's own start gives `not_launched`; others are ignored (ROUND-024)."""
    world = World()
    world.open(k=1)
    if preparing:
        world = World()
        world.start_round(k=1)
        assert world.round().status is RoundStatus.PREPARING
    refused(world, "other bytes")
    assert not world.round().status.final
    refused(world)
    assert world.outcome().reason == "not_launched"
    assert world.outcome().message == f"{LAUNCH_ERROR}. {NOT_LAUNCHED.cure}"


@pytest.mark.parametrize("unbound", [True, False])
def test_a_round_without_tasks_reports_a_missing_binding(unbound: bool) -> None:
    """The manager's latest state counts."""
    world = World()
    world.handle(RoundStartsRejected(world.now, {}, unbound=not unbound))
    world.open(k=1)
    world.handle(RoundStartsRejected(world.now, {}, unbound=unbound))
    world.advance_time(3600.0)
    verdict = world.outcome().verdicts["a"]
    assert ("no binding handles fl/rounds/start" in verdict) is unbound
    assert ("is the manager running?" in verdict) is not unbound


def test_manager_rejection_is_ignored_once_a_task_exists() -> None:
    """A task proves that the start was launched, so the round stays open (ROUND-024)."""
    world = World()
    world.open(k=1)
    world.task("b", TaskStatus.QUEUED)
    refused(world)
    assert world.advance_time(10.0) is not None
    assert world.round().status is RoundStatus.OPEN


@pytest.mark.parametrize("launched_after_all", [True, False])
def test_earlier_manager_rejection_counts_only_if_listed_after_three_seconds(
    launched_after_all: bool,
) -> None:
    """The rejection may belong to an earlier attempt (ROUND-024)."""
    world, twin = World(), World()
    twin.open(k=1)
    world.handle(RoundStartsRejected(world.now, {twin.round().start_sha256: LAUNCH_ERROR}))
    world.advance_time(1.0)
    world.open(k=1)
    assert world.round().start_sha256 == twin.round().start_sha256
    refused(world)
    world.advance_time(2.0)
    assert world.round().status is RoundStatus.OPEN
    if launched_after_all:
        world.handle(RoundStartsRejected(world.now, {}))
    world.advance_time(1.5)
    assert world.round().status is (RoundStatus.OPEN if launched_after_all else RoundStatus.FAILED)


def test_cleared_presence_evicts_the_proplet_unless_in_an_open_round() -> None:
    """A device is forgotten when its presence is cleared and no round needs it (ROUND-037)."""
    world = World()
    world.open(k=1)
    world.announce("idle")
    for who in ("idle", "a", "stranger"):
        world.handle(PropletPresenceCleared(world.now, who))
    assert "idle" not in world.states.all("proplet")
    assert "a" in world.states.all("proplet")
    world.handle(RoundStartsRejected(world.now, {world.round().start_sha256: LAUNCH_ERROR}))
    world.handle(PropletPresenceCleared(world.now, "a"))
    assert "a" not in world.states.all("proplet")


def test_proplet_limit_ignores_new_names_without_evicting_known_proplets() -> None:
    """At the limit, new devices are logged and ignored until a known one is cleared (ROUND-037)."""
    world = World(keep=RetentionLimits(proplets=5))
    world.announce("real")
    world.announce(*(f"forged-{number}" for number in range(50)))
    assert len(world.states.all("proplet")) == 5
    assert world.notes().count("proplet.ignored") == 46
    world.handle(PropletPresenceReceived(world.now, "real", offline=True))
    assert world.states.get("proplet", "real").offline
    world.handle(PropletPresenceCleared(world.now, "forged-1"))
    world.announce("late")
    assert "late" in world.states.all("proplet")


def test_resend_requests_pause_while_disconnected() -> None:
    """They would queue in memory and then be sent in a burst (ROUND-018)."""
    world = World()
    world.open(k=3, timeout_s=7200.0)
    world.task("a", TaskStatus.SUCCEEDED)
    world.disconnect()
    made = world.advance_time(3600.0)
    assert not [each for each in made if isinstance(each, Publish) and not each.retain]
    world.connect()
    made = world.advance_time(3.0)
    asked = [each.topic for each in made if isinstance(each, Publish) and not each.retain]
    assert asked == ["fl/rounds/start", "tasks/r:a/resend"]


DIVERGENCE_ERRORS = [
    "NotFinite: after training 'w' holds NaN or infinity, so this device hands in nothing: lower …",
    "training diverged in epoch 2: the loss or a parameter is no longer finite; lower lr",
]


@pytest.mark.parametrize("said", DIVERGENCE_ERRORS)
def test_single_diverged_device_does_not_fail_the_round(said: str) -> None:
    """The quorum is counted without the device whose training diverged (ROUND-074)."""
    world = World()
    world.open(k=3)
    world.task("a", TaskStatus.FAILED, reason="exit_code", detail=said)
    world.send_update("b")
    world.advance_time(3.0)
    assert world.round().status is RoundStatus.OPEN
    world.send_update("c")
    assert world.round().status is not RoundStatus.OPEN
    assert (world.round().tally.updates, world.round().outcome.reason) == (2, None)


def test_round_fails_if_most_devices_diverge() -> None:
    """The request is then at fault, for example its learning rate (ROUND-074)."""
    world = World()
    world.open(k=3)
    for who in "ab":
        world.task(who, TaskStatus.FAILED, reason="exit_code", detail=DIVERGENCE_ERRORS[0])
    world.send_update("c")
    world.advance_time(3.0)
    assert world.outcome().reason == "quorum_unreachable"


def test_divergence_fails_the_round_below_the_strategys_minimum_updates() -> None:
    """Multi-Krum needs five updates to exclude one bad update (ROUND-074)."""
    world = World()
    world.open(who=("a", "b", "c", "d", "e"), k=5, strategy="multikrum")
    world.task("a", TaskStatus.FAILED, reason="exit_code", detail=DIVERGENCE_ERRORS[0])
    world.advance_time(3.0)
    assert world.outcome().reason == "quorum_unreachable"
