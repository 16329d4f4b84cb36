"""Whether a model still improves, as far as the samples that measure it can show.

An accuracy `p` on `n` samples is uncertain by its standard error, the root of `p (1 - p) / n`: 2.3
points for 92 % on 142 samples. The trend changes only when two versions in a row differ by nearly
three of these, or when for long there was no gain of even one. It follows from the numbers alone,
so it is the same for every reader, and after every restart.
"""

from collections.abc import Mapping, Sequence
from math import sqrt
from typing import Final, Literal, NamedTuple

from roost.client.words import counted, percent

Tone = Literal["early", "better", "same", "worse"]
Numbers = Mapping[str, float]

SURE: Final = 2 * sqrt(2)
"""Standard errors between two versions that chance explains once in twenty times at most.

Both are uncertain, so their difference is by the root of 2 of them. It is by less where both were
measured on the same samples, but by how much no mean tells.
"""
NOTABLE: Final = 1.0
"""Standard errors by which a model that surely improved before still does."""
_ASSUMED: Final = 100
"""Samples, where nobody says how many there were."""
_LEAST_ACCURACY, _LEAST_LOSS = 0.002, 0.01
"""However many samples there are, training itself trembles: by so much, and by such a share."""
_PATIENCE, _SLOWER = 5, 3
"""Gains come ever more slowly: so many versions are waited for, and a third of those before."""
_IN_A_ROW: Final = 2
"""So many versions in a row make a turn: one may be an accident."""


class Trend(NamedTuple):
    """Where a model is going.

    Attributes:
        tone: Which way.
        since: The place of the last version that differed from those before.
    """

    tone: Tone
    since: int


def measure_of(measured: Sequence[Numbers]) -> str | None:
    """Return by what versions are judged: models that predict numbers have no accuracy."""
    return next((name for name in ("accuracy", "loss") if any(name in m for m in measured)), None)


def gain(before: Numbers, after: Numbers, measure: str) -> float:
    """Return by how many standard errors a version is better than another one."""
    samples = max(1, min(before.get("num_samples", _ASSUMED), after.get("num_samples", _ASSUMED)))
    was, now = before[measure], after[measure]
    if measure == "loss":  # the mean of n squared errors is uncertain by the root of 2 / n of it
        usual = (abs(was) + abs(now)) / 2
        return (was - now) / (usual * max(_LEAST_LOSS, sqrt(2 / samples)) or _LEAST_LOSS)
    share = (min(1.0, max(0.0, (was + now) / 2)) * samples + 1) / (
        samples + 2
    )  # never quite certain
    return (now - was) / max(_LEAST_ACCURACY, sqrt(share * (1 - share) / samples))


def is_surely_better(one: Numbers, other: Numbers, measure: str) -> bool:
    """Tell whether one version is better than another by more than chance explains."""
    return gain(other, one, measure) >= SURE


def trend(measured: Sequence[Numbers], measure: str) -> Trend:
    """Return where a model is going after these versions, each of which has that measure."""
    tone: Tone = "early"
    since, total, count, apart = 0, 0.0, 0, 0
    for place, numbers in enumerate(measured):
        # One version may have been lucky: a turn is judged against the mean of all since.
        level = {**measured[since], measure: total / count} if count else numbers
        gained = gain(level, numbers, measure)
        way = 0 if abs(gained) < SURE else 1 if gained > 0 else -1
        apart = apart + way if apart * way > 0 else way
        goes_on = tone == "better" and gain(measured[since], numbers, measure) >= NOTABLE
        if goes_on or abs(apart) >= _IN_A_ROW:
            tone = "better" if goes_on or apart > 0 else "worse"
            since, total, count, apart = place, numbers[measure], 1, 0
        elif not apart:
            total, count = total + numbers[measure], count + 1
        if place - since >= _PATIENCE + (since + 1) / _SLOWER:
            tone = "same"
    return Trend(tone, since)


def said(numbers: Numbers, measure: str) -> str:
    """How good a version is, such as `93.0% right` or `a loss of 0.271`."""
    value = figure(numbers, measure)
    return f"{value} right" if measure == "accuracy" else f"a loss of {value}"


def figure(numbers: Numbers, measure: str) -> str:
    """The same without words."""
    value = numbers[measure]
    return percent(value) if measure == "accuracy" else f"{float(f'{value:.3g}'):,.10g}"


def samples_of(numbers: Numbers, *, is_test: bool = False) -> str:
    """On what a version was measured, such as `142 samples that no device trains on`."""
    count = numbers.get("num_samples")
    samples = "samples" if count is None else counted(round(count), "sample")
    return f"{samples} of the test set" if is_test else f"{samples} that no device trains on"
