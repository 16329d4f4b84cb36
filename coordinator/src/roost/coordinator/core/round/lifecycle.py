"""The round's transition table, and the guard that decides when to leave each status."""

import math
from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace
from enum import StrEnum
from typing import Final, TypeAlias

from roost.coordinator.core.model import deletion, ownership, versioning
from roost.coordinator.core.round import secure_aggregation_limits
from roost.coordinator.core.round.context import RoundContext
from roost.coordinator.core.round.fit.state import FIT
from roost.coordinator.core.round.objective import experiment_of
from roost.coordinator.core.round.reports import (
    absence_reasons,
    base_evaluation,
    failure_reasons,
    fewest_to_unmask,
    participants_with_masked_updates,
)
from roost.coordinator.core.round.secure_aggregation import SecureSum
from roost.coordinator.core.round.timeout_advice import choose_advice, is_near_timeout
from roost.coordinator.core.round.unfit_participants import find_unfit_devices
from roost.protocol.round.messages import ModelVersion, RoundStatus
from roost.protocol.round.planning.evaluation_rounds import is_local_baseline
from roost.protocol.round.refusals import (
    FIT_FAILED,
    MODEL_TOO_LARGE,
    NO_SUM,
    NOT_FINITE,
    NOT_LAUNCHED,
    NOT_MEASURED,
    NOT_PRIVATE,
    ROUND_REUSED,
    TIMED_OUT,
    UNKNOWN_LINEAGE,
    UNKNOWN_MODEL,
    UNKNOWN_PARTICIPANT,
    UNREACHABLE_QUORUM,
    WRONG_SHAPE,
)
from roost.protocol.round.topics import model_name
from roost.wire.name_lists import abbreviate_names
from roost.wire.refusal import Refusal

PRESENCE_WAIT_S: Final = 2.0
INDEX_WAIT_S: Final = 10.0
GRACE_S: Final = 2.0
REJECTION_GRACE_S: Final = 3.0
_MAX_NAMES_SHOWN: Final = 20
_NEXT_FIT: Final = "After a fix, the next scheduled run starts a new fit."
_MAX_PROBLEMS_SHOWN: Final = 3


class TransitionTrigger(StrEnum):
    """The cause of a round's transition to its next status."""

    READY = "model listed, participants seen"
    IMPOSSIBLE = "policy, model or participant rejected"
    NOT_LAUNCHED = "the manager rejected the request"
    QUORUM = "k updates"
    SETTLED = "no participant pending, enough updates"
    UNREACHABLE = "k cannot be reached"
    NO_SUM = "secure aggregation failed"
    NO_FIT = "a fit of boosted trees failed"
    TIME_UP = "timeout, too few updates"
    CUT_OFF = "timeout, enough updates"
    AVERAGED = "aggregate on disk"
    MEASURED = "evaluation finished"
    NOT_MEASURED = "no evaluation samples"
    NO_AVERAGE = "aggregation failed"
    DELETED = "base model deleted"
    CANCELLED = "its experiment was stopped now"
    LISTED = "index lists version and digest, or the evaluation"


_S: TypeAlias = RoundStatus
TRANSITIONS: Final[Mapping[RoundStatus, Mapping[TransitionTrigger, RoundStatus]]] = {
    _S.PREPARING: {
        TransitionTrigger.READY: _S.OPEN,
        TransitionTrigger.IMPOSSIBLE: _S.FAILED,
        TransitionTrigger.NOT_LAUNCHED: _S.FAILED,
        TransitionTrigger.TIME_UP: _S.FAILED,
        TransitionTrigger.CANCELLED: _S.FAILED,
    },
    _S.OPEN: {
        TransitionTrigger.QUORUM: _S.AGGREGATING,
        TransitionTrigger.SETTLED: _S.AGGREGATING,
        TransitionTrigger.CUT_OFF: _S.AGGREGATING,
        TransitionTrigger.UNREACHABLE: _S.FAILED,
        TransitionTrigger.NO_SUM: _S.FAILED,
        TransitionTrigger.NO_FIT: _S.FAILED,
        TransitionTrigger.NOT_LAUNCHED: _S.FAILED,
        TransitionTrigger.TIME_UP: _S.FAILED,
        TransitionTrigger.CANCELLED: _S.FAILED,
        TransitionTrigger.DELETED: _S.FAILED,
    },
    _S.AGGREGATING: {
        TransitionTrigger.AVERAGED: _S.PUBLISHING,
        TransitionTrigger.MEASURED: _S.PUBLISHING,
        TransitionTrigger.NO_AVERAGE: _S.FAILED,
        TransitionTrigger.NOT_MEASURED: _S.FAILED,
        TransitionTrigger.CANCELLED: _S.FAILED,
        TransitionTrigger.DELETED: _S.FAILED,
    },
    _S.PUBLISHING: {TransitionTrigger.LISTED: _S.COMPLETED, TransitionTrigger.DELETED: _S.FAILED},
    _S.COMPLETED: {},
    _S.FAILED: {},
}


