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

from .agents import AT, DEADLINE, DONE, PLAIN, SPEC, TASK, Agent, other_effects, reasons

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


def test_start_is_accepted_and_queued_until_its_deadline(agent: Agent) -> None:
    """The deadline is counted from receipt of the request (TASK-033, TASK-034)."""
    made = agent.step(None, *START)
    assert made.held == new(agent, 2, Phase.QUEUED, DEADLINE, SPEC)
    assert other_effects(made) == [SetTimer(f"deadline/{agent.timer_key}", DEADLINE)]
    assert agent.reports(made) == [{"v": 1, "attempt": 2, "boot_id": "boot", "status": "accepted"}]


def test_expired_start_is_ignored(agent: Agent) -> None:
    """TASK-033."""
    running = agent.held(Phase.RUNNING)
    for before in (None, running):
        made = agent.step(before, StartRequested, 3, 0.0, SPEC)
        assert made.held == before
        assert reasons(made) == ["expired"]
        assert other_effects(made) == agent.reports(made) == []


def test_a_stop_before_its_start_leaves_a_tombstone(agent: Agent) -> None:
    """The overtaken start request is not run, but a later attempt is (TASK-032)."""
    made = agent.step(None, *STOP)
    assert made.held == new(agent, 2, Phase.STOPPED, AT + TOMBSTONE_S)
    assert other_effects(made) == [SetTimer(f"deadline/{agent.timer_key}", AT + TOMBSTONE_S)]
    late = agent.step(made.held, *START)
    assert late.held == made.held
    assert other_effects(late) == agent.reports(late) == []
    newer = agent.step(made.held, *NEWER)
    assert newer.held == new(agent, 3, Phase.QUEUED, DEADLINE, SPEC)


@pytest.mark.parametrize(
    "event",
    [RECORDED, (ResendRequested,), (DeadlinePassed,), (RetryDue,), (GuestEnded, 1, DONE)],
    ids=lambda event: event[0].__name__,
)
def test_late_events_for_an_unknown_task_are_ignored(agent: Agent, event: Any) -> None:
    made = agent.step(None, *event)
    assert made.held is None
    assert other_effects(made) == agent.reports(made) == []
    assert len(reasons(made)) == 1


@pytest.mark.parametrize(
    ("event", "status", "progress"),
    [((GuestStarted, 2), "running", None), ((GuestProgressed, 2, {"a": 1}), "progress", {"a": 1})],
    ids=["started", "progressed"],
)
def test_guest_start_and_progress_are_reported_without_a_state_change(
    agent: Agent, event: Any, status: str, progress: Any
) -> None:
    """TASK-034."""
    made = agent.step(agent.held(Phase.RUNNING), *event)
    assert made.held == agent.held(Phase.RUNNING)
    [report] = agent.reports(made)
    assert (report["status"], report.get("progress")) == (status, progress)


def test_success_sends_outputs_before_the_final_report(agent: Agent) -> None:
    """TASK-035."""
    made = agent.step(agent.held(Phase.RUNNING), GuestEnded, 2, DONE)
    assert made == TransitionResult(agent.held(Phase.SENDING), (sending(agent),))


def test_success_without_outputs_is_reported_immediately(agent: Agent) -> None:
    made = agent.step(agent.held(Phase.RUNNING, spec=PLAIN), GuestEnded, 2, DONE)
    assert made.held == agent.held(Phase.ENDED, spec=PLAIN, tries=1)
    assert other_effects(made) == [SetTimer(f"retry/{agent.timer_key}", AT + 2)]
    assert agent.reports(made) == [
        {"v": 1, "attempt": 2, "boot_id": "boot", "status": "succeeded", "exit_code": 0,
         "usage": {"wall_s": 1.0}}
    ]  # fmt: skip
    resent = agent.step(made.held, ResendRequested)
    assert (resent.held, other_effects(resent)) == (made.held, [])


