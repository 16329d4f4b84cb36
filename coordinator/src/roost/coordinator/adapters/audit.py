"""The coordinator's audit records: its requests, and the outcomes of rounds and experiments."""

from collections.abc import Iterator
from dataclasses import replace
from typing import Any, Final

from roost.chassis.audit import (
    REJECTED,
    AuditEntry,
    AuditOutcome,
    AuditRecord,
    find_rejection,
    has_note,
    request_entry,
    root_id,
)
from roost.chassis.core import Decision, StateView, TimerFired
from roost.chassis.received_message import ReceivedMessage
from roost.coordinator.core.events import (
    ExperimentRequested,
    ExperimentResumeRequested,
    ExperimentStopRequested,
    ModelAdoptionRequested,
    RequestRejected,
    RollbackRequested,
    RoundRequested,
    RoundRequestInvalid,
)
from roost.coordinator.core.experiment.state import Experiment
from roost.coordinator.core.model import early_requests
from roost.coordinator.core.round.state import Round
from roost.protocol.round import topics
from roost.wire.refusal import sanitize_text

_ACTIONS: Final = {
    topics.ROUND_START: "start round",
    topics.ROUND_EVALUATE: "evaluate model",
    topics.EXPERIMENT_START: "start experiment",
    topics.EXPERIMENT_STOP: "stop experiment",
    topics.EXPERIMENT_RESUME: "resume experiment",
    topics.MODEL_ROLLBACK: "roll back model",
    topics.MODEL_ADOPT: "adopt model",
}
_REPEATS: Final = ("round.start_repeated", "experiment.repeated", "rollback.unneeded")


def audit(
    event: Any, received: ReceivedMessage | None, decision: Decision, before: StateView
) -> list[AuditRecord]:
    """Return the audit records of one decision."""
    records: list[AuditRecord] = []
    if received is not None and (subject := _subject(event)) is not None:
        entries = _request_entries(received, subject, decision)
        if has_note(decision, early_requests.DEFERRED):
            entries = (replace(entry, key=early_requests.timer_key(event)) for entry in entries)
        records += entries
    is_deferred = isinstance(event, TimerFired) and event.key.startswith(f"{early_requests.TIMER}/")
    if is_deferred and (reason := find_rejection(decision, "order.refused")) is not None:
        records.append(AuditOutcome(event.key, REJECTED, sanitize_text(reason)))
    for (kind, id_), state in decision.puts.items():
        if isinstance(state, Round | Experiment) and state.status.final:
            earlier = before.get(kind, id_)
            if earlier is None or _run_of(earlier) != _run_of(state):
                records.append(AuditOutcome(f"{kind} {id_}", state.status.value, _detail(state)))
    return records


def _run_of(state: Round | Experiment) -> tuple[str, float]:
    """Return the status and start time, which tell a new outcome from one already recorded."""
    return state.status, (state if isinstance(state, Round) else state.timing).started_at


def _subject(event: Any) -> tuple[str | None, str] | None:
    """Return the kind of item that a request starts, if any, and its id; None for other events."""
    match event:
        case RoundRequested():
            return "round", event.start.round_id
        case RoundRequestInvalid():
            return "round", event.round_id
        case ExperimentRequested():
            return "experiment", event.request.experiment_id
        case ExperimentStopRequested() | ExperimentResumeRequested():
            return None, event.experiment_id
        case RollbackRequested() | ModelAdoptionRequested():
            return None, f"{event.request.name}_v{event.request.version}"
        case _:
            return (None, "") if isinstance(event, RequestRejected) else None


def _request_entries(
    received: ReceivedMessage, subject: tuple[str | None, str], decision: Decision
) -> Iterator[AuditEntry]:
    actions = (name for topic, name in _ACTIONS.items() if topic.match(received.topic) is not None)
    if (action := next(actions, None)) is None or has_note(decision, *_REPEATS):
        return
    kind, id_ = subject
    # The manager records the message that starts a round.
    entry = request_entry(received, action, id_, with_payload=kind != "round")
    if kind is not None:
        entry = replace(entry, batch=root_id(id_), key=f"{kind} {id_}")
    reason = find_rejection(decision, "order.refused")
    yield entry if reason is None else entry.rejected(reason)


def _detail(state: Round | Experiment) -> str:
    """Return the version that a round produced and its code, or why it or an experiment ended."""
    if isinstance(state, Experiment):
        return sanitize_text(state.message or "")
    result = state.outcome.reason or state.outcome.model_topic
    if state.publication and state.publication.code:
        result = f"{result} (code {state.publication.code.describe()})"
    return sanitize_text(": ".join(filter(None, (result, state.outcome.message))))
