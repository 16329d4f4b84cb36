"""The default hyperparameters that a model carries (rule DATASET-070)."""

import json
from collections.abc import Mapping
from typing import Any, Final

HYPERPARAMS_KEY: Final = "hyperparams"
RECIPE_KEY: Final = "recipe"
"""Marks a model that trains with its type's recipe. Models of earlier releases lack it."""
# Stored: 0.5.0
FEDAVG_KEY: Final = "fedavg"
"""Among the defaults of an earlier model, the settings that replace the others in plain FedAvg."""
DICTIONARY_HYPERPARAMS: Final = {"epochs": 10, "batch_size": 128}
"""For a request that sets only some. A batch of 32 has too few rare outcomes."""
_FEDAVG_SETTINGS: Final = ("epochs", "batch_size", "lr", "scaffold")
_OPTIMIZATION_SETTINGS: Final = frozenset(
    {*_FEDAVG_SETTINGS, "optimizer", "momentum", "proximal_mu"}
)


def with_model_defaults(
    given: Mapping[str, Any],
    metadata: Mapping[str, Any],
    *,
    allows_momentum: bool = True,
    is_plain_fedavg: bool = False,
) -> dict[str, Any]:
    """Return the hyperparameters, completed with the model's defaults that suit them."""
    try:
        defaults = dict(json.loads(metadata[HYPERPARAMS_KEY]))
        fedavg = dict(defaults.get(FEDAVG_KEY, {}))
    except (KeyError, TypeError, ValueError, RecursionError):
        return dict(given)
    if fedavg and is_plain_fedavg and _OPTIMIZATION_SETTINGS.isdisjoint(given):
        return {name: fedavg[name] for name in _FEDAVG_SETTINGS if name in fedavg} | dict(given)
    optimizer = given.get("optimizer", "sgd" if "momentum" in given else None)
    names = ["epochs", "batch_size"]
    if optimizer in (None, defaults.get("optimizer")):
        names += ["optimizer", "lr", *["momentum"] * allows_momentum]
    return {name: defaults[name] for name in names if name in defaults} | dict(given)