def test_failure_is_reported_with_details_and_sends_no_outputs(agent: Agent) -> None:
    made = agent.step(agent.held(Phase.RUNNING), GuestEnded, 2, BROKEN)
    assert made.held == agent.held(Phase.ENDED, outcome=BROKEN, tries=1)
    assert other_effects(made) == [SetTimer(f"retry/{agent.timer_key}", AT + 2)]
    assert agent.reports(made) == [
        {"v": 1, "attempt": 2, "boot_id": "boot", "status": "failed", "reason": "trap",
         "message": "it trapped", "stderr_tail": "oh"}
    ]  # fmt: skip
    assert reasons(made) == ["trap"]


def test_long_message_and_stderr_are_truncated(agent: Agent) -> None:
    outcome = AttemptOutcome(FailureReason.INTERNAL, "m" * 5000, stderr_tail="a" * 5000 + "z")
    [report] = agent.reports(agent.step(agent.held(Phase.RUNNING), GuestEnded, 2, outcome))
    assert len(report["message"]) == len(report["stderr_tail"]) == 4096
    assert report["stderr_tail"].endswith("z")


def test_success_is_reported_after_outputs_are_sent(agent: Agent) -> None:
    """TASK-035."""
    made = agent.step(agent.held(Phase.SENDING), OutputsSent, 2)
    assert made.held == agent.held(Phase.ENDED, tries=1)
    assert agent.reports(made)[0]["status"] == "succeeded"


def test_refused_outputs_fail_the_attempt(agent: Agent) -> None:
    """The guest's exit code and usage stay in the report."""
    refused = AttemptOutcome(FailureReason.OUTPUT_TOO_LARGE, "too large")
    [report] = agent.reports(agent.step(agent.held(Phase.SENDING), OutputsSent, 2, refused))
    assert (report["status"], report["reason"]) == ("failed", "output_too_large")
    assert (report["exit_code"], report["message"]) == (0, "too large")


def test_delayed_outputs_are_retried_with_backoff(agent: Agent) -> None:
    """TASK-035, TASK-037."""
    made = agent.step(agent.held(Phase.SENDING), OutputsDelayed, 2)
    assert made.held == agent.held(Phase.SENDING, tries=1)
    assert made.held.needs_resend
    assert other_effects(made) == [SetTimer(f"retry/{agent.timer_key}", AT + 2)]
    again = agent.step(made.held, RetryDue)
    assert again == TransitionResult(
        agent.held(Phase.SENDING, tries=1, again=True), (sending(agent),)
    )
    assert again.held is not None
    assert not again.held.needs_resend
    assert other_effects(agent.step(again.held, RetryDue)) == []
    later = agent.step(again.held, OutputsDelayed, 2)
    assert later.held == agent.held(Phase.SENDING, tries=2)
    assert agent.step(again.held, OutputsSent, 2).held == agent.held(Phase.ENDED, tries=1)


def test_final_report_is_retried_with_backoff_until_recorded(agent: Agent) -> None:
    """TASK-036."""
    made = agent.step(agent.held(Phase.ENDED, tries=1), RetryDue)
    assert made.held == agent.held(Phase.ENDED, tries=2)
    assert other_effects(made) == [SetTimer(f"retry/{agent.timer_key}", AT + 4)]
    assert agent.reports(made)[0]["status"] == "succeeded"
    recorded = agent.step(made.held, *RECORDED)
    assert recorded.held == agent.held(Phase.RECORDED, tries=2)
    assert recorded.effects == (ClearTimer(f"retry/{agent.timer_key}"),)


def test_backoff_doubles_up_to_60_seconds() -> None:
    """TASK-036."""
    assert [backoff_s(tries) for tries in (1, 2, 3, 5, 6, 1000)] == [2, 4, 8, 32, 60, 60]


@pytest.mark.parametrize("phase", [Phase.ENDED, Phase.RECORDED])
def test_outputs_are_resent_on_request_only_after_success(agent: Agent, phase: Phase) -> None:
    """TASK-037."""
    made = agent.step(agent.held(phase), ResendRequested)
    assert made == TransitionResult(agent.held(phase, again=True), (sending(agent),))
    failed = agent.step(agent.held(phase, outcome=BROKEN), ResendRequested)
    assert other_effects(failed) == agent.reports(failed) == []


