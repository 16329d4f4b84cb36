"""Round start requests: each is accepted once, or rejected with a published reason."""

from dataclasses import replace

from roost.chassis.effects import Publish, note
from roost.coordinator.core import kinds
from roost.coordinator.core.aggregation.strategy_loader import load, strategy_class, strategy_config
from roost.coordinator.core.dispatch import round_dispatch
from roost.coordinator.core.events import RoundRequested, RoundRequestInvalid
from roost.coordinator.core.experiment import fedbuff
from roost.coordinator.core.model.request_checks import find_model_error
from roost.coordinator.core.round import admission, device_speeds, privacy_accounting, state_machine
from roost.coordinator.core.round.base_notices import advise_model_uri
from roost.coordinator.core.round.context import RoundContext
from roost.coordinator.core.round.feature_state import RoundDiagnostics, RoundOrigin
from roost.coordinator.core.round.log_events import build_start_event
from roost.coordinator.core.round.reports import describe_result, outcome_message
from roost.coordinator.core.round.state import Policy, Round, RoundStartPayload
from roost.coordinator.core.round.update_validation import count_refusal as count_round_refusal
from roost.coordinator.core.state_changes import StateChanges
from roost.coordinator.core.status import count_refusal, publish_running_rounds
from roost.protocol.round.messages import EvaluationStart, RoundStart, RoundStatus
from roost.protocol.round.planning.dp_spelling import reject_misplaced_dp_settings
from roost.protocol.round.planning.request_validation import dp_settings_of, find_policy_error
from roost.protocol.round.refusals import BAD_POLICY, ROUND_REUSED
from roost.protocol.round.topics import ROUND_EVALUATE, ROUND_START, unquantized_topic
from roost.wire.ids import DERIVED_SEPARATOR
from roost.wire.json import read_object
from roost.wire.refusal import MALFORMED, RejectedError
from roost.wire.requester import COPY_PROPERTY
from roost.wire.spelling import check_fields, flat_fields, list_unknown_fields

_COPY_EXPIRY_S = 60.0


def on_round_requested(changes: StateChanges, event: RoundRequested) -> None:
    """Start a round, unless its id is already in use."""
    start, at = event.start, event.at
    if _handle_duplicate(changes, start.round_id, event.sha256, at, is_new=not event.is_redelivery):
        return
    policy = replace(Policy.of(start), dp_sgd=dp_settings_of(start), is_fit=event.is_fit)
    status, base = RoundStatus.PREPARING, unquantized_topic(start.model_uri)
    topic = (ROUND_EVALUATE if isinstance(start, EvaluationStart) else ROUND_START).template
    ignored, misspelling = _check_spelling(changes, topic, event.payload.encode())
    if ignored:
        changes.emit(
            note("request.fields_ignored", "warning", round_id=start.round_id, fields=ignored)
        )
    frees_id = _frees_id(changes, topic, start.round_id)
    round_ = replace(
        Round(start.round_id, event.sha256, base, policy, status, at),
        origin=RoundOrigin(event.requester, ignored, frees_id, short_copy=base != start.model_uri),
        diagnostics=RoundDiagnostics(start.notices),
    )
    if event.requester is not None and not (event.requester.is_shared or event.is_fit):
        changes.emit(_copy_for_observers(event, topic, event.requester.name))
    context = RoundContext(changes, round_, at)
    stragglers = fedbuff.adopt_stragglers(context, start.participants)
    context.invite(start.participants, stragglers)
    problem = find_policy_error(start, start.round_id, strategy_class, len(stragglers))
    problem = problem or find_model_error(changes, start)
    problem = problem or admission.find_default_error(changes, topic, start)
    if misspelling is not None:
        transitions = state_machine.reject(context, MALFORMED, misspelling)
    elif problem is not None:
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
        changes.put(kinds.START_PAYLOAD, start.round_id, RoundStartPayload(event.payload))
        changes.emit(build_start_event(context.round))
        transitions = state_machine.begin(context)
    round_dispatch.commit_round(context, transitions)
    publish_running_rounds(changes)


