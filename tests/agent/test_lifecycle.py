"""What both agents do with a task: its start, its stop, and all that follows a run."""

from dataclasses import replace
from typing import Any

import pytest
from roost.agent.effects import Discard, SendOutputs
from roost.agent.events import (
    DeadlinePassed,
    GuestEnded,
    GuestProgressed,
    GuestStarted,
    OutputsDelayed,
    OutputsSent,
    ResendRequested,
    RetryDue,
    StartRequested,
    StopRequested,
    TaskScheduled,
    Trigger,
    classify_event,
)
from roost.agent.lifecycle import TransitionResult
from roost.agent.task import DataAccess, HeldTask, Phase
from roost.chassis.effects import ClearTimer, Note, SetTimer
from roost.protocol.task.outcome import AttemptOutcome
from roost.protocol.task.proplet_requests import StopReason
from roost.protocol.task.report import FailureReason
from roost.protocol.task.timeouts import TOMBSTONE_S, backoff_s

from .agents import AT, DEADLINE, DONE, PLAIN, SPEC, TASK, Agent, done, reasons

BROKEN = AttemptOutcome(FailureReason.TRAP, "it trapped", stderr_tail="oh")
START = (StartRequested, 2, 60.0, SPEC)
NEWER = (StartRequested, 3, 60.0, SPEC)
STOP = (StopRequested, 2, StopReason.CANCELLED)
RECORDED = (StopRequested, 2, StopReason.RECORDED)


def cleared(agent: Agent, below: int) -> list[Any]:
    """Return what removes all that earlier attempts left."""
    return [agent.effect(Discard, below), ClearTimer(f"retry/{agent.timer_key}")]


def new(agent: Agent, attempt: int, phase: Phase, deadline: float, spec: Any = None) -> HeldTask:
    """Return the task as if nothing had come before this attempt."""
    return agent.life.kind(TASK, attempt, phase, deadline, spec, device=agent.device)


def sending(agent: Agent, access: DataAccess | None = None) -> SendOutputs:
    """Return what publishes the task's outputs."""
    found: SendOutputs = agent.effect(SendOutputs, 2, SPEC, DEADLINE, access)
    return found


def test_a_start_is_accepted(agent: Agent) -> None:
    """It is queued until its deadline, counted from its receipt (TASK-033, TASK-034)."""
    made = agent.step(None, *START)
    assert made.held == new(agent, 2, Phase.QUEUED, DEADLINE, SPEC)
    assert done(made) == [SetTimer(f"deadline/{agent.timer_key}", DEADLINE)]
    assert agent.told(made) == [{"v": 1, "attempt": 2, "boot_id": "boot", "status": "accepted"}]


def test_a_start_without_time_is_not_accepted(agent: Agent) -> None:
    """Nothing could come of it, and what runs goes on (TASK-033)."""
    running = agent.held(Phase.RUNNING)
    for before in (None, running):
        made = agent.step(before, StartRequested, 3, 0.0, SPEC)
        assert made.held == before
        assert reasons(made) == ["expired"]
        assert done(made) == agent.told(made) == []


def test_a_stop_before_its_start_leaves_a_tombstone(agent: Agent) -> None:
    """The start that it overtook is not run; a later attempt is (TASK-032)."""
    made = agent.step(None, *STOP)
    assert made.held == new(agent, 2, Phase.STOPPED, AT + TOMBSTONE_S)
    assert done(made) == [SetTimer(f"deadline/{agent.timer_key}", AT + TOMBSTONE_S)]
    late = agent.step(made.held, *START)
    assert late.held == made.held
    assert done(late) == agent.told(late) == []
    newer = agent.step(made.held, *NEWER)
    assert newer.held == new(agent, 3, Phase.QUEUED, DEADLINE, SPEC)


@pytest.mark.parametrize(
    "event",
    [RECORDED, (ResendRequested,), (DeadlinePassed,), (RetryDue,), (GuestEnded, 1, DONE)],
    ids=lambda event: event[0].__name__,
)
def test_other_news_of_an_unknown_task_are_ignored(agent: Agent, event: Any) -> None:
    """They are late."""
    made = agent.step(None, *event)
    assert made.held is None
    assert done(made) == agent.told(made) == []
    assert len(reasons(made)) == 1


@pytest.mark.parametrize(
    ("event", "status", "progress"),
    [((GuestStarted, 2), "running", None), ((GuestProgressed, 2, {"a": 1}), "progress", {"a": 1})],
    ids=["started", "progressed"],
)
def test_a_running_guest_is_reported(agent: Agent, event: Any, status: str, progress: Any) -> None:
    """Reports of its start and progress change nothing here (TASK-034)."""
    made = agent.step(agent.held(Phase.RUNNING), *event)
    assert made.held == agent.held(Phase.RUNNING)
    [report] = agent.told(made)
    assert (report["status"], report.get("progress")) == (status, progress)


