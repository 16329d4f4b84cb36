"""Monotone constraints, which make a prediction only rise or only fall with a column."""

import json
from collections.abc import Mapping
from typing import Any, Final

from roost.boosting.errors import BoostingError
from roost.boosting.settings import BoostingSettings

_TWO_CLASSES = 2
_KEY: Final = "monotone_constraints"
"""The name of both the hyperparameter and the metadata entry."""
_REMOVAL: Final = f"; to fit without constraints, use --set {_KEY}=none"


def read_directions(
    schema_json: str, settings: BoostingSettings, positive_class: str | None = None
) -> tuple[int, ...]:
    """Return for each input whether the margin must rise (1) or fall (-1); empty if none must.

    A classifier's constraints apply to the probability of `positive_class` (None: its last class),
    because predictions report that probability (BOOST-011).

    Raises:
        BoostingError: If a constraint names no ordered input, or the label has over two classes.
    """
    if not (constraints := settings.monotone_constraints):
        return ()
    schema = json.loads(schema_json)
    inputs, classes = schema["inputs"], schema["output"].get("classes", [])
    if len(classes) > _TWO_CLASSES:
        raise BoostingError(
            f"monotone_constraints need a number or two classes as the label, but "
            f"{schema['output']['name']!r} has {len(classes)} classes{_REMOVAL}"
        )
    ordered = [c["name"] for c in inputs if "words" not in c and c["name"] != settings.exposure]
    if unknown := [name for name in constraints if name not in ordered]:
        raise BoostingError(
            f"monotone_constraints name {unknown[0]!r}, which is not a numeric input; the model "
            f"has {', '.join(ordered) or 'none'}{_REMOVAL}"
        )
    sign = -1 if positive_class in classes[:-1] else 1
    return tuple(sign * constraints.get(column["name"], 0) for column in inputs)


def store_constraints(metadata: Mapping[str, Any], settings: BoostingSettings) -> dict[str, Any]:
    """Return a version's metadata with its fit's constraints, and the class that they refer to."""
    others = {key: value for key, value in metadata.items() if key != _KEY}
    if not settings.monotone_constraints:
        return others
    stored = {"directions": settings.monotone_constraints, "positive_class": _positive(metadata)}
    return {**others, _KEY: json.dumps(stored)}


def inherit_constraints(
    hyperparams: Mapping[str, Any], last_fit: Mapping[str, Any], base: Mapping[str, Any]
) -> dict[str, Any]:
    """Return a fit's hyperparameters, with the inherited constraints as the default (BOOST-012).

    The base version's own constraints come before the last fit's, so that a rejected fit cannot
    remove them from a schedule. The directions are reversed if the base version has the other
    positive class, so that they keep their meaning.

    Args:
        hyperparams: The request's hyperparameters.
        last_fit: The metadata of the model's last fitted version.
        base: The metadata of the fit's base version.

    Raises:
        BoostingError: If the stored constraints are malformed.
    """
    source = base if _KEY in base else last_fit
    if _KEY in hyperparams or _KEY not in source:
        return {**hyperparams}
    try:
        stored = json.loads(source[_KEY])
        sign = 1 if stored["positive_class"] == _positive(base) else -1
        directions = {name: sign * value for name, value in stored["directions"].items()}
    except (ValueError, TypeError, KeyError, AttributeError):
        raise BoostingError(f"the model's stored {_KEY} are malformed{_REMOVAL}") from None
    return {**hyperparams, _KEY: directions}


def _positive(metadata: Mapping[str, Any]) -> str | None:
    """Return a version's positive class, or None for a regression."""
    classes = json.loads(metadata["schema"])["output"].get("classes")
    return str(metadata.get("positive_class", classes[-1])) if classes else None
