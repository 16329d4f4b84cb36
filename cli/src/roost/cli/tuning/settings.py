"""The settings that `roost tune` tries: each combination of what `--vary` lists."""

import json
import re
from collections.abc import Mapping, Sequence
from itertools import product
from math import prod
from typing import Final

from roost.cli.errors import UsageProblem
from roost.cli.orders import strategy_fields
from roost.client.orders import Fields

#: Values by name, as people wrote them.
Setting = Mapping[str, str]

STRATEGY: Final = "strategy"
MOST_RUNS: Final = 24
USUAL: Final = ("lr=0.01,0.03,0.1,0.3,1",)
#: A comma before `tau=0.01` goes on with the settings of a strategy.
_BETWEEN: Final = re.compile(r",(?![^,:]*=)")


def combinations(varied: Sequence[str], seeds: int) -> list[Setting]:
    """Return each combination of values that are written as `NAME=A,B,…`.

    Raises:
        UsageProblem: they are written otherwise, or make too many runs.
    """
    values: dict[str, dict[str, None]] = {}
    for each in varied:
        name, _, text = (part.strip() for part in each.partition("="))
        listed = [value.strip() for value in _BETWEEN.split(text)]
        if not name or not all(listed):
            raise UsageProblem(f"--vary {each}: write it as NAME=A,B,…, such as lr=0.01,0.1")
        if name == "seed":
            raise UsageProblem(f"--vary {each}: the best seed is luck; --seeds takes the mean")
        values.setdefault(name, {}).update(dict.fromkeys(listed))
    runs = seeds * prod(map(len, values.values()))
    if runs > MOST_RUNS:
        raise UsageProblem(
            f"these are {runs} runs, and {MOST_RUNS} can go side by side: try fewer values or "
            "seeds first, then those near the best one"
        )
    return [dict(zip(values, each, strict=True)) for each in product(*values.values())]


def applied(order: Fields, setting: Setting, seed: int | None = None) -> Fields:
    """Return an order with a setting.

    Raises:
        UsageProblem: a strategy is written wrongly.
    """
    own = {name: value_of(text) for name, text in setting.items() if name != STRATEGY}
    hyperparams = {**order.get("hyperparams", {}), **own}
    if seed is not None:
        hyperparams["seed"] = hyperparams.get("seed", 0) + seed
    strategy = strategy_fields(setting[STRATEGY]) if STRATEGY in setting else {}
    whole = {**order, "hyperparams": hyperparams, **strategy}
    return {name: value for name, value in whole.items() if value is not None}


def value_of(text: str) -> object:
    """Return a number, `true` or `false` as such, and all else as text."""
    try:
        return json.loads(re.sub(r"^(-?)\.", r"\g<1>0.", text))
    except ValueError:
        return text


def name_of(setting: Setting) -> str:
    """Return what people call a setting, such as `fedadam, lr=0.1`."""
    return ", ".join(v if name == STRATEGY else f"{name}={v}" for name, v in setting.items())