def test_a_success_with_outputs_sends_them(agent: Agent) -> None:
    """The final report waits for them (TASK-035)."""
    made = agent.step(agent.held(Phase.RUNNING), GuestEnded, 2, DONE)
    assert made == TransitionResult(agent.held(Phase.SENDING), (sending(agent),))


def test_a_success_without_outputs_is_reported(agent: Agent) -> None:
    """There is nothing to wait for."""
    made = agent.step(agent.held(Phase.RUNNING, spec=PLAIN), GuestEnded, 2, DONE)
    assert made.held == agent.held(Phase.ENDED, spec=PLAIN, tries=1)
    assert done(made) == [SetTimer(f"retry/{agent.timer_key}", AT + 2)]
    assert agent.told(made) == [
        {"v": 1, "attempt": 2, "boot_id": "boot", "status": "succeeded", "exit_code": 0,
         "usage": {"wall_s": 1.0}}
    ]  # fmt: skip
    resent = agent.step(made.held, ResendRequested)
    assert (resent.held, done(resent)) == (made.held, [])


def test_a_failure_is_reported(agent: Agent) -> None:
    """With its reason, its message, its tail of stderr; its outputs are not sent."""
    made = agent.step(agent.held(Phase.RUNNING), GuestEnded, 2, BROKEN)
    assert made.held == agent.held(Phase.ENDED, outcome=BROKEN, tries=1)
    assert done(made) == [SetTimer(f"retry/{agent.timer_key}", AT + 2)]
    assert agent.told(made) == [
        {"v": 1, "attempt": 2, "boot_id": "boot", "status": "failed", "reason": "trap",
         "message": "it trapped", "stderr_tail": "oh"}
    ]  # fmt: skip
    assert reasons(made) == ["trap"]


def test_long_texts_are_cut(agent: Agent) -> None:
    """The head of a message, the tail of stderr: both fit the report."""
    outcome = AttemptOutcome(FailureReason.INTERNAL, "m" * 5000, stderr_tail="a" * 5000 + "z")
    [report] = agent.told(agent.step(agent.held(Phase.RUNNING), GuestEnded, 2, outcome))
    assert len(report["message"]) == len(report["stderr_tail"]) == 4096
    assert report["stderr_tail"].endswith("z")


def test_sent_outputs_end_the_attempt(agent: Agent) -> None:
    """Only now is success reported (TASK-035)."""
    made = agent.step(agent.held(Phase.SENDING), OutputsSent, 2)
    assert made.held == agent.held(Phase.ENDED, tries=1)
    assert agent.told(made)[0]["status"] == "succeeded"


def test_refused_outputs_fail_the_attempt(agent: Agent) -> None:
    """The guest's exit code and usage stay in the report."""
    refused = AttemptOutcome(FailureReason.OUTPUT_TOO_LARGE, "too large")
    [report] = agent.told(agent.step(agent.held(Phase.SENDING), OutputsSent, 2, refused))
    assert (report["status"], report["reason"]) == ("failed", "output_too_large")
    assert (report["exit_code"], report["message"]) == (0, "too large")


def test_delayed_outputs_are_tried_again(agent: Agent) -> None:
    """With backoff, until they are sent; not while they are being sent (TASK-035, TASK-037)."""
    made = agent.step(agent.held(Phase.SENDING), OutputsDelayed, 2)
    assert made.held == agent.held(Phase.SENDING, tries=1)
    assert made.held.needs_resend
    assert done(made) == [SetTimer(f"retry/{agent.timer_key}", AT + 2)]
    again = agent.step(made.held, RetryDue)
    assert again == TransitionResult(
        agent.held(Phase.SENDING, tries=1, again=True), (sending(agent),)
    )
    assert again.held is not None
    assert not again.held.needs_resend
    assert done(agent.step(again.held, RetryDue)) == []
    later = agent.step(again.held, OutputsDelayed, 2)
    assert later.held == agent.held(Phase.SENDING, tries=2)
    assert agent.step(again.held, OutputsSent, 2).held == agent.held(Phase.ENDED, tries=1)


def test_the_final_report_is_repeated(agent: Agent) -> None:
    """With backoff, until it is recorded (TASK-036)."""
    made = agent.step(agent.held(Phase.ENDED, tries=1), RetryDue)
    assert made.held == agent.held(Phase.ENDED, tries=2)
    assert done(made) == [SetTimer(f"retry/{agent.timer_key}", AT + 4)]
    assert agent.told(made)[0]["status"] == "succeeded"
    recorded = agent.step(made.held, *RECORDED)
    assert recorded.held == agent.held(Phase.RECORDED, tries=2)
    assert recorded.effects == (ClearTimer(f"retry/{agent.timer_key}"),)


