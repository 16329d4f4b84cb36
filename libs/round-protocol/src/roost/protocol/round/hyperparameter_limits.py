"""The nesting limit of hyperparameters, which leaves room for the messages that quote them."""

import json
from collections.abc import Mapping
from typing import Any, Final

from roost.wire.json import InvalidJsonError, read_json

MAX_HYPERPARAM_DEPTH: Final = 60


def find_nesting_error(hyperparams: Mapping[str, Any]) -> str | None:
    """Return an error message if the hyperparameters are nested too deeply, otherwise None."""
    try:
        read_json(json.dumps(hyperparams), depth=MAX_HYPERPARAM_DEPTH)
    except InvalidJsonError:
        return (
            f"hyperparams must be nested at most {MAX_HYPERPARAM_DEPTH} levels deep; flatten them"
        )
    return None
