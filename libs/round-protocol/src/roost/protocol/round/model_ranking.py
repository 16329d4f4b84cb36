"""A model's best version across experiments and single rounds (MODEL-022)."""

from collections.abc import Mapping, Sequence
from typing import Final, NamedTuple

from roost.protocol.round.majority_baseline import tie_breaker
from roost.protocol.round.objective import (
    MAX_SAMPLE_RATIO,
    Split,
    VersionRank,
    applicable_objective,
    metric_of,
    sign_of,
)

_MIN_COVERAGE: Final = 0.9
"""A newer population replaces the largest one if it has more than this share of its size."""


class Candidate(NamedTuple):
    """A version's mean metrics, and its experiment's verdict if there is one."""

    version: int
    evaluation: Mapping[str, float]
    test: Mapping[str, float]
    rank: VersionRank | None = None

    @property
    def metrics(self) -> Mapping[str, float]:
        """The test metrics, or else the held-out metrics."""
        return self.test or self.evaluation


def select_best(
    versions: Sequence[Candidate], objective: str | None = None
) -> tuple[int, str] | tuple[None, None]:
    """Return the number of the best version and the objective that selected it.

    Args:
        versions: The model's versions, oldest first.
        objective: The objective to use if no verdict applies; None for the default.
    """
    tested = [version for version in versions if version.test]
    split = Split.TEST if tested else Split.HELD_OUT
    candidates = [
        v if v.rank and v.rank.population.split is split else v._replace(rank=None)
        for v in tested or versions
        if v.metrics
    ]
    if ranks := [v.rank for v in candidates if v.rank]:
        enough = _MIN_COVERAGE * max(rank.population.devices for rank in ranks)
        reference = max(reversed(ranks), key=lambda rank: rank.population.devices > enough)
        objective = reference.objective
        peers = [v for v in candidates if not v.rank or v.rank.population == reference.population]
        candidates = [
            v
            for v in peers
            if not (v.rank and v.rank.is_best is False and v.rank.objective == objective)
        ] or peers
    candidates = _with_enough_samples(candidates)
    chosen = applicable_objective(objective, {name for v in candidates for name in v.metrics})
    if chosen is None:
        return None, None
    name, sign = metric_of(chosen), sign_of(chosen)
    *_, best = max(
        (sign * v.metrics[name], tie_breaker(v.metrics), v.version)
        for v in candidates
        if name in v.metrics
    )
    return best, chosen


def _with_enough_samples(candidates: Sequence[Candidate]) -> list[Candidate]:
    """Drop the versions with so few samples that a site was probably missing."""
    samples = [candidate.metrics.get("num_samples", 0) for candidate in candidates]
    most = max(samples, default=0)
    return [
        candidate
        for candidate, n in zip(candidates, samples, strict=True)
        if n == most or (n >= most / MAX_SAMPLE_RATIO and n > samples[-1] / 2)
    ]
