"""From an epsilon to noise, batches and learning rate, and what they will cost in accuracy."""

import math
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, replace
from typing import Any, Final

import numpy as np
from roost.protocol.round.privacy import DELTA, DP_SGD, DpSgd, Sums, merged, together
from roost.protocol.task import accounting

_LEAST_NOISE, _MOST_NOISE = 0.3, 1e6
_DIGITS: Final = 3
_NEARLY: Final = 0.98
_FIRST_COUNT: Final = 0.005
"""The share of what is left that the count of rows before the first round may take."""
_COUNTS: Final = 0.04
"""The same of the counts in all rounds."""
_COUNTED_WITHIN: Final = 0.02
"""A count need not be more exact than that."""
# These did best of a few on MNIST, with 300 and 12,000 rows a device: benchmarks/privacy.
_BATCH: Final = 1000
_BATCH_OF_SCRIPTS: Final = 256
_LEAST_RATE: Final = 0.01
_ENOUGH: Final = 2.2
"""The rate times the root of all steps; larger batches cost time, and gain next to nothing."""
_ALL_STEPS, _MOST_STEPS = 500, 100
_WAY: Final = 0.12
"""The learning rate times all steps, for each unit of `Plan.signal`."""
_MOST_LR, _AT_PARAMETERS = 4.0, 50_000
_TABLE_CLIP: Final = 4.0
"""Plus the root of the number of columns: about the gradient norm of a misclassified row.

A smaller norm clips the minority class far more than the majority, and so biases probabilities.
"""
_TABLE_LR: Final = 2.0
"""Most gradients are well below that norm, so the learning rate can be this many times larger."""
_TABLE_SIGNALS: Final = (50, 300)
"""Both rise from 1 over this range of `Plan.signal`; below it, their noise costs more than bias."""
_HOLDOUT: Final = 0.1
_MEASURABLE: Final = 13.0
"""Of the rows held out, in units of a round's noise; the guest tells nothing below 10."""
_LOST: Final = ((60, 65), (160, 39), (420, 17), (900, 9), (2000, 8), (6000, 6), (35_000, 4))
"""`Plan.signal`, and the points of accuracy that MNIST lost with it; the first is a guess."""
_TOO_MUCH: Final = 10


class NothingLeft(Exception):  # noqa: N818 - it reads as a sentence
    """No noise is strong enough for what is left of an epsilon."""


@dataclass(frozen=True)
class Wish:
    """What noise is chosen for.

    Attributes:
        epsilon: what all may cost together, with what was spent before.
        delta: for which that holds.
        before: what was released on the way to the base model.
        rounds: how many rounds train.
        measurings: how many more may read the same rows, to measure.
        measures_last: whether one more measures the last version, if rows are held out.
        devices: how many updates make a version.
        parameters: about how many the model has; None: a script trains it, in its own way.
        hyperparams: what the order says itself, which stands.
        columns: the number of input columns of a tabular classifier; None for other models.
    """

    epsilon: float
    delta: float = DELTA
    before: Sums = ()
    rounds: int = 1
    measurings: int = 0
    measures_last: bool = False
    devices: int = 1
    parameters: int | None = None
    hyperparams: Mapping[str, Any] = field(default_factory=dict)
    columns: int | None = None

    def spent(self, more: Sums = ()) -> float:
        """Return the epsilon of what was released before, and of more."""
        return accounting.epsilon(cost_of((*self.before, *more)), self.delta)

    def least_noise(self, sums: Callable[[float], Sums]) -> float:
        """Return the least noise with which these sums stay within epsilon, to three digits.

        Raises:
            NothingLeft: there is none.
        """

        def suffices(noise: float) -> bool:
            return self.spent(sums(noise)) <= self.epsilon

        low, high = _LEAST_NOISE, _MOST_NOISE
        if self.spent() > _NEARLY * self.epsilon or not suffices(high):
            raise NothingLeft
        while low < (middle := _rounded(math.sqrt(low * high))) < high:
            low, high = (low, middle) if suffices(middle) else (middle, high)
        return high

    def noise_of_count(self, share: float) -> float:
        """Return the noise with which one count takes this share of what is left."""
        whole = self.least_noise(lambda noise: merged((noise, 1.0, 1)))
        return min(_MOST_NOISE, _rounded(whole / math.sqrt(share)))