def _check_spelling(
    changes: StateChanges, topic: str, payload: bytes
) -> tuple[tuple[str, ...], str | None]:
    """Return a start request's ignored fields, and an error message if a field is misspelled.

    Raises:
        RejectedError: If the payload is not a JSON object.
    """
    fields, bound = read_object(payload), admission.round_bindings(changes).fields
    known = (EvaluationStart if topic == ROUND_EVALUATE.template else RoundStart).known_fields()
    # Stored: 0.3.0, for a request that was queued when the site was upgraded.
    if bound is None:  # That release's manager has launched it already, and may read any field.
        return list_unknown_fields(fields, known), None
    known = {**flat_fields(bound.get(topic, ())), **known}
    try:
        reject_misplaced_dp_settings(fields, known)
        return check_fields(fields, known), None
    except RejectedError as error:
        return (), error.detail


def _frees_id(changes: StateChanges, topic: str, round_id: str) -> bool:
    """Return whether a rejection leaves a round's id unused. An experiment's ids stay used."""
    is_held = topic in admission.round_bindings(changes).confirmed_topics
    return is_held and DERIVED_SEPARATOR not in round_id


def _copy_for_observers(event: RoundRequested, topic: str, user: str) -> Publish:
    """Repeat a user's start request on the ordinary topic, marked so that services ignore it."""
    return Publish(
        topic,
        event.payload.encode(),
        expiry_s=_COPY_EXPIRY_S,
        properties=((COPY_PROPERTY, user),),
        durable=False,
    )


def on_invalid_request(changes: StateChanges, event: RoundRequestInvalid) -> None:
    """Fail a round whose start request is invalid apart from its id."""
    if _handle_duplicate(changes, event.round_id, event.sha256, event.at):
        return
    try:
        detail = _check_spelling(changes, event.topic, event.payload)[1] or event.detail
        detail += advise_model_uri(changes.get(kinds.MODEL_INDEX, ""), event.payload)
        frees_id = _frees_id(changes, event.topic, event.round_id)
    except RejectedError:  # No manager launches invalid JSON.
        detail, frees_id = event.detail, True
    status = RoundStatus.PREPARING
    origin = RoundOrigin(frees_id=frees_id)
    round_ = Round(event.round_id, event.sha256, "", Policy(), status, event.at, origin=origin)
    context = RoundContext(changes, round_, event.at)
    context.invite(())
    round_dispatch.commit_round(context, state_machine.reject(context, event.refusal, detail))
    publish_running_rounds(changes)


def _handle_duplicate(
    changes: StateChanges, round_id: str, sha256: str, at: float, *, is_new: bool = False
) -> bool:
    """Return whether a start request reuses a round id, and respond to the duplicate if so.

    The first request wins, unless it was rejected before any task was launched. The same bytes
    then run again if `is_new` is set, since the cause of the rejection may have been fixed.
    """
    round_ = changes.get(kinds.ROUND, round_id)
    past = changes.get(kinds.USED_ROUND_ID, round_id)
    if round_ is not None and round_.is_id_free and (is_new or round_.start_sha256 != sha256):
        round_dispatch.forget_round(changes, round_id)
        return False
    if round_ is not None:
        first_sha256, result = round_.start_sha256, describe_result(round_)
    elif past is not None:
        first_sha256, result = past.start_sha256, past.outcome
    else:
        return False
    if first_sha256 != sha256 or round_ is None or round_.status.final:
        admission.decide(changes, sha256, accepted=False)
    if first_sha256 != sha256:
        _reject_reused_id(changes, round_id, result, at)
        return True
    changes.emit(note("round.start_repeated", round_id=round_id, became=result))
    outcome = changes.get(kinds.OUTCOME, round_id)
    if outcome is not None:
        # Republish the outcome for the client that repeated the request.
        changes.emit(outcome_message(round_id, outcome, changes.retention.expiry_s))
    return True


def _reject_reused_id(changes: StateChanges, round_id: str, result: str, at: float) -> None:
    detail = f"round '{round_id}' already exists with a different request: {result}"
    count_refusal(changes, at, ROUND_REUSED, detail)
    round_ = changes.get(kinds.ROUND, round_id)
    if round_ is not None:
        context = RoundContext(changes, round_, at)
        count_round_refusal(context, ROUND_REUSED, f"{ROUND_REUSED.name}: {detail}")
        round_dispatch.commit_round(context)