@dataclass(frozen=True, slots=True)
class Transition:
    """A status change: its trigger and, for a failure, the reason and message.

    `advice` replaces the refusal's general fix, unless it is None.
    """

    trigger: TransitionTrigger
    refusal: Refusal | None = None
    message: str | None = None
    advice: str | None = None


def _not_launched(context: RoundContext) -> Transition | None:
    """Return a failure if the manager rejected the start request and launched none of its tasks.

    A rejection listed before the round started may stem from an earlier attempt with other
    bindings. If the request is launched after all, it leaves the list within a second.
    """
    refused, began = context.start_request_rejection, context.round.started_at
    if refused is None or (refused.at < began and context.at < began + REJECTION_GRACE_S):
        return None
    if any(
        context.task(proplet_id) and not context.has_task_from_other_request(proplet_id)
        for proplet_id in context.invited
    ):
        return None
    return Transition(TransitionTrigger.NOT_LAUNCHED, NOT_LAUNCHED, refused.reason)


def _guard_preparing(context: RoundContext) -> Transition | None:
    not_launched = _not_launched(context)
    if not_launched is not None:
        return not_launched
    all_seen, connection = context.has_presence_from_all(), context.connection
    is_listed = (
        context.index is not None and context.index.find(context.round.model_uri) is not None
    )
    refused = _check_can_open(context, all_seen=all_seen, is_listed=is_listed)
    if refused is not None:
        return refused
    if connection is not None and is_listed and all_seen:
        impossible = _check_devices_remain(context) or _check_model_fits(context)
        return impossible or Transition(TransitionTrigger.READY)
    if context.at < context.round.deadline:
        return None
    if connection is None:
        return _timeout_transition(context, ["not connected to the broker"])
    awaited = [] if all_seen else [f"not seen yet: {_format_names(_unseen(context))}"]
    return _timeout_transition(
        context, awaited if is_listed else [*awaited, _not_listed_message(context)]
    )


def _check_can_open(context: RoundContext, *, all_seen: bool, is_listed: bool) -> Transition | None:
    """Return a failure if the round can never open, however long it waits."""
    round_, connection, at = context.round, context.connection, context.at
    if is_listed and not context.owns_model:
        return Transition(
            TransitionTrigger.IMPOSSIBLE, UNKNOWN_LINEAGE, _not_owned_message(context)
        )
    made_before = _existing_version(context)
    if is_listed and made_before is not None:
        message = f"round '{round_.round_id}' already produced {made_before.topic}"
        return Transition(TransitionTrigger.IMPOSSIBLE, ROUND_REUSED, message)
    if connection is not None and not connection.settled:
        connection = None  # Retained messages may still be in transit.
    if (
        not all_seen
        and connection is not None
        and at >= connection.last_new_proplet_at + PRESENCE_WAIT_S
    ):
        known = _format_names(context.proplets)
        message = f"unknown proplets: {_format_names(_unseen(context))}; known proplets: {known}"
        return Transition(TransitionTrigger.IMPOSSIBLE, UNKNOWN_PARTICIPANT, message)
    waited_enough = (
        connection is not None
        and at >= max(connection.connected_at, round_.started_at) + INDEX_WAIT_S
    )
    time_up = at >= round_.deadline and context.index is not None
    if not is_listed and (waited_enough or time_up):
        return Transition(TransitionTrigger.IMPOSSIBLE, UNKNOWN_MODEL, _not_listed_message(context))
    return None


