"""Experiments side by side: what was set differently, and how good their models became."""

from collections.abc import Iterator, Mapping, Sequence

from roost.cli.repeated import order_of
from roost.cli.views import Row
from roost.client import experiments
from roost.protocol.round.baseline import BASELINE
from roost.protocol.round.messages import ExperimentState

#: Fields of an order that hold settings of their own, and what their columns begin with.
_GROUPS = {"hyperparams": "", "strategy_settings": "strategy ", "until": "until "}
#: What tells how good a model is, and whether more is better; the first that was measured counts.
_QUALITIES = {"test accuracy": True, "accuracy": True, "test loss": False, "loss": False}


def side_by_side(found: Sequence[tuple[ExperimentState, Sequence[experiments.Row]]]) -> list[Row]:
    """Return a row for each experiment, with a column for each setting in which they differ.

    Args:
        found: Their states and curves.
    """
    orders = [dict(_settings(state)) for state, _ in found]
    names = dict.fromkeys(name for order in orders for name in order)
    differing = [name for name in names if any(o.get(name) != orders[0].get(name) for o in orders)]
    measured = {name for _, curve in found for row in curve for name in row}
    quality = next((each for each in _QUALITIES if each in measured), None)
    return [
        {
            "experiment": state.experiment_id,
            **{name: order.get(name) for name in differing},
            **_best(curve, quality),
            "rounds": state.rounds_completed,
            "seconds": round(sum(float(row["seconds"] or 0) for row in curve), 1),
        }
        for (state, curve), order in zip(found, orders, strict=True)
    ]


def _settings(state: ExperimentState) -> Iterator[tuple[str, object]]:
    """Yield what an order set, by name; what it left out has its default."""
    for name, value in order_of(state).items():
        if name in _GROUPS and isinstance(value, Mapping):
            yield from ((f"{_GROUPS[name]}{each}", inner) for each, inner in value.items())
        elif name == "participants" and isinstance(value, list | tuple):
            yield name, " ".join(sorted(map(str, value)))
        elif name not in _GROUPS and name != "v":
            yield name, value


def _best(curve: Sequence[experiments.Row], quality: str | None) -> Row:
    """Return the best number of a curve, and which round reached it first."""
    measured = [(float(row[quality] or 0), row) for row in curve if quality and quality in row]
    if quality is None or not measured:
        return {}
    sign = 1 if _QUALITIES[quality] else -1
    number, row = max(measured, key=lambda each: sign * each[0])
    baseline = row.get(quality.replace("accuracy", BASELINE)) if sign > 0 else None
    beside = {} if baseline is None else {"majority class": baseline}
    return {f"best {quality}": number, **beside, "in round": row["round"]}