@dataclass(frozen=True)
class Plan:
    """How rounds stay within an epsilon.

    Attributes:
        dp_sgd: the noise of each round.
        hyperparams: those of the order, with that and all else that was chosen.
        signal: how far all rows together stand out of the noise of all rounds.
    """

    dp_sgd: DpSgd
    hyperparams: dict[str, Any]
    signal: float

    @property
    def points_lost(self) -> int:
        """How much less accuracy MNIST reached with as much noise."""
        signals, lost = zip(*_LOST, strict=True)
        return round(float(np.interp(math.log(self.signal), np.log(signals), lost)))

    @property
    def leaves_little(self) -> bool:
        """Whether the noise will take much of what the model could learn."""
        return self.points_lost >= _TOO_MUCH


def cost_of(sums: Sums) -> accounting.Renyi:
    """Return what sums cost, as the coordinator counts them."""
    return accounting.total(accounting.gaussian(e.noise, e.rate, e.steps) for e in together(sums))


def counting(wish: Wish) -> DpSgd:
    """Return the noise of a round in which devices only tell about how many rows they have."""
    count_noise = wish.noise_of_count(_FIRST_COUNT)
    return _dp_sgd(wish, noise=_MOST_NOISE, rate=1.0, steps=0, count_noise=count_noise)


def plan(wish: Wish, rows: float) -> Plan:
    """Choose all that an order leaves open, for devices with so many rows on average.

    Raises:
        NothingLeft: no noise is strong enough.
    """
    given, is_guest = wish.hyperparams, wish.parameters is not None
    usual = min(_MOST_STEPS, _ALL_STEPS / wish.rounds)
    batch = max(_BATCH, _LEAST_RATE * rows) if is_guest else _BATCH_OF_SCRIPTS
    batch = given.get("batch_size", min(batch, _ENOUGH * rows / math.sqrt(usual * wish.rounds)))
    rate = _rounded(min(1.0, batch / rows))
    steps = min(10**6, math.ceil(given["epochs"] / rate if "epochs" in given else usual))
    measures_last = wish.measures_last and given.get("holdout") != 0
    tasks = wish.rounds + wish.measurings + measures_last
    count_noise = max(wish.noise_of_count(_COUNTS / tasks), _rounded(_COUNTED_WITHIN * rows))
    chosen = {"rate": rate, "steps": steps, "count_noise": min(count_noise, _MOST_NOISE)}
    noise = wish.least_noise(lambda each: _dp_sgd(wish, noise=each, **chosen).sums(tasks))
    dp_sgd = _dp_sgd(wish, noise=noise, **chosen)
    in_a_round = rows * rate * math.sqrt(steps) / noise
    signal = in_a_round * math.sqrt(wish.rounds * wish.devices)
    if is_guest and "holdout" not in given and in_a_round * _HOLDOUT < _MEASURABLE:
        return plan(replace(wish, hyperparams={**given, "holdout": 0}), rows)
    usual_ones: dict[str, float] = {}
    if wish.parameters is not None:
        most = _MOST_LR * min(1.0, math.sqrt(wish.parameters / _AT_PARAMETERS))
        lr = min(most, _WAY * signal / (steps * wish.rounds)) / dp_sgd.clip
        if wish.columns is not None and "clip" not in given.get(DP_SGD, {}):
            clip, factor = _table_defaults(wish.columns, signal)
            dp_sgd, lr = dp_sgd.model_copy(update={"clip": clip}), lr * factor / clip
        usual_ones["lr"] = _rounded(min(1000.0, lr * (1 - given.get("momentum", 0))))
    return Plan(dp_sgd, {**usual_ones, **given, DP_SGD: dp_sgd.model_dump()}, signal)


def _table_defaults(columns: int, signal: float) -> tuple[float, float]:
    """Return the clipping norm for a tabular classifier, and a factor for its learning rate."""
    clip = np.interp(signal, _TABLE_SIGNALS, (1, _TABLE_CLIP + math.sqrt(columns)))
    return round(float(clip), 1), float(np.interp(signal, _TABLE_SIGNALS, (1, _TABLE_LR)))


def _dp_sgd(wish: Wish, **chosen: Any) -> DpSgd:
    clip = wish.hyperparams.get(DP_SGD, {}).get("clip", 1.0)
    said = {"clip": clip, "delta": wish.delta, "epsilon": wish.epsilon}
    return DpSgd(input="private_model", **said, **chosen)


def _rounded(number: float) -> float:
    return float(f"{number:.{_DIGITS}g}")
