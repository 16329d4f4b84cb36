"""The search grid of `roost tune`: every combination of the `--vary` values."""

import ast
import json
import re
import warnings
from collections.abc import Mapping, Sequence
from itertools import product
from math import prod
from typing import Final

from roost.client.errors import UsageError
from roost.client.requests.partial_request import PartialRequest
from roost.client.requests.strategy_syntax import parse_strategy

Setting = Mapping[str, str]
"""Hyperparameter values by name, as the user wrote them."""

STRATEGY: Final = "strategy"
MAX_RUNS: Final = 24
DEFAULT_GRID: Final = ("lr=0.01,0.03,0.1,0.3,1",)
# A comma before `tau=0.01` continues a strategy's settings rather than starting a new strategy.
_BETWEEN_STRATEGIES: Final = re.compile(r",(?![^,:]*=)")
# A quoted string, or any other single character. An apostrophe inside a word is not a quote.
_TOKEN: Final = re.compile(r"""(?<!\w)(?:"(?:\\.|[^"\\])*"|'(?:\\.|[^'\\])*')|.""", re.DOTALL)
_BOOLEANS: Final = {"true": True, "false": False}
# Text that is meant as a number or a container, and must not be passed on as a string.
_NOT_A_WORD: Final = re.compile(
    r"""[\[({"'].*|[^\[({]*[\])}]|[-+]?(?:nan|inf|infinity)""", re.IGNORECASE
)


def expand_grid(varied: Sequence[str], seeds: int) -> list[Setting]:
    """Return every combination of the values given as `NAME=A,B,…`.

    Raises:
        UsageError: If a value is malformed, or the grid has too many runs.
    """
    values: dict[str, dict[str, None]] = {}
    for spec in varied:
        name, _, text = (part.strip() for part in spec.partition("="))
        parts = _BETWEEN_STRATEGIES.split(text) if name == STRATEGY else _split_values(text)
        listed = [value.strip() for value in parts]
        if not name or not all(listed):
            raise UsageError(f"--vary {spec}: expected NAME=A,B,…, such as lr=0.01,0.1")
        if name == "seed":
            raise UsageError(
                f"--vary {spec}: the best seed is just luck; use --seeds to average over seeds"
            )
        for value in listed if name != STRATEGY else ():
            try:
                parse_value(value)
            except ValueError:
                raise UsageError(
                    f"--vary {spec}: cannot parse {value}. Write each value as in Python or JSON, "
                    'such as 0.1, True, None, [64,32] or ["relu"]; quote it to pass it as a string'
                ) from None
        values.setdefault(name, {}).update(dict.fromkeys(listed))
    runs = seeds * prod(map(len, values.values()))
    if runs > MAX_RUNS:
        raise UsageError(
            f"the grid has {runs} runs, but at most {MAX_RUNS} can run concurrently: try fewer "
            "values or seeds first, then refine around the best one"
        )
    return [dict(zip(values, combo, strict=True)) for combo in product(*values.values())]


def apply_trial_setting(
    request: PartialRequest, setting: Setting, seed: int | None = None
) -> PartialRequest:
    """Return an experiment request with a trial's hyperparameters and seed offset applied.

    Raises:
        UsageError: If the strategy is malformed.
    """
    overrides = {name: parse_value(text) for name, text in setting.items() if name != STRATEGY}
    hyperparams = {**request.hyperparams, **overrides}
    if seed is not None:
        hyperparams["seed"] = hyperparams.get("seed", 0) + seed
    strategy = parse_strategy(setting[STRATEGY]) if STRATEGY in setting else {}
    return request.replace(hyperparams=hyperparams, **strategy)


def parse_value(text: str) -> object:
    """Parse a Python or JSON literal into its JSON equivalent; a bare word is a string.

    Raises:
        ValueError: If the text is a malformed literal, or one that JSON cannot represent.
    """
    if text.lower() in _BOOLEANS:
        return _BOOLEANS[text.lower()]
    for parse in (json.loads, ast.literal_eval):
        try:
            with warnings.catch_warnings(action="ignore"):  # Python warns about words like `1if`
                value = parse(text)
        except (ValueError, SyntaxError, TypeError):
            continue
        try:
            return json.loads(json.dumps(value, allow_nan=False))
        except TypeError as error:
            raise ValueError(text) from error
    if _NOT_A_WORD.fullmatch(text):
        raise ValueError(text)
    return text


def _split_values(text: str) -> list[str]:
    """Split at the commas that are outside brackets and quotes."""
    values, depth = [""], 0
    for token in _TOKEN.findall(text):
        depth += (token in {"[", "(", "{"}) - (token in {"]", ")", "}"})
        if token == "," and depth <= 0:  # noqa: S105 - not a password
            values.append("")
        else:
            values[-1] += token
    return values


def format_trial_setting(setting: Setting) -> str:
    """Return a setting's display name, such as `fedadam, lr=0.1`."""
    return ", ".join(v if name == STRATEGY else f"{name}={v}" for name, v in setting.items())