def _check_devices_remain(context: RoundContext) -> Transition | None:
    """Return a failure if so many participants were removed that the round cannot complete."""
    round_, removed = context.round, context.removed_participants
    able = round_.tally.invited + len(round_.policy.reserve) - len(removed)
    if not removed or able >= round_.policy.sufficient_update_count:
        return None
    message = f"removed proplets: {_format_names(removed)}"
    refusal = replace(UNKNOWN_PARTICIPANT, cure="Enroll them again, or start with other devices.")
    return Transition(TransitionTrigger.IMPOSSIBLE, refusal, message)


def _check_model_fits(context: RoundContext) -> Transition | None:
    """Return a failure if the model fits on too few devices for the round to complete."""
    round_, unfit = context.round, find_unfit_devices(context)
    able = round_.tally.invited + len(round_.policy.reserve) - len(unfit)
    if not unfit or able >= round_.policy.sufficient_update_count:
        return None
    message = f"{round_.model_uri} does not fit on {'. '.join(_summarize_problems(unfit))}"
    return Transition(TransitionTrigger.IMPOSSIBLE, MODEL_TOO_LARGE, message)


def _not_owned_message(context: RoundContext) -> str:
    name = model_name(context.round.model_uri)
    return ownership.not_owned_message(
        name, context.index.models.get(name) if context.index else None
    )


def _existing_version(context: RoundContext) -> ModelVersion | None:
    """Return the model version that was already published under this round's id, if any.

    Such a version rules out publishing another.
    """
    round_, index = context.round, context.index
    name = model_name(round_.model_uri)
    return versioning.find_by_publish_id(round_.round_id, name, index) if index else None


def _unseen(context: RoundContext) -> list[str]:
    return [proplet_id for proplet_id in context.invited if context.is_unknown_device(proplet_id)]


def _not_listed_message(context: RoundContext) -> str:
    model_uri = context.round.model_uri
    if context.index is None:
        return f"the model server has not listed {model_uri}; is it running?"
    lines = context.index.models.values()
    known = _format_names([line.versions[-1].topic for line in lines if line.versions])
    return f"unknown model {model_uri}; latest versions: {known}"


def _format_names(names: list[str]) -> str:
    return abbreviate_names(names, _MAX_NAMES_SHOWN) or "none"


def _summarize_problems(problems: Mapping[str, str]) -> list[str]:
    """Summarize per-participant problems in a few lines, followed by the count of those omitted.

    Participants with the same problem share a line.
    """
    by_problem: dict[str, list[str]] = {}
    for proplet_id, problem in problems.items():
        by_problem.setdefault(problem, []).append(proplet_id)
    first = list(by_problem.items())[:_MAX_PROBLEMS_SHOWN]
    omitted = len(problems) - sum(len(names) for _, names in first)
    lines = [f"{_format_names(names)}: {problem}" for problem, names in first]
    return [*lines, f"and {omitted} more"] if omitted else lines


def _has_next_run(context: RoundContext) -> bool:
    """Return whether a schedule outlasts this round's failure, so that it cannot be resumed."""
    experiment = experiment_of(context)
    if experiment is None or experiment.schedule is None or experiment.is_stopping:
        return False
    return experiment.rounds_ended + 1 < experiment.rounds


def _guard_open(context: RoundContext) -> Transition | None:
    if (fit := context.changes.get(FIT, context.round.round_id)) is not None:
        if fit.failure is not None:
            advice = _NEXT_FIT if _has_next_run(context) else None
            return Transition(TransitionTrigger.NO_FIT, FIT_FAILED, fit.failure, advice=advice)
        return Transition(TransitionTrigger.QUORUM) if fit.is_done else None
    if context.round.policy.is_summed:
        return _guard_secure_aggregation(context)
    if context.round.tally.updates >= context.round.quorum:
        return Transition(TransitionTrigger.QUORUM)
    return _not_launched(context) or _check_quorum_reachable(context) or _at_deadline(context)


