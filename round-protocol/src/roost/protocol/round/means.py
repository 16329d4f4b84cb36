"""Weighted means of numbers by name: what several participants measured, as one."""

import math
from collections.abc import Iterable, Mapping
from statistics import fmean, pstdev
from typing import Final

from roost.protocol.round.baseline import with_baseline
from roost.protocol.round.messages import Evaluation
from roost.protocol.round.update import MAX_METRICS, NUM_SAMPLES
from roost.wire.message import MAX_WHOLE

_TENTH: Final = 10
SPREAD: Final = "spread"
WORST_TENTH: Final = "worst_tenth"


def weighted_metrics(metrics: Iterable[tuple[int, Mapping[str, float]]]) -> dict[str, float]:
    """Return the weighted mean of each metric over those who reported it, by name.

    Of more names than a model's label has room for, those stand that weigh most. Label
    shares become the majority-class baseline.

    Args:
        metrics: Weight and metrics of each participant, in the order of summation.
    """
    sums: dict[str, float] = {}
    totals: dict[str, int] = {}
    for weight, values in metrics:
        for name, value in values.items():
            sums[name] = sums.get(name, 0.0) + weight * value
            totals[name] = totals.get(name, 0) + weight
    heaviest = sorted(sums, key=lambda name: (-totals[name], name))[:MAX_METRICS]
    means = {name: sums[name] / totals[name] for name in sorted(heaviest)}
    finite = with_baseline({name: mean for name, mean in means.items() if math.isfinite(mean)})
    return dict(sorted(finite.items())[:MAX_METRICS])


def mean_evaluation(evaluations: Iterable[Evaluation]) -> Evaluation:
    """Return several evaluations of one model as one, each weighted by its number of samples.

    What does not say on how many samples it was measured is left out; ``{}`` if nothing is left.
    """
    counted = [
        (samples, {name: value for name, value in each.items() if name != NUM_SAMPLES})
        for each in evaluations
        if (samples := int(each.get(NUM_SAMPLES, 0))) > 0
    ]
    if not counted:
        return {}
    total = min(sum(samples for samples, _ in counted), MAX_WHOLE)
    return {**weighted_metrics(counted), NUM_SAMPLES: total}


def fleet_evaluation(evaluations: Iterable[Evaluation]) -> Evaluation:
    """Return what several participants measured as one, and how unequal it is among them.

    Beside the weighted means there are ``accuracy_worst_tenth``, the mean of the tenth of the
    participants for whom the model is worst, and ``accuracy_spread``, the standard deviation over
    participants; of the loss where nobody measured an accuracy. There each participant counts once.
    """
    measured = [each for each in evaluations if each.get(NUM_SAMPLES, 0) > 0]
    mean = mean_evaluation(measured)
    name = next((each for each in ("accuracy", "loss") if each in mean), None)
    values = sorted(each[name] for each in measured if name in each) if name else []
    if len(values) < 2 or len(mean) + 2 > MAX_METRICS:  # noqa: PLR2004 - two more names
        return mean
    worst = values[: -(-len(values) // _TENTH)]
    if name == "loss":
        worst = values[-len(worst) :]
    return {**mean, f"{name}_{WORST_TENTH}": fmean(worst), f"{name}_{SPREAD}": pstdev(values)}
