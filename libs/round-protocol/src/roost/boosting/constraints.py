"""Monotone constraints, which make a prediction only rise or only fall with a column."""

import json

from roost.boosting.errors import BoostingError
from roost.boosting.settings import BoostingSettings

_TWO_CLASSES = 2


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
            f"{schema['output']['name']!r} has {len(classes)} classes"
        )
    ordered = [c["name"] for c in inputs if "words" not in c and c["name"] != settings.exposure]
    if unknown := [name for name in constraints if name not in ordered]:
        raise BoostingError(
            f"monotone_constraints name {unknown[0]!r}, which is not a numeric input; the model "
            f"has {', '.join(ordered) or 'none'}"
        )
    sign = -1 if positive_class in classes[:-1] else 1
    return tuple(sign * constraints.get(column["name"], 0) for column in inputs)
