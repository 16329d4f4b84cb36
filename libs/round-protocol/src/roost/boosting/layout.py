"""The parts of a model's schema that boosting needs."""

import json
from dataclasses import dataclass
from typing import Final

from roost.boosting.errors import BoostingError
from roost.boosting.model import output_count

MAX_INPUTS: Final = 1000
MAX_CLASSES: Final = 100


@dataclass(frozen=True, slots=True)
class TableLayout:
    """The kinds and sizes of a table's columns.

    Attributes:
        categories: Each input's number of categories; None for a numeric input.
        classes: The label's number of classes; 0 for regression.
        variance_power: 1 for a Poisson loss, above 1 for a Tweedie loss, or None for another loss.
        exposure: The index of the exposure column, on which no tree splits; or None.
    """

    categories: tuple[int | None, ...]
    classes: int
    variance_power: float | None = None
    exposure: int | None = None

    @property
    def outputs(self) -> int:
        """The number of margins, and of trees that grow together."""
        return output_count(self.classes)


def read_layout(schema_json: str) -> TableLayout:
    """Return the layout of the table that a model's schema describes.

    Raises:
        BoostingError: If the schema is invalid, or has too many inputs or classes.
    """
    try:
        schema = json.loads(schema_json)
        categories = tuple(
            len(column["words"]) if "words" in column else None for column in schema["inputs"]
        )
        classes = len(schema["output"].get("classes", ()))
        link, names = schema.get("log_link", {}), [c.get("name") for c in schema["inputs"]]
        exposure = names.index(link["exposure"]) if "exposure" in link else None
    except (ValueError, TypeError, KeyError, AttributeError):
        raise BoostingError("boosted trees need a model with the schema of a table") from None
    if not 0 < len(categories) <= MAX_INPUTS:
        raise BoostingError(
            f"boosted trees need 1 to {MAX_INPUTS:,} input columns, got {len(categories):,}"
        )
    if classes > MAX_CLASSES:
        raise BoostingError(
            f"boosted trees support at most {MAX_CLASSES} classes, got {classes:,}; "
            "merge classes, or use the MLP"
        )
    return TableLayout(categories, classes, link.get("variance_power"), exposure)
