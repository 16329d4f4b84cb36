"""Users' requests to delete, retain and promote versions, and to protect models (MODEL-070 ff.)."""

from typing import Final

from roost.chassis.core import TimerFired
from roost.chassis.effects import ClearTimer, SetTimer, note
from roost.chassis.pending_changes import TypedChanges
from roost.model_server.core import (
    broker_reconciliation,
    chunk_retention,
    kinds,
    production,
    protection,
    retention,
)
from roost.model_server.core.events import OperatorRequestReceived
from roost.model_server.core.model_index import PROTECTION_ACTIONS, answered_requests, versions_of
from roost.model_server.core.publish_validation import Problem
from roost.model_server.core.states import (
    AnsweredRequest,
    AnsweredRequests,
    DeletedModel,
    RetentionHold,
    Version,
)
from roost.protocol.round.messages import ModelAction, ModelRequest, ModelRequestOutcome
from roost.protocol.round.refusals import BAD_MODEL_REQUEST, MODEL_IN_USE, UNKNOWN_VERSION
from roost.protocol.round.topics import quantized_topic
from roost.wire.refusal import RejectedError
from roost.wire.requester import require_administrator

MAX_REMEMBERED: Final = 200
"""The number of request ids, and of deleted models, that are remembered."""
HOLD_TIMER: Final = "hold/"


def on_request(changes: TypedChanges, event: OperatorRequestReceived) -> None:
    """Carry out a request once, and report its outcome in the model index."""
    request, answered = event.request, answered_requests(changes)
    others = [entry for entry in answered if entry.outcome.request_id != request.request_id]
    earlier = next((entry for entry in answered if entry not in others), None)
    if earlier is not None and earlier.request != request:
        detail = (
            f"request_id '{request.request_id}' was already used for a different request; use a "
            "new request_id"
        )
        broker_reconciliation.refuse(
            changes, (BAD_MODEL_REQUEST, detail), publish_id=request.request_id
        )
        return
    before = dict(changes.all(kinds.CLEARING))
    answer = earlier or AnsweredRequest(request, _perform(changes, event))
    changes.put(kinds.ANSWERED, "", AnsweredRequests((*others, answer)[-MAX_REMEMBERED:]))
    broker_reconciliation.publish_index(changes)
    removed = [version for id_, version in changes.all(kinds.CLEARING).items() if id_ not in before]
    broker_reconciliation.clear(changes, removed)
    broker_reconciliation.update_chunks(changes)


def _perform(changes: TypedChanges, event: OperatorRequestReceived) -> ModelRequestOutcome:
    request, at = event.request, event.at
    stored = versions_of(request.name, changes)
    if request.versions is not None:
        chosen = [version for version in stored if version.version in request.versions]
    else:
        chosen = stored if request.action is ModelAction.DELETE else stored[-1:]
    problem = _forbidden(event) or _missing(request, chosen)
    if problem is None and request.action is ModelAction.DELETE:
        problem = _delete(changes, request, chosen, stored[-1])
    elif problem is None and request.action is ModelAction.PROMOTE:
        if (problem := production.promote(changes, event, chosen)) is None:
            broker_reconciliation.publish_alias(changes, chosen[0])
    elif problem is None and request.action in PROTECTION_ACTIONS:
        protection.set_protection(changes, stored, is_enabled=request.action is ModelAction.PROTECT)
    elif problem is None:
        problem = _retain(changes, chosen, at, request.seconds)
    outcome = ModelRequestOutcome(
        request_id=request.request_id, action=request.action, name=request.name
    )
    if problem is not None:
        refusal, detail = problem
        reason = f"{refusal.name}: {detail}. {refusal.cure}"
        changes.emit(note("request.refused", "warning", refusal.name, why=reason))
        return outcome.model_copy(update={"code": refusal.code, "reason": reason})
    count, size = len(chosen), sum(version.size for version in chosen)
    changes.emit(
        note("request.performed", action=request.action.value, name=request.name, versions=count)
    )
    return outcome.model_copy(update={"versions": count, "size": size})


