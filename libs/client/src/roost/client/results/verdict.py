"""An experiment's best version and the version that its summaries recommend."""

from collections.abc import Mapping, Sequence
from typing import NamedTuple

from roost.protocol.round.messages import ExperimentState, ModelLine
from roost.protocol.round.model_ranking import Candidate, select_best
from roost.protocol.round.objective import BestScore, ExperimentResult, Population, Split, metric_of
from roost.protocol.round.promotion import PromotionOutcome


class ScoredVersion(NamedTuple):
    """A version's topic, the round that produced it, and its held-out and test metrics."""

    topic: str
    round: int
    evaluation: Mapping[str, float]
    test: Mapping[str, float]


# Stored: 0.3.0, for states without a verdict.
def resolve_result(state: ExperimentState, versions: Sequence[ScoredVersion]) -> ExperimentResult:
    """Return the coordinator's verdict or, for an earlier release that gave none, rank `versions`.

    They are ranked by the model index's rule, in which the later one wins a tie.
    """
    if state.result is not None:
        return state.result
    position, objective = select_best(
        [Candidate(n, version.evaluation, version.test) for n, version in enumerate(versions)]
    )
    if position is None or objective is None:
        return ExperimentResult()
    best = versions[position]
    metrics, split = (best.test, Split.TEST) if best.test else (best.evaluation, Split.HELD_OUT)
    score = BestScore(
        topic=best.topic,
        round=best.round,
        value=metrics[metric_of(objective)],
        metrics=dict(metrics),
        population=Population(split=split, devices=0, digest=""),
    )
    return ExperimentResult(objective=objective, best=score)


def may_recommend(state: ExperimentState, topic: str, line: ModelLine | None) -> bool:
    """Return whether a summary may recommend a version, given its experiment's promotions.

    Only the latest decision is published. Unless it is the only one and accepted its candidate,
    any version outside production may have lost against the incumbent, or was never compared.
    """
    if (decision := state.promotion) is None:
        return True
    if line is not None and line.production is not None and line.production.topic == topic:
        return True
    if decision.evidence is not None and decision.evidence.final_fit is not None:
        return False  # The scored versions have not seen the newest rows.
    is_scheduled = bool((state.order or {}).get("cron"))
    return decision.outcome == PromotionOutcome.PROMOTED and not is_scheduled
