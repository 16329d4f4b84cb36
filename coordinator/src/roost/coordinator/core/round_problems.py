"""Faults of rounds: one that cannot finish, repeated failures, and a much worse model."""

from collections import defaultdict
from collections.abc import Iterator, Sequence
from enum import StrEnum
from itertools import takewhile
from typing import Final

from roost.chassis.pending_changes import TypedChanges
from roost.chassis.problems.records import Fault
from roost.coordinator.core import kinds
from roost.coordinator.core.round.state import Round
from roost.coordinator.core.round.training_warnings import describe_degradation
from roost.protocol.round.messages import ModelIndex, RoundStatus
from roost.protocol.round.publish_ids import experiment_id_of
from roost.protocol.round.refusals import CANCELLED
from roost.protocol.round.topics import model_name
from roost.protocol.task.failure_remedies import suggest_remedy

PUBLISHING_S: Final = 60.0
AGGREGATING_S: Final = 1800.0
"""How long aggregation may take, because a custom strategy can be slow."""
SLOW_BYTES_PER_S: Final = 1_000_000
"""The speed that sets the additional time for each update and for the new version."""
RECENT_S: Final = 86_400.0
"""How long the outcome of a round remains a problem, unless a later round resolves it."""
MIN_FAILED_ROUNDS: Final = 2
_MANY_SAMPLES: Final = 10**6
"""A sample count at which no remaining drop of a score is attributed to chance."""


class RoundProblemCode(StrEnum):
    """A type of problem of a round, or of the model that rounds train."""

    PUBLISHING_STUCK = "publishing_stuck"
    AGGREGATION_SLOW = "aggregation_slow"
    TRAINING_FAILING = "training_failing"
    MODEL_DEGRADED = "model_degraded"


def find_round_faults(state: TypedChanges, at: float) -> Iterator[Fault]:
    """Yield the faults of the running rounds, and of the models whose rounds ended recently."""
    ended = defaultdict[str, list[Round]](list)
    for round_ in state.all(kinds.ROUND).values():
        if round_.status in (RoundStatus.AGGREGATING, RoundStatus.PUBLISHING):
            yield _overdue_round(state, round_)
        elif round_.status.final and round_.base is not None:  # Otherwise it was rejected.
            ended[model_name(round_.model_uri)].append(round_)
    index = state.get(kinds.MODEL_INDEX, "")
    for name, rounds in ended.items():
        rounds.reverse()
        rounds.sort(key=_ended_at, reverse=True)
        if index is None:  # The coordinator has just started.
            for code in (RoundProblemCode.TRAINING_FAILING, RoundProblemCode.MODEL_DEGRADED):
                yield Fault(code, "model", name, "", "", is_unproven=True)
        elif name in index.models:
            yield from _failing_training(name, rounds, at)
            yield from _degraded_model(name, rounds, index, at)


def _ended_at(round_: Round) -> float:
    return round_.outcome.ended_at or round_.started_at


def _overdue_round(state: TypedChanges, round_: Round) -> Fault:
    """Return the fault of a round that has its updates, since no deadline ends it any more."""
    connection = state.require(kinds.CONNECTION, "")
    since = state.get(kinds.STATUS_SINCE, round_.round_id) or connection.connected_at
    size = round_.base.size if round_.base else 0
    transfer_s = (round_.tally.updates + 1) * size / SLOW_BYTES_PER_S
    if round_.status is RoundStatus.PUBLISHING:
        code, text = RoundProblemCode.PUBLISHING_STUCK, "has been stuck in publishing"
        cause: str | None = "the model server has not listed its result"
        grace_s = PUBLISHING_S
        fix = (
            "Check the logs of the model server and the coordinator, and restart both; the round "
            "then resumes"
        )
    else:
        code, text = RoundProblemCode.AGGREGATION_SLOW, "has been aggregating"
        cause, grace_s = None, AGGREGATING_S
        fix = "Unless its strategy needs this long, check the coordinator's log and restart it"
    return Fault(code, "round", round_.round_id, text, fix, cause, since, grace_s + transfer_s)


def _failing_training(name: str, newest_first: Sequence[Round], at: float) -> Iterator[Fault]:
    """Yield the fault of a model whose latest rounds failed. An experiment reports its own."""
    trained = (
        round_
        for round_ in newest_first
        if not round_.is_evaluation and round_.outcome.reason != CANCELLED.name
    )
    failed = list(takewhile(_is_standalone_failure, trained))
    if len(failed) >= MIN_FAILED_ROUNDS and at - _ended_at(last := failed[0]) < RECENT_S:
        cause = last.outcome.message
        yield Fault(
            RoundProblemCode.TRAINING_FAILING,
            "model",
            name,
            f"has failed to train in {len(failed)} rounds in a row",
            suggest_remedy(cause or "", f"`roost round show {last.round_id}` has the details"),
            cause,
            _ended_at(failed[-1]),
        )


def _is_standalone_failure(round_: Round) -> bool:
    return round_.status is RoundStatus.FAILED and not experiment_id_of(round_.round_id)


def _degraded_model(
    name: str, newest_first: Sequence[Round], index: ModelIndex, at: float
) -> Iterator[Fault]:
    """Yield the fault of a model that became much worse, until a rollback or its recovery."""
    round_ = next((r for r in newest_first if r.outcome.worse_than is not None), None)
    if round_ is None or round_.needs_rollback or at - _ended_at(round_) >= RECENT_S:
        return
    outcome, versions = round_.outcome, index.models[name].versions
    good = next((version for version in versions if version.version == outcome.worse_than), None)
    if good is None:  # There is nothing to restore any more.
        return
    latest = versions[-1]
    if latest.topic != (outcome.model_topic or round_.model_uri):
        before, objective = good.metrics or good.evaluation, round_.metrics.objective
        if describe_degradation(before, latest.metrics, _MANY_SAMPLES, objective) is None:
            return
    yield Fault(
        RoundProblemCode.MODEL_DEGRADED,
        "model",
        name,
        f"is much worse than its version {good.version}",
        f"`roost round show {round_.round_id}` has the details. To restore that version, run "
        f"`roost model rollback {name}@{good.version}`",
        since=_ended_at(round_),
    )
