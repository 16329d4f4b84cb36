"""Round start requests: each is accepted once, or rejected with a published reason."""

from dataclasses import replace

from roost.chassis.effects import Publish, note
from roost.coordinator.core.dispatch import round_dispatch
from roost.coordinator.core.events import RoundRequested, RoundRequestInvalid
from roost.coordinator.core.experiment import fedbuff
from roost.coordinator.core.round import device_speeds, privacy_accounting, state_machine
from roost.coordinator.core.round.context import RoundContext
from roost.coordinator.core.round.reports import describe_result, outcome_message
from roost.coordinator.core.round.update_validation import count_refusal as count_round_refusal
from roost.coordinator.core.state_changes import StateChanges
from roost.coordinator.core.states import (
    Policy,
    PublishedRoundOutcome,
    Round,
    RoundStartPayload,
    UsedRoundIdRecord,
)
from roost.coordinator.core.status import count_refusal, publish_running_rounds
from roost.coordinator.core.strategy_loader import load, strategy_class, strategy_config
from roost.protocol.round.messages import EvaluationStart, RoundStatus
from roost.protocol.round.refusals import BAD_POLICY, ROUND_REUSED
from roost.protocol.round.request_validation import dp_settings_of, find_policy_error
from roost.protocol.round.topics import ROUND_EVALUATE, ROUND_START, unquantized_topic
from roost.wire.requester import COPY_PROPERTY

_COPY_EXPIRY_S = 60.0


def on_round_requested(changes: StateChanges, event: RoundRequested) -> None:
    """Start a round, unless its id is already in use."""
    start, at = event.start, event.at
    if _handle_duplicate(changes, start.round_id, event.sha256, at):
        return
    policy = replace(Policy.of(start), dp_sgd=dp_settings_of(start))
    status, base = RoundStatus.PREPARING, unquantized_topic(start.model_uri)
    is_quantized = base != start.model_uri
    round_ = Round(start.round_id, event.sha256, base, policy, status, at, short_copy=is_quantized)
    round_ = replace(round_, requester=event.requester)
    if event.requester is not None and not event.requester.is_shared:
        changes.emit(_copy_for_observers(event, event.requester.name))
    context = RoundContext(changes, round_, at)
    stragglers = fedbuff.adopt_stragglers(context, start.participants)
    context.invite(start.participants, stragglers)
    problem = find_policy_error(start, start.round_id, strategy_class, len(stragglers))
    if problem is not None:
        transitions = state_machine.reject(context, BAD_POLICY, problem)
    else:
        strategy_needs = load(start.strategy, start.strategy_settings).fewest_updates
        context.update_round(
            policy=replace(
                policy,
                averaging=strategy_config(start, event.secret),
                strategy_needs=strategy_needs,
            )
        )
        if (
            isinstance(start, EvaluationStart)
            and start.restart_accounting
            and policy.is_row_count_only
        ):
            privacy_accounting.reset_spend(changes, base)
        device_speeds.record_assigned_steps(context, start)
        changes.put("start", start.round_id, RoundStartPayload(event.payload))
        changes.emit(note("round.started", round_id=start.round_id, base=base))
        transitions = state_machine.begin(context)
    round_dispatch.commit_round(context, transitions)
    publish_running_rounds(changes)


def _copy_for_observers(event: RoundRequested, user: str) -> Publish:
    """Repeat a user's start request on the ordinary topic, marked so that services ignore it."""
    topic = ROUND_EVALUATE if isinstance(event.start, EvaluationStart) else ROUND_START
    return Publish(
        topic.template,
        event.payload.encode(),
        expiry_s=_COPY_EXPIRY_S,
        properties=((COPY_PROPERTY, user),),
        durable=False,
    )


def on_invalid_request(changes: StateChanges, event: RoundRequestInvalid) -> None:
    """Fail a round whose start request is invalid apart from its id."""
    if _handle_duplicate(changes, event.round_id, event.sha256, event.at):
        return
    status = RoundStatus.PREPARING
    round_ = Round(event.round_id, event.sha256, "", Policy(), status, event.at)
    context = RoundContext(changes, round_, event.at)
    context.invite(())
    round_dispatch.commit_round(context, state_machine.reject(context, event.refusal, event.detail))
    publish_running_rounds(changes)


def _handle_duplicate(changes: StateChanges, round_id: str, sha256: str, at: float) -> bool:
    """Return whether a start request reuses a round id, and respond to the duplicate if so.

    The first request wins.
    """
    round_: Round | None = changes.get("round", round_id)
    past: UsedRoundIdRecord | None = changes.get("past", round_id)
    if round_ is not None:
        first_sha256, result = round_.start_sha256, describe_result(round_)
    elif past is not None:
        first_sha256, result = past.start_sha256, past.outcome
    else:
        return False
    if first_sha256 != sha256:
        _reject_reused_id(changes, round_id, result, at)
        return True
    changes.emit(note("round.start_repeated", round_id=round_id, became=result))
    outcome: PublishedRoundOutcome | None = changes.get("outcome", round_id)
    if outcome is not None:
        # Republish the outcome for the client that repeated the request.
        changes.emit(outcome_message(round_id, outcome, changes.retention.expiry_s))
    return True


def _reject_reused_id(changes: StateChanges, round_id: str, result: str, at: float) -> None:
    detail = f"round '{round_id}' already exists with a different request: {result}"
    count_refusal(changes, at, ROUND_REUSED, detail)
    round_: Round | None = changes.get("round", round_id)
    if round_ is not None:
        context = RoundContext(changes, round_, at)
        count_round_refusal(context, ROUND_REUSED, f"{ROUND_REUSED.name}: {detail}")
        round_dispatch.commit_round(context)