def test_the_backoff_is_bounded() -> None:
    """2, 4, 8 … 60 seconds, also after a thousand tries (TASK-036)."""
    assert [backoff_s(tries) for tries in (1, 2, 3, 5, 6, 1000)] == [2, 4, 8, 32, 60, 60]


@pytest.mark.parametrize("phase", [Phase.ENDED, Phase.RECORDED])
def test_outputs_are_sent_again(agent: Agent, phase: Phase) -> None:
    """As long as they are kept; those of a failure are not (TASK-037)."""
    made = agent.step(agent.held(phase), ResendRequested)
    assert made == TransitionResult(agent.held(phase, again=True), (sending(agent),))
    failed = agent.step(agent.held(phase, outcome=BROKEN), ResendRequested)
    assert done(failed) == agent.told(failed) == []


@pytest.mark.parametrize("phase", [Phase.ENDED, Phase.RECORDED])
@pytest.mark.parametrize("over", [OutputsSent, OutputsDelayed])
def test_three_resends_give_one_sending(agent: Agent, phase: Phase, over: Any) -> None:
    """On a slow line many megabytes would queue up, whoever asks how often (TASK-037).

    Regression: the bridge sent a phone's outputs for each of them.
    """
    held, sendings = agent.held(phase), []
    for kind in (ResendRequested, RetryDue) * 3:
        made = agent.step(held, kind)
        assert made.held is not None
        held = made.held
        sendings += [each for each in made.effects if isinstance(each, SendOutputs)]
    assert sendings == [sending(agent)]
    then = agent.step(held, over, 2)
    assert then == TransitionResult(replace(held, again=False))
    assert done(agent.step(then.held, ResendRequested)) == sendings


def test_what_it_could_read_goes_with_every_sending(agent: Agent) -> None:
    """The first, one that was delayed, and what is wanted again after its end (GUEST-047)."""
    access = DataAccess(("attic",), "a" * 64)
    effects = (sending(agent, access),)
    made = agent.step(agent.held(Phase.RUNNING), GuestEnded, 2, DONE, access)
    assert made.effects == effects
    delayed = agent.step(made.held, OutputsDelayed, 2)
    assert agent.step(delayed.held, RetryDue).effects == effects
    ended = agent.step(delayed.held, OutputsSent, 2)
    assert agent.step(ended.held, ResendRequested).effects == effects
    recorded = agent.step(ended.held, *RECORDED)
    assert agent.step(recorded.held, ResendRequested).effects == effects


def test_a_duplicate_start_is_answered(agent: Agent) -> None:
    """It changes nothing, and asks how the attempt stands (TASK-031)."""
    answers = {
        Phase.RUNNING: ["running"], Phase.SENDING: ["running"], Phase.ENDED: ["succeeded"],
        Phase.RECORDED: ["succeeded"], Phase.STOPPED: [],
    }  # fmt: skip
    for phase in agent.phases:
        made = agent.step(agent.held(phase), *START)
        assert made.held == agent.held(phase)
        assert done(made) == []
        told = [report["status"] for report in agent.told(made)]
        assert told == answers.get(phase, ["accepted"])


@pytest.mark.parametrize(
    "event",
    [(StartRequested, 1, 60.0, SPEC), (StopRequested, 1, StopReason.CANCELLED),
     (StopRequested, 1, StopReason.RECORDED), (GuestStarted, 1), (GuestProgressed, 1, {}),
     (GuestEnded, 1, DONE), (OutputsSent, 1), (OutputsDelayed, 1), (GuestEnded, 3, DONE)],
    ids=lambda event: f"{event[0].__name__}-{event[-1]}"[:30],
)  # fmt: skip
def test_other_attempts_are_stale(agent: Agent, event: Any) -> None:
    """Whatever comes of them changes nothing, and is counted (TASK-031)."""
    for phase in agent.phases:
        made = agent.step(agent.held(phase), *event)
        assert made.held == agent.held(phase)
        assert reasons(made) == ["stale"]
        assert done(made) == agent.told(made) == []


def test_a_newer_attempt_replaces(agent: Agent) -> None:
    """The old one's files go, but never those of the new one (TASK-031)."""
    for phase in agent.phases:
        made = agent.step(agent.held(phase), *NEWER)
        assert made.held == new(agent, 3, Phase.QUEUED, DEADLINE, SPEC)
        known = [] if phase is Phase.STOPPED else cleared(agent, 3)
        assert done(made) == [*known, SetTimer(f"deadline/{agent.timer_key}", DEADLINE)]
        assert [report["status"] for report in agent.told(made)] == ["accepted"]


