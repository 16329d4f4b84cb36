"""A model's best version across experiments and single rounds (MODEL-022)."""

from collections import Counter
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


class Origin(NamedTuple):
    """The version that an experiment trained, and that experiment's verdict on it."""

    version: int
    rank: VersionRank


class Candidate(NamedTuple):
    """A version's mean metrics, and its experiment's verdict if there is one.

    Unlike `rank`, `origin` outlasts a later evaluation. A copy has the origin of its source.
    """

    version: int
    evaluation: Mapping[str, float]
    test: Mapping[str, float]
    rank: VersionRank | None = None
    origin: Origin | None = None

    @property
    def metrics(self) -> Mapping[str, float]:
        """The test metrics, or else the held-out metrics."""
        return self.test or self.evaluation

    @property
    def samples(self) -> float:
        """The number of samples behind `metrics`, or 0 if it is unknown."""
        return self.metrics.get("num_samples", 0)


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
    candidates = scored = [
        v if v.rank and v.rank.population.split is split else v._replace(rank=None)
        for v in tested or versions
        if v.metrics
    ]
    if ranks := [v.rank for v in candidates if v.rank]:
        reference = _select_reference(ranks)
        objective = reference.objective
        peers = [v for v in candidates if not v.rank or v.rank.population == reference.population]
        candidates = [
            v
            for v in peers
            if not (v.rank and v.rank.is_best is False and v.rank.objective == objective)
        ] or peers
    outdated = _find_outdated(scored, split)
    candidates = _with_enough_samples(candidates)
    candidates = [v for v in candidates if v.version not in outdated] or candidates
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


def _select_reference(ranks: Sequence[VersionRank]) -> VersionRank:
    """Return the last verdict whose population is about as large as the largest one."""
    enough = _MIN_COVERAGE * max(rank.population.devices for rank in ranks)
    return max(reversed(ranks), key=lambda rank: rank.population.devices > enough)


def _find_outdated(scored: Sequence[Candidate], split: Split) -> set[int]:
    """Return the earlier versions that were evaluated on other rows than the newest experiment.

    Only the sample count identifies the rows. If no count is in the majority, as with client
    sampling or differential privacy, the whole range of the experiment's counts is accepted.
    """
    origins = {v.origin.version: v.origin.rank for v in scored if v.origin}
    ranks = [rank for _, rank in sorted(origins.items()) if rank.population.split is split]
    if not ranks:
        return set()
    newest = _select_reference(ranks).experiment_id
    own = {number for number, rank in origins.items() if rank.experiment_id == newest}
    first = max((number for number in own if origins[number].is_best), default=0)
    own = {number for number in own if number >= first}  # The rows may have changed before that.
    trained_as = {v.version: (v.origin or v).version for v in scored}
    counts = [v.samples for v in scored if trained_as[v.version] in own]
    is_exact = 2 * max(Counter(counts).values()) > len(counts)
    low, high, last = min(counts), max(counts), max(own)
    return {
        v.version
        for v in scored
        if trained_as[v.version] < last
        and not (v.samples in counts if is_exact else low <= v.samples <= high)
    }


def _with_enough_samples(candidates: Sequence[Candidate]) -> list[Candidate]:
    """Drop the versions with so few samples that a site was probably missing."""
    samples = [candidate.samples for candidate in candidates]
    most = max(samples, default=0)
    return [
        candidate
        for candidate, n in zip(candidates, samples, strict=True)
        if n == most or (n >= most / MAX_SAMPLE_RATIO and n > samples[-1] / 2)
    ]
