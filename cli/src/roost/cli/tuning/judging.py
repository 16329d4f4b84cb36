"""What the curves of settings tell: which to drop, which is best, and what to try next.

A difference counts only if it is larger than the held-out samples can show by chance, and than
seeds differ.
"""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from math import hypot, sqrt
from statistics import mean, variance
from typing import Final

from roost.cli.tuning.settings import STRATEGY, Setting, name_of, value_of
from roost.client.trend import NOTABLE, SURE, gain

#: Values by the number of the round that made the version.
Curve = Mapping[int, float]

_FIRST_LOOK: Final = 2


@dataclass(frozen=True)
class Measure:
    """By what settings are judged.

    Attributes:
        name: `accuracy` or `loss`.
        samples: On how many it is measured.
    """

    name: str
    samples: float

    def best(self, curve: Curve) -> int:
        """Return the first round of a curve that none is better than."""
        return max(sorted(curve), key=lambda number: self.rank(curve[number]))

    def rank(self, value: float) -> float:
        """Return a number of which more is better."""
        return -value if self.name == "loss" else value

    def gain(self, before: float, after: float) -> float:
        """Return by how many standard errors a value is better than another one."""
        was, now = ({self.name: each, "num_samples": self.samples} for each in (before, after))
        return gain(was, now, self.name)


@dataclass(frozen=True)
class Tried:
    """A setting, and how it did.

    Attributes:
        setting: Which.
        curves: One for each seed.
        ended: Why it did not run all rounds; None: it did.
    """

    setting: Setting
    curves: Sequence[Curve] = ()
    ended: str | None = None

    def values(self, measure: Measure) -> list[float]:
        """Return the best value of each seed."""
        return [curve[measure.best(curve)] for curve in self.curves if curve]

    def value(self, measure: Measure) -> float:
        """Return their mean."""
        return mean(self.values(measure))

    def is_surely_behind(self, other: "Tried", measure: Measure) -> bool:
        """Tell whether the other's lead is more than the chance of samples and seeds."""
        own, others = self.value(measure), other.value(measure)
        if measure.gain(own, others) < SURE:
            return False
        each = (self.values(measure), other.values(measure))
        # `SURE` counts in the standard error of one of the two.
        of_seeds = sqrt(mean(variance(v) / len(v) if len(v) > 1 else 0.0 for v in each))
        of_samples = abs(others - own) / measure.gain(own, others)
        return abs(others - own) >= SURE * hypot(of_samples, of_seeds)

    def until(self, number: int) -> "Tried":
        """Return it as it was after a round."""
        cut = [{n: value for n, value in each.items() if n <= number} for each in self.curves]
        return Tried(self.setting, cut, self.ended)


def looks(rounds: int) -> list[int]:
    """Return the rounds after which settings may be dropped: a quarter, and half of them."""
    return sorted({each for each in (rounds // 4, rounds // 2) if each >= _FIRST_LOOK})


def ranked(tried: Sequence[Tried], measure: Measure) -> list[Tried]:
    """Return those that were measured, the best first; who ended early comes after all others."""
    measured = [each for each in tried if each.values(measure)]
    return sorted(measured, key=lambda t: (t.ended is not None, -measure.rank(t.value(measure))))


def hopeless(running: Sequence[Tried], measure: Measure) -> list[Tried]:
    """Return those of the worse half that are surely behind the best one.

    The best of each strategy stays: those with momentum begin slowly, and catch up.
    """
    order = ranked(running, measure)
    firsts = {each.setting.get(STRATEGY): each for each in reversed(order)}.values()
    return [
        each
        for each in order[(len(order) + 1) // 2 :]
        if each not in firsts and each.is_surely_behind(order[0], measure)
    ]


def advice(tried: Sequence[Tried], measure: Measure, rounds: int) -> Iterator[str]:
    """Yield what somebody should know before they take the best setting."""
    best, *others = order = ranked(tried, measure)
    alike = [
        name_of(each.setting)
        for each in others
        if each.ended is None and not each.is_surely_behind(best, measure)
    ]
    if alike:
        seeds = f" and {len(best.curves)} seeds" if len(best.curves) > 1 else ""
        samples = f"{measure.samples:,.0f} held-out samples"
        yield f"{samples}{seeds} cannot tell it from {'; '.join(alike)}"
    yield from _at_the_edge(best, [each.setting for each in tried])
    yield from _rates(order, measure)
    earlier = best.until(rounds * 2 // 3)
    if (
        earlier.values(measure)
        and measure.gain(earlier.value(measure), best.value(measure)) >= NOTABLE
    ):
        yield f"It is still improving after {rounds} rounds: try --rounds {2 * rounds}"


def _at_the_edge(best: Tried, settings: Sequence[Setting]) -> Iterator[str]:
    """The best number may lie beyond those that were tried."""
    for name, text in best.setting.items():
        values, own = [value_of(each[name]) for each in settings], value_of(text)
        numbers = {each for each in values if isinstance(each, int | float)}
        if len(numbers) <= 2 or not isinstance(own, int | float) or own <= 0:  # noqa: PLR2004 - of two, either is at the edge
            continue
        if own in (min(numbers), max(numbers)):
            which = "largest" if own == max(numbers) else "smallest"
            yield f"{name}={text} is the {which} that was tried: a better one may lie beyond it"


def _rates(order: Sequence[Tried], measure: Measure) -> Iterator[str]:
    """Strategies take steps of different lengths, so one learning rate does not suit all."""
    strategies: dict[str, list[Tried]] = {}
    for each in order:
        if STRATEGY in each.setting:
            strategies.setdefault(each.setting[STRATEGY].partition(":")[0], []).append(each)
    if len(strategies) <= 1:
        return
    rates = {name: its[0].setting.get("lr") for name, its in strategies.items()}
    will_do = (
        {
            each.setting.get("lr")
            for each in its
            if each is its[0] or (each.ended is None and not each.is_surely_behind(its[0], measure))
        }
        for its in strategies.values()
    )
    if None in rates.values():
        yield (
            "All strategies had the same learning rate, and each may want another: add "
            "--vary lr=0.01,0.1,1"
        )
    elif not set.intersection(*will_do):
        wants = ", ".join(f"{name} with lr={rate}" for name, rate in rates.items())
        yield f"Each strategy wants its own learning rate: {wants}"