@pytest.mark.parametrize("attempt", [2, 5])
def test_a_stop_ends_it(agent: Agent, attempt: int) -> None:
    """Its files go, a tombstone stays; nothing is reported (TASK-032)."""
    for phase in agent.phases:
        # Once its end is recorded, no start of the same attempt can be on its way.
        is_over = phase is Phase.RECORDED and attempt == 2
        until = DEADLINE if is_over else AT + TOMBSTONE_S
        made = agent.step(agent.held(phase), StopRequested, attempt, StopReason.CANCELLED)
        assert made.held == new(agent, attempt, Phase.STOPPED, until)
        known = [] if phase is Phase.STOPPED else cleared(agent, attempt + 1)
        assert done(made) == [*known, SetTimer(f"deadline/{agent.timer_key}", until)]
        assert agent.told(made) == []


def test_a_stop_is_logged_once(agent: Agent) -> None:
    """However often it is said; that of a later attempt is news."""
    for first in (None, agent.held(Phase.RUNNING)):
        once = agent.step(first, *STOP)
        again = agent.step(once.held, *STOP)
        later = agent.step(again.held, StopRequested, 3, StopReason.CANCELLED)
        assert [len(reasons(made)) for made in (once, again, later)] == [1, 0, 1]


@pytest.mark.parametrize(
    ("phase", "attempt", "why"),
    [
        (Phase.RECORDED, 2, "outputs_discarded"),
        (Phase.RECORDED, 3, "expired"),
        (Phase.ENDED, 2, "expired"),
        (Phase.RUNNING, 2, "expired"),
    ],
)
def test_discarding_outputs_is_not_logged_as_expiry(
    agent: Agent, phase: Phase, attempt: int, why: str
) -> None:
    """The manager sends the same stop request for a missed deadline and for unneeded outputs."""
    made = agent.step(agent.held(phase), StopRequested, attempt, StopReason.EXPIRED)
    (logged,) = [effect for effect in made.effects if isinstance(effect, Note)]
    assert (logged.event, dict(logged.fields)["why"]) == ("task.stopped", why)


def test_a_finished_attempt_logs_any_other_stop_reason(agent: Agent) -> None:
    """Only an expiry stands for discarded outputs."""
    made = agent.step(agent.held(Phase.RECORDED), StopRequested, 2, StopReason.CANCELLED)
    (logged,) = [effect for effect in made.effects if isinstance(effect, Note)]
    assert dict(logged.fields)["why"] == "cancelled"


def test_recorded_without_an_end_is_a_stop(agent: Agent) -> None:
    """The manager knows an end that this agent does not: it waits for nothing more."""
    for phase in agent.phases:
        if phase in (Phase.ENDED, Phase.RECORDED, Phase.STOPPED):
            continue
        made = agent.step(agent.held(phase), *RECORDED)
        assert made.held is not None
        assert made.held.phase is Phase.STOPPED


def test_a_tombstone_outlives_the_deadline(agent: Agent) -> None:
    """A start may be on its way until then."""
    made = agent.step(agent.held(Phase.RUNNING, deadline=1e9), *STOP)
    assert made.held is not None
    assert made.held.deadline == 1e9


def test_the_deadline_ends_it(agent: Agent) -> None:
    """What goes on is reported once; whatever it was, it is forgotten (TASK-033)."""
    over = {
        Phase.ENDED: "never_recorded", Phase.RECORDED: "deadline", Phase.STOPPED: "deadline",
    }  # fmt: skip
    for phase in agent.phases:
        made = agent.step(agent.held(phase), DeadlinePassed)
        assert made.held is None
        assert done(made) == ([] if phase is Phase.STOPPED else cleared(agent, 3))
        assert reasons(made) == [over.get(phase, "time_limit")]
        told = [report["reason"] for report in agent.told(made)]
        assert told == ([] if phase in over else ["time_limit"])


EVENTS: list[Any] = [
    NEWER, START, STOP, RECORDED, (ResendRequested,), (TaskScheduled,),
    (GuestStarted, 2), (GuestProgressed, 2, {}), (GuestEnded, 2, DONE), (GuestEnded, 2, BROKEN),
    (OutputsSent, 2), (OutputsSent, 2, BROKEN), (OutputsDelayed, 2), (RetryDue,),
    (DeadlinePassed,), (GuestStarted, 1),
]  # fmt: skip


def test_what_is_not_in_the_table_changes_nothing(agent: Agent) -> None:
    """Every event in every phase is either in the table or ignored and counted (TASK-030)."""
    events = [(each, classify_event(agent.event(*each), 2)) for each in EVENTS]
    assert {trigger for _, trigger in events} == set(Trigger)
    for phase in agent.phases:
        for event, trigger in events:
            if (phase, trigger) not in agent.life.table:
                made = agent.step(agent.held(phase), *event)
                assert made.held == agent.held(phase)
                assert len(made.effects) == len(reasons(made)) == 1
