"""What people are told of a round that completed, and may not have done what they think.

Above all whether the model became much worse, and to which version one would go back (ROUND-060).
"""

import math
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from statistics import median_low
from typing import Final

from roost.coordinator.core.model_versioning import model_name
from roost.coordinator.core.round_context import RoundContext
from roost.coordinator.core.round_outcome import base_evaluation, metrics, samples, unchanged
from roost.coordinator.core.summed_updates import summed
from roost.protocol.round.means import mean_evaluation
from roost.protocol.round.messages import DEFAULT_MODEL_NAME, Evaluation, ModelVersion, OnWorse
from roost.protocol.round.update import NUM_SAMPLES

LOST: Final = 0.3
"""Of accuracy, between 0 and 1; half of what there was is as bad."""
GROWTH: Final = 10.0
"""Of the loss."""
_GUESSING: Final = 1.0
"""A loss below which its growth ruins nothing while the accuracy stays."""
_CHANCE: Final = 3.0
"""Standard errors: with few samples accuracy changes by chance."""
_SHOWN: Final = 3
_CURE: Final = (
    "Does the script train the very object that it gives to the round, or another one? Or did it "
    "go on from a checkpoint of its own, and find nothing left to do? Or have all devices the same "
    "data (`fl.shard` deals it), and fit it to the end each time?"
)


@dataclass(frozen=True, slots=True)
class Decline:
    """A model that became much worse.

    Attributes:
        better: The version to go back to.
        message: What became worse, and what to do.
    """

    better: int
    message: str


def find_decline(context: RoundContext) -> Decline | None:
    """Compare the version that a round made with its base, and the base with its own parent.

    Like is compared with like: trainings with trainings, and what was measured of standing models
    on samples held out with the same of others. So a training that went wrong is told by its own
    round, and a mean that is worse than each of its parts by the next.
    """
    round_, index = context.round, context.index
    line = index.models.get(model_name(round_.model_uri)) if index else None
    versions = {each.version: each for each in line.versions} if line else {}
    base = versions.get(round_.base.version) if round_.base else None
    if base is None:
        return None
    parent = versions.get(base.parent) if base.parent is not None else None
    pairs = list(_measured_twice(context, base.publish_id))
    if parent is not None and pairs:
        earlier, now = (mean_evaluation(each) for each in zip(*pairs, strict=True))
        how = much_worse(earlier, now, int(min(earlier[NUM_SAMPLES], now[NUM_SAMPLES])))
        if how is not None:
            said = f"its base {base.topic} is much worse than {parent.topic}: {how}"
            return _decline(context, parent, said)
    before = base.metrics or base_evaluation(context)
    how = much_worse(before, metrics(context), samples(context))
    said = f"the training went much worse than before: {how}"
    return None if how is None else _decline(context, base, said)


def _measured_twice(context: RoundContext, earlier: str) -> Iterator[tuple[Evaluation, Evaluation]]:
    """Yield what participants measured in the round that made the base, and in this one.

    Others have other data, on which the same model may do much better or worse.
    """
    first, second = summed(context.changes, earlier), context.summed
    if first is not None and second is not None:
        most = context.round.policy.max_samples
        both = first.base_evaluation(most), second.base_evaluation(most)
        yield from [both] if all(both) else []
        return
    for who, participant in context.participants():
        before = context.participant_in(earlier, who)
        if participant.accepted and before and before.accepted:
            both = before.accepted.base_evaluation, participant.accepted.base_evaluation
            if all(both):
                yield both


def _decline(context: RoundContext, better: ModelVersion, said: str) -> Decline:
    said += _odd_ones(context)
    if context.round.policy.on_worse is OnWorse.ROLL_BACK:
        return Decline(better.version, f"{said}. Going back to {better.topic}")
    name = model_name(context.round.model_uri)
    option = "" if name == DEFAULT_MODEL_NAME else f" --name {name}"
    cure = f"`roost model rollback {better.version}{option}` goes back to {better.topic}"
    return Decline(better.version, f"{said}. {cure}")


def _odd_ones(context: RoundContext) -> str:
    """Name the few whose loss is far above that of the others: their data is the likely cause."""
    losses = {
        who: loss
        for who, each in context.participants()
        if each.accepted and (loss := each.accepted.metrics.get("loss")) is not None
    }
    usual = median_low(losses.values()) if losses else 0.0
    odd = tuple(who for who, loss in losses.items() if loss > GROWTH * max(usual, _GUESSING))
    if not odd:
        return ""
    most = max(losses.values())
    return (
        f". Training ended with a loss of up to {most:.4g} on {named(odd)}, and {usual:.4g} is "
        "usual: look whether the data there has changed, such as a column's unit"
    )


def much_worse(before: Mapping[str, float], now: Mapping[str, float], count: int) -> str | None:
    """Say what became much worse, or None.

    Args:
        before: Numbers by name, of which ``accuracy`` and ``loss`` count.
        now: The same of what is judged.
        count: On how many samples, in the smaller case.
    """
    both = [name for name in ("accuracy", "loss") if name in before and name in now]
    is_worse = "accuracy" in both and _fell(before["accuracy"], now["accuracy"], count)
    if "loss" in both:
        # A model that knows nothing yet has no accuracy to lose.
        least = _GUESSING if "accuracy" in both else 0.0
        is_worse |= now["loss"] > GROWTH * max(before["loss"], least) > 0
    changes = (f"{name} from {before[name]:.4g} to {now[name]:.4g}" for name in both)
    return ", ".join(changes) if is_worse else None


def _fell(before: float, now: float, count: int) -> bool:
    """Tell whether an accuracy, as a share or in percent, fell far, and not by chance."""
    whole = 1.0 if max(before, now) <= 1 else 100.0
    was, is_ = before / whole, now / whole
    mean = min(1.0, max(0.0, (was + is_) / 2))
    error = math.sqrt(2 * mean * (1 - mean) / max(1, count))
    return was - is_ > max(min(LOST, was / 2), _CHANCE * error)


def nothing_learned(context: RoundContext) -> str | None:
    """Say whose updates have the parameters of the model that they began with."""
    idle = unchanged(context)
    if not idle:
        return None
    if len(idle) == context.round.updates:
        return f"this round taught the model nothing: no update changed its parameters. {_CURE}"
    return f"the training changed nothing on {named(idle)}. {_CURE}"


def not_finite(context: RoundContext) -> str | None:
    """Say which numbers are missing from the means, since they were none."""
    found: dict[str, list[str]] = {}
    for who, participant in context.participants():
        for name in participant.accepted.not_finite if participant.accepted else ():
            found.setdefault(name, []).append(who)
    parts = [
        f"{name} was NaN or infinite on {named(tuple(who))}"
        for name, who in list(found.items())[:_SHOWN]
    ]
    return f"{'; '.join(parts)}: no mean counts that" if parts else None


def named(participants: tuple[str, ...]) -> str:
    """Name the first of them, and say how many there are."""
    more = len(participants) - _SHOWN
    return ", ".join(participants[:_SHOWN]) + (f" and {more} more" if more > 0 else "")