@pytest.mark.parametrize("phase", [Phase.ENDED, Phase.RECORDED])
@pytest.mark.parametrize("over", [OutputsSent, OutputsDelayed])
def test_repeated_resend_requests_send_outputs_once(agent: Agent, phase: Phase, over: Any) -> None:
    """Duplicate uploads would queue many megabytes on a slow link (TASK-037)."""
    held, sendings = agent.held(phase), []
    for kind in (ResendRequested, RetryDue) * 3:
        made = agent.step(held, kind)
        assert made.held is not None
        held = made.held
        sendings += [each for each in made.effects if isinstance(each, SendOutputs)]
    assert sendings == [sending(agent)]
    then = agent.step(held, over, 2)
    assert then == TransitionResult(replace(held, again=False))
    assert other_effects(agent.step(then.held, ResendRequested)) == sendings


def test_data_access_record_accompanies_every_output_upload(agent: Agent) -> None:
    """GUEST-047."""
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


def test_duplicate_start_only_reports_the_current_status(agent: Agent) -> None:
    """TASK-031."""
    answers = {
        Phase.RUNNING: ["running"], Phase.SENDING: ["running"], Phase.ENDED: ["succeeded"],
        Phase.RECORDED: ["succeeded"], Phase.STOPPED: [],
    }  # fmt: skip
    for phase in agent.phases:
        made = agent.step(agent.held(phase), *START)
        assert made.held == agent.held(phase)
        assert other_effects(made) == []
        told = [report["status"] for report in agent.reports(made)]
        assert told == answers.get(phase, ["accepted"])


@pytest.mark.parametrize(
    "event",
    [(StartRequested, 1, 60.0, SPEC), (StopRequested, 1, StopReason.CANCELLED),
     (StopRequested, 1, StopReason.RECORDED), (GuestStarted, 1), (GuestProgressed, 1, {}),
     (GuestEnded, 1, DONE), (OutputsSent, 1), (OutputsDelayed, 1), (GuestEnded, 3, DONE)],
    ids=lambda event: f"{event[0].__name__}-{event[-1]}"[:30],
)  # fmt: skip
def test_events_of_other_attempts_are_ignored_as_stale(agent: Agent, event: Any) -> None:
    """TASK-031."""
    for phase in agent.phases:
        made = agent.step(agent.held(phase), *event)
        assert made.held == agent.held(phase)
        assert reasons(made) == ["stale"]
        assert other_effects(made) == agent.reports(made) == []


def test_newer_attempt_replaces_the_current_attempt(agent: Agent) -> None:
    """Only the old attempt's files are deleted (TASK-031)."""
    for phase in agent.phases:
        made = agent.step(agent.held(phase), *NEWER)
        assert made.held == new(agent, 3, Phase.QUEUED, DEADLINE, SPEC)
        known = [] if phase is Phase.STOPPED else cleared(agent, 3)
        known[:1] = [replace(discard, has_successor=True) for discard in known[:1]]
        assert other_effects(made) == [*known, SetTimer(f"deadline/{agent.timer_key}", DEADLINE)]
        assert [report["status"] for report in agent.reports(made)] == ["accepted"]


@pytest.mark.parametrize("attempt", [2, 5])
def test_stop_deletes_files_and_leaves_a_tombstone_without_a_report(
    agent: Agent, attempt: int
) -> None:
    """TASK-032."""
    for phase in agent.phases:
        # A recorded attempt needs no tombstone, and a stopped one keeps the one that it has.
        is_over = phase in (Phase.RECORDED, Phase.STOPPED) and attempt == 2
        until = DEADLINE if is_over else AT + TOMBSTONE_S
        made = agent.step(agent.held(phase), StopRequested, attempt, StopReason.CANCELLED)
        assert made.held == new(agent, attempt, Phase.STOPPED, until)
        known = [] if phase is Phase.STOPPED else cleared(agent, attempt + 1)
        assert other_effects(made) == [*known, SetTimer(f"deadline/{agent.timer_key}", until)]
        assert agent.reports(made) == []


def test_repeated_stop_does_not_postpone_forgetting_a_recorded_task(agent: Agent) -> None:
    """A broker may redeliver the request that discards the task's outputs (TASK-032)."""
    recorded, discard = agent.held(Phase.RECORDED), (StopRequested, 2, StopReason.EXPIRED)
    again = agent.step(agent.step(recorded, *discard).held, *discard)
    assert again.held.deadline == recorded.deadline