def _guard_secure_aggregation(context: RoundContext) -> Transition | None:
    """Return the next transition, if any, of an open round that uses secure aggregation."""
    round_, total = context.round, context.secure_sum
    if total is not None and total.problem is not None:
        return Transition(TransitionTrigger.NO_SUM, NO_SUM, total.problem + _timeout_hint(context))
    if total is not None and total.is_complete:
        return _check_total(context, total)
    if context.at >= round_.deadline:
        absent = _summarize_problems({**failure_reasons(context), **absence_reasons(context)})
        return _timeout_transition(
            context, ["no sum received; is the sum server running?", *absent]
        )
    return _not_launched(context) or _check_quorum_reachable(context)


def _check_total(context: RoundContext, total: SecureSum) -> Transition | None:
    """Validate a round's secure aggregation total against the base model's parameter count.

    Noise adds one marker value.
    """
    round_, mark = context.round, int(context.round.policy.dp_sgd is not None)
    if not round_.is_evaluation and not context.base_tensors:
        return None  # Wait until the base model has been read.
    if mixed := secure_aggregation_limits.find_encoding_error(context, total):
        return Transition(TransitionTrigger.NO_SUM, WRONG_SHAPE, mixed)
    if overflow := secure_aggregation_limits.find_overflow_error(context):
        return Transition(TransitionTrigger.NO_SUM, NOT_FINITE, overflow)
    omitted = context.base_frozen_tensors if total.is_wide else frozenset()
    expected = sum(math.prod(shape) for name, shape in context.base_tensors if name not in omitted)
    value_count = total.parameters
    if value_count == expected + mark or (round_.is_evaluation and not mark):
        return _check_contributor_count(context)
    if value_count == expected:
        return Transition(
            TransitionTrigger.NO_SUM, NOT_PRIVATE, "the sum lacks the requested DP noise"
        )
    message = f"the sum has {value_count - mark} parameters, but the base model has {expected}"
    return Transition(TransitionTrigger.NO_SUM, WRONG_SHAPE, message)


def _check_contributor_count(context: RoundContext) -> Transition:
    round_ = context.round
    if round_.tally.updates >= round_.policy.sufficient_update_count:
        return Transition(TransitionTrigger.QUORUM)
    reasons = "; ".join(
        _summarize_problems({**failure_reasons(context), **absence_reasons(context)})
    )
    message = f"{round_.tally.updates} of {round_.policy.k} updates are in the sum: {reasons}"
    message += _dropout_hint(context) + _timeout_hint(context)
    return Transition(TransitionTrigger.UNREACHABLE, UNREACHABLE_QUORUM, message)


def _check_quorum_reachable(context: RoundContext) -> Transition | None:
    round_ = context.round
    count, policy, since = round_.tally.updates, round_.policy, round_.tally.unreachable_since
    if since is None or context.at - since < GRACE_S:
        return None
    if count >= policy.sufficient_update_count:
        return Transition(TransitionTrigger.SETTLED)
    reasons = "; ".join(_summarize_problems(failure_reasons(context)))
    message = f"{_progress(context)}, and too few participants remain: {reasons}"
    message += _dropout_hint(context) + _timeout_hint(context)
    return Transition(TransitionTrigger.UNREACHABLE, UNREACHABLE_QUORUM, message)


def _timeout_hint(context: RoundContext) -> str:
    """Name the timeout's option if the round's tasks ran out of time, or else return ""."""
    if not is_near_timeout(context, context.at):
        return ""
    limit_s = context.round.time_limit_s
    return f". The round timed out after {limit_s:g} s; allow more with --round-time (`timeout_s`)"


def _progress(context: RoundContext) -> str:
    """Describe a round's progress toward its quorum, such as "2 of 3 updates"."""
    round_ = context.round
    if sent := len(participants_with_masked_updates(context)):
        return f"{sent} of {round_.policy.k} masked updates"
    return f"{round_.tally.updates} of {round_.policy.k} updates"