def _forbidden(event: OperatorRequestReceived) -> Problem | None:
    request = event.request
    if request.action in {ModelAction.DELETE, *PROTECTION_ACTIONS}:
        try:
            require_administrator(event.requester, f"{request.action} model {request.name}")
        except RejectedError as error:
            return error.refusal, error.detail
    return None


def _missing(request: ModelRequest, chosen: list[Version]) -> Problem | None:
    unknown = sorted(set(request.versions or ()) - {version.version for version in chosen})
    if unknown:
        return UNKNOWN_VERSION, f"{request.name} has no version {unknown[0]}"
    return None if chosen else (UNKNOWN_VERSION, f"there is no model {request.name}")


def _delete(
    changes: TypedChanges, request: ModelRequest, chosen: list[Version], latest: Version
) -> Problem | None:
    """Remove versions from the index, all or none."""
    if request.versions is not None:
        for number, role in ((0, "first"), (latest.version, "latest")):
            if number in request.versions:
                return BAD_MODEL_REQUEST, (
                    f"version {number} is the {role} version of {request.name} and can only be "
                    "deleted together with the whole model, by specifying no versions"
                )
        for version in chosen:
            if production.is_current_or_previous(version, changes):
                return BAD_MODEL_REQUEST, (
                    f"version {version.version} is the current or previous production version of "
                    f"{request.name}; promote other versions first, or delete the whole model"
                )
    if problem := _in_use(chosen, changes):
        return problem
    for version in chosen:
        changes.put(kinds.VERSION, version.id, None)
        changes.put(kinds.CLEARING, version.id, version)
        _set_hold(changes, version, None)
    if request.versions is None:
        changes.put(kinds.PRODUCTION, request.name, None)
        changes.put(kinds.PROTECTION, request.name, None)
        _remember_deleted(changes, chosen[0], latest.version)
    return None


def _in_use(versions: list[Version], view: TypedChanges) -> Problem | None:
    for version in versions:
        user = retention.user_of(version, view)
        if user is not None:
            return MODEL_IN_USE, f"cannot delete {version.topic}: it is in use by {user}"
        if not version.released:
            return MODEL_IN_USE, f"cannot delete {version.topic}: it is still being published"
    return None


def _remember_deleted(changes: TypedChanges, first: Version, latest: int) -> None:
    """Record a deleted model, so that a broker that still lists it is not taken for another's."""
    key = DeletedModel.key(first)
    earlier: DeletedModel = changes.get(kinds.DELETED, key) or DeletedModel(0)
    changes.put(kinds.DELETED, key, DeletedModel(max(latest, earlier.latest)))
    for old in [other for other in changes.all(kinds.DELETED) if other != key][
        : 1 - MAX_REMEMBERED
    ]:
        changes.put(kinds.DELETED, old, None)


def _retain(
    changes: TypedChanges, versions: list[Version], at: float, seconds: float
) -> Problem | None:
    for version in versions:
        if version.size > chunk_retention.MAX_RETAINED_BYTES:
            return BAD_MODEL_REQUEST, (
                f"cannot retain {version.topic} in the broker: it has {version.size} bytes, and "
                f"the limit is {chunk_retention.MAX_RETAINED_BYTES}; use `roost model pull`"
            )
    for version in versions:
        _set_hold(changes, version, at + seconds if seconds else None)
    return None


def _set_hold(changes: TypedChanges, version: Version, until: float | None) -> None:
    """Retain a version and its quantized copy until the given time. None ends their retention."""
    for topic in (version.topic, quantized_topic(version.topic)):
        if until is not None:
            changes.put(kinds.HOLD, topic, RetentionHold(until))
            changes.emit(SetTimer(HOLD_TIMER + topic, until))
        elif changes.get(kinds.HOLD, topic) is not None:
            changes.put(kinds.HOLD, topic, None)
            changes.emit(ClearTimer(HOLD_TIMER + topic))


def on_hold_expired(changes: TypedChanges, event: TimerFired) -> None:
    """End the temporary retention of a version's chunks."""
    changes.put(kinds.HOLD, event.key.removeprefix(HOLD_TIMER), None)
    broker_reconciliation.update_chunks(changes)
