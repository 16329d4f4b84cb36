"""Scores of model versions, and the rule that compares them (EXP-026)."""

import math
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Final

from roost.protocol.round.formats.update import NUM_SAMPLES
from roost.protocol.round.majority_baseline import tie_breaker
from roost.protocol.round.messages import Evaluation
from roost.protocol.round.objective import MAX_SAMPLE_RATIO, Split, metric_of, sign_of
from roost.protocol.round.result_table import ScoreRecord

EFFECTIVE_SAMPLES: Final = "roost.effective_samples"
"""The key under which a device's own scores hold `LocalSite.effective_samples`."""


@dataclass(frozen=True, slots=True)
class DeviceScore:
    """One device's sample count and value. The value is None if it was missing or not finite."""

    samples: int
    value: float | None


@dataclass(frozen=True, slots=True)
class Score:
    """One round's measurement of a version.

    Attributes:
        topic: The version's topic.
        objective: The objective, whose metric is in `metrics`.
        split: The data that it was measured on.
        metrics: The mean metrics.
        round: The round that produced the version, or 0 for the initial version.
        is_sample: Whether its devices are a sample of the experiment's.
        has_gaps: Whether the mean omits a device that had no finite value.
        devices: The score of each device. Empty for a sample, a large fleet or a secure sum.
        contributors: The devices in a secure sum. Empty for a sample or a large fleet.
    """

    topic: str
    objective: str
    split: Split
    metrics: Evaluation
    round: int = 0
    is_sample: bool = False
    has_gaps: bool = False
    devices: Mapping[str, DeviceScore] = field(default_factory=dict)
    contributors: tuple[str, ...] = ()

    @property
    def value(self) -> float:
        """The mean of the objective's metric."""
        return self.metrics[metric_of(self.objective)]

    @property
    def precedence(self) -> tuple[int, int, bool]:
        """A key that prefers a test set, then accuracy to loss, then all devices to a sample."""
        return list(Split).index(self.split), sign_of(self.objective), not self.is_sample


@dataclass(frozen=True, slots=True)
class LocalSite:
    """The progress of one device's local baseline.

    Attributes:
        previous: The last round that it repeated alone, or 0 if none.
        rounds: The number of rounds behind `alone`.
        federated: The score of the compared version on its held-out samples.
        alone: The score of its local model after the same work.
        best_alone: The best value of the objective that its local model has reached.
        note: Why it does not train alone, or None if it does.
        effective_samples: The sample size behind a pooled objective, or None for all its samples.
            It reveals a count of the device, so it is never published.
    """

    previous: int = 0
    rounds: int = 0
    federated: ScoreRecord | None = None
    alone: ScoreRecord | None = None
    best_alone: float | None = None
    note: str | None = None
    effective_samples: float | None = None


@dataclass(frozen=True, slots=True)
class LocalBaselines:
    """The progress of an experiment's local baselines.

    Attributes:
        sites: The devices that contributed.
        topic: The topic of the version that is compared.
        version: That version's number.
        round: The round that produced that version.
        step: The round that is being repeated.
    """

    sites: Mapping[str, LocalSite] = field(default_factory=dict)
    topic: str = ""
    version: int = 0
    round: int = 0
    step: int = 0


@dataclass(frozen=True, slots=True)
class Results:
    """An experiment's objective and scores.

    Attributes:
        objective: The objective that the request or the script declared, or that was chosen for
            a rare outcome; None for the default.
        may_prefer_loss: Whether the first evaluation has yet to show if the outcome is rare.
        is_complete: False if an earlier release started the experiment, so scores are missing.
        needs_baseline: Whether the test device has yet to evaluate the initial version.
        best: The score of the best version.
        latest: The score from the last round, if it had one.
        last_gain: The score that last reset the patience of early stopping.
        last_tested: The last tested version that was not rolled back.
        first_version: The lowest version that was considered.
        last_version: The highest version that was considered.
        reported: The names of the metrics in the last evaluation.
        skipped: The last version that could not be compared with the best one.
        majority: The number of scores that could be compared, minus those that could not.
        parts: The first stored part of the table of results, and one more than the last.
        has_versions: Whether the model index lists a version that the experiment produced.
        baselines: The local baselines, or None if none were requested or they have finished.
        ended_at: When the experiment ended, by the wall clock; None if it runs or that is unknown.
    """

    objective: str | None = None
    may_prefer_loss: bool = False
    # Stored: 0.3.0
    is_complete: bool = False
    needs_baseline: bool = False
    best: Score | None = None
    latest: Score | None = None
    last_gain: Score | None = None
    last_tested: str | None = None
    first_version: int | None = None
    last_version: int = 0
    reported: tuple[str, ...] = ()
    skipped: str | None = None
    majority: int = 0
    parts: tuple[int, int] = (0, 0)
    has_versions: bool = False
    baselines: LocalBaselines | None = None
    ended_at: float | None = None


def improvement(old: Score | None, new: Score) -> float | None:
    """Return by how much `new` is better than `old`; None if it cannot be ranked against it.

    The result is infinite if one score prevails whatever the values are.
    """
    if old is None or new.precedence != old.precedence:
        return math.inf if old is None or new.precedence > old.precedence else None
    before, now = (score.metrics.get(NUM_SAMPLES, 0) for score in (old, new))
    is_other_sum = old.contributors != new.contributors and old.contributors and new.contributors
    if is_other_sum or max(before, now) > MAX_SAMPLE_RATIO * min(before, now):
        return math.inf if now > before else None
    pairs = [(old.devices[name], own) for name, own in new.devices.items() if name in old.devices]
    gaps = [(a.value is None, b.value is None) for a, b in pairs] or [(old.has_gaps, new.has_gaps)]
    if (False, True) in gaps or (True, False) in gaps:
        return -math.inf if (False, True) in gaps else math.inf
    if old.devices and new.devices and 2 * len(pairs) < len({*old.devices, *new.devices}):
        return None  # A minority of the devices must not decide for the others.
    changes = [
        (b.value - a.value, b.samples)
        for a, b in pairs
        if a.value is not None and b.value is not None
    ]
    if changes and old.devices.keys() != new.devices.keys():
        total = sum(samples for _, samples in changes)
        return sign_of(new.objective) * sum(change * n for change, n in changes) / total
    gain = sign_of(new.objective) * (new.value - old.value)
    return gain or tie_breaker(new.metrics) - tie_breaker(old.metrics)