def _dropout_hint(context: RoundContext) -> str:
    """Suggest the `--at-least` value that would let secure aggregation survive its dropouts.

    Return "" if no value would.
    """
    round_ = context.round
    if not round_.policy.is_summed:
        return ""
    # Before the deadline, devices that have neither sent nor failed may still be training.
    is_early = context.at < round_.deadline and not round_.tally.updates
    left = (
        round_.tally.possible
        if is_early
        else round_.tally.updates + len(participants_with_masked_updates(context))
    )
    if not fewest_to_unmask(context) <= left < round_.policy.sufficient_update_count:
        return ""
    return f". To continue without devices that drop out, start again with --at-least {left}"


def _at_deadline(context: RoundContext) -> Transition | None:
    round_ = context.round
    if context.at < round_.deadline:
        return None
    if round_.tally.updates >= round_.policy.sufficient_update_count:
        return Transition(TransitionTrigger.CUT_OFF)
    return _timeout_transition(
        context, _summarize_problems({**failure_reasons(context), **absence_reasons(context)})
    )


def _timeout_transition(context: RoundContext, awaited: list[str]) -> Transition:
    round_ = context.round
    head = f"{_progress(context)} within {round_.policy.timeout_s:g} s"
    if round_.policy.waits or round_.timing.is_overtime:
        head = f"{_progress(context)} within {round_.time_limit_s:.0f} s"
    elif round_.timing.extension_s:
        head += f" and {round_.timing.extension_s:.0f} s more for transfers"
    more = [round_.outcome.message] if round_.outcome.message else []
    message = "; ".join([head, *more, *awaited]) + _dropout_hint(context)
    return Transition(TransitionTrigger.TIME_UP, TIMED_OUT, message, choose_advice(context))


def _guard_aggregating(context: RoundContext) -> Transition | None:
    if context.round.is_evaluation:
        if base_evaluation(context) or is_local_baseline(context.round.round_id):
            return Transition(TransitionTrigger.MEASURED)
        return Transition(
            TransitionTrigger.NOT_MEASURED, NOT_MEASURED, "no participant has evaluation samples"
        )
    if context.round.publication is not None:
        return Transition(TransitionTrigger.AVERAGED)
    return (
        Transition(TransitionTrigger.NO_AVERAGE)
        if context.round.outcome.reason is not None
        else None
    )


def _guard_publishing(context: RoundContext) -> Transition | None:
    publication, index = context.round.publication, context.index
    if context.round.policy.is_row_count_only:
        return Transition(TransitionTrigger.LISTED)  # A row count adds nothing to the model index.
    if context.round.is_evaluation and index is not None:
        entry = index.find(context.round.model_uri)
        # An evicted version needs no evaluation.
        is_recorded = entry is None or context.round.round_id in entry.measured_by
        is_recorded |= is_local_baseline(context.round.round_id)
        return Transition(TransitionTrigger.LISTED) if is_recorded else None
    if publication is None or index is None or versioning.find_in_index(publication, index) is None:
        return None
    return Transition(TransitionTrigger.LISTED)


def check_base_exists(context: RoundContext) -> Transition | None:
    """Return a failure if a running round's base model was deleted."""
    round_ = context.round
    if round_.status.final or not deletion.is_base_deleted(round_, context.index):
        return None
    message = f"{round_.model_uri} was deleted as the round started"
    return Transition(TransitionTrigger.DELETED, UNKNOWN_MODEL, message)


def _guard_final(_context: RoundContext) -> Transition | None:
    return None


GUARDS: Final[Mapping[RoundStatus, Callable[[RoundContext], Transition | None]]] = {
    _S.PREPARING: _guard_preparing,
    _S.OPEN: _guard_open,
    _S.AGGREGATING: _guard_aggregating,
    _S.PUBLISHING: _guard_publishing,
    _S.COMPLETED: _guard_final,
    _S.FAILED: _guard_final,
}