def test_discard_does_not_postpone_forgetting_an_unacknowledged_task(agent: Agent) -> None:
    """A task is forgotten at its deadline even if its acknowledgement was lost (TASK-032)."""
    ended = agent.held(Phase.ENDED)
    assert agent.step(ended, StopRequested, 2, StopReason.EXPIRED).held.deadline == ended.deadline


def test_tombstone_of_an_ended_task_outlasts_its_deadline(agent: Agent) -> None:
    """The tombstone blocks a start that was repeated just before the deadline (TASK-032)."""
    ended = replace(agent.held(Phase.ENDED), deadline=AT)
    assert agent.step(ended, StopRequested, 2, StopReason.EXPIRED).held.deadline == AT + 10


def test_repeated_stop_is_logged_once_per_attempt(agent: Agent) -> None:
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


def test_recorded_notice_stops_an_unfinished_attempt(agent: Agent) -> None:
    """The manager has already recorded an outcome and expects no more reports."""
    for phase in agent.phases:
        if phase in (Phase.ENDED, Phase.RECORDED, Phase.STOPPED):
            continue
        made = agent.step(agent.held(phase), *RECORDED)
        assert made.held is not None
        assert made.held.phase is Phase.STOPPED


def test_tombstone_lasts_at_least_until_the_deadline(agent: Agent) -> None:
    """A start request may still be in flight until the deadline."""
    made = agent.step(agent.held(Phase.RUNNING, deadline=1e9), *STOP)
    assert made.held is not None
    assert made.held.deadline == 1e9


def test_deadline_removes_the_attempt_and_reports_time_limit_if_unfinished(agent: Agent) -> None:
    """TASK-033."""
    over = {
        Phase.ENDED: "never_recorded", Phase.RECORDED: "deadline", Phase.STOPPED: "deadline",
    }  # fmt: skip
    for phase in agent.phases:
        made = agent.step(agent.held(phase), DeadlinePassed)
        assert made.held is None
        assert other_effects(made) == ([] if phase is Phase.STOPPED else cleared(agent, 3))
        assert reasons(made) == [over.get(phase, "time_limit")]
        told = [report["reason"] for report in agent.reports(made)]
        assert told == ([] if phase in over else ["time_limit"])


EVENTS: list[Any] = [
    NEWER, START, STOP, RECORDED, (ResendRequested,), (TaskScheduled,),
    (GuestStarted, 2), (GuestProgressed, 2, {}), (GuestEnded, 2, DONE), (GuestEnded, 2, BROKEN),
    (OutputsSent, 2), (OutputsSent, 2, BROKEN), (OutputsDelayed, 2), (RetryDue,),
    (DeadlinePassed,), (GuestStarted, 1),
]  # fmt: skip


def test_event_missing_from_the_transition_table_is_ignored(agent: Agent) -> None:
    """TASK-030."""
    events = [(each, classify_event(agent.event(*each), 2)) for each in EVENTS]
    assert {trigger for _, trigger in events} == set(Trigger)
    for phase in agent.phases:
        for event, trigger in events:
            if (phase, trigger) not in agent.life.table:
                made = agent.step(agent.held(phase), *event)
                assert made.held == agent.held(phase)
                assert len(made.effects) == len(reasons(made)) == 1


@pytest.mark.parametrize(("group", "routine"), [(None, "info"), ("g", "debug")])
def test_only_the_failures_of_a_log_group_are_logged(
    agent: Agent, group: str | None, routine: str
) -> None:
    """SUM-026."""
    spec = PLAIN.model_copy(update={"log_group": group})
    running, recorded = (replace(agent.held(p), spec=spec) for p in (Phase.RUNNING, Phase.RECORDED))
    steps = [
        agent.step(None, StartRequested, 2, 60.0, spec),
        agent.step(running, GuestEnded, 2, DONE),
        agent.step(recorded, *STOP),
        agent.step(running, *STOP),
        agent.step(running, GuestEnded, 2, BROKEN),
    ]
    levels = [note.level for step in steps for note in step.effects if isinstance(note, Note)]
    assert levels == [routine, routine, routine, "info", "warning"]
