"""The schema of a tabular model: its input columns and its output column."""

import json
from dataclasses import asdict, dataclass, replace
from enum import StrEnum
from typing import Any, Final

from roost.tables.diagnostics import TableError

MIN_CATEGORY_ROWS: Final = 5
"""A name or a statistic about fewer people than this stays on its device (``common.h``)."""
_LINK_VERSION: Final = 2
_EXPOSURE_FLAGS: Final = {"is_exposure": True, "required": True, "is_optional": False}


class SchemaSource(StrEnum):
    """Where a schema comes from, if not from the summaries of a request without privacy options.

    Devices may have classes that such a schema lacks, and are not surveyed for them.
    """

    PUBLIC = "public"
    SECURE_SUM = "secure_sum"
    ROUNDED = "rounded"


@dataclass(frozen=True, slots=True)
class InputColumn:
    """An input column of a model.

    Attributes:
        name: The column's name.
        kind: Its type: number, yes/no, date, time or words.
        unit: The unit of its numbers, if known.
        mean: The value subtracted from each number. It also replaces missing values.
        scale: The divisor applied after subtracting the mean.
        words: The categories, one-hot encoded. A missing or unknown one is encoded as all zeros.
        required: Whether a row with a missing value or an unknown category has no prediction.
        is_raw: Whether it is encoded for trees: as one unscaled number or category index, with NaN
            for a missing value. This follows from the model, so it is not serialized.
        is_optional: Whether it is empty in a table that lacks it or has another type or unit in it.
        yes_no: The two categories that any other words for no and yes stand for, or none.
        takes_zero_one: Whether 0 and 1 in a device's column of numbers stand for `yes_no` too. Any
            other number is then missing.
        is_exposure: Whether it multiplies the prediction, and so must not be negative. This follows
            from the output's link, so it is not serialized.
    """

    name: str
    kind: str = "number"
    unit: str = ""
    mean: float = 0.0
    scale: float = 1.0
    words: tuple[str, ...] = ()
    required: bool = False
    is_raw: bool = False
    is_optional: bool = False
    yes_no: tuple[str, ...] = ()
    takes_zero_one: bool = False
    is_exposure: bool = False

    @property
    def is_unscaled(self) -> bool:
        """Whether it is numeric and has the scale 1, which a constant column gets."""
        return self.kind not in ("words", "yes/no") and self.scale == 1

    @property
    def width(self) -> int:
        """The number of network inputs that the column occupies."""
        return len(self.words) if self.kind == "words" and not self.is_raw else 1


@dataclass(frozen=True, slots=True)
class LogLink:
    """The output of a model that predicts `exposure * exp(score)` (MODEL-140).

    Attributes:
        exposure: The name of a numeric column among the schema's inputs; None for an exposure of 1.
        variance_power: The deviance that scores the model: 1 for Poisson, or between 1 and 2 for
            Tweedie. None if the prediction is not the label's mean, as for a relative risk.
    """

    exposure: str | None = None
    variance_power: float | None = None


@dataclass(frozen=True, slots=True)
class OutputColumn:
    """The column that a model predicts.

    Attributes:
        name: The column's name.
        classes: The possible classes; empty for regression.
        unit: The unit of the predicted number, if known.
        mean: The offset added to the network's scaled output.
        scale: The factor applied to the network's output before adding the mean.
        yes_no: The two classes that any other words for no and yes stand for, or none.
        link: The log link that replaces `mean` and `scale`; None for any other model.
    """

    name: str
    classes: tuple[str, ...] = ()
    unit: str = ""
    mean: float = 0.0
    scale: float = 1.0
    yes_no: tuple[str, ...] = ()
    link: LogLink | None = None


@dataclass(frozen=True, slots=True)
class Schema:
    """A model's ordered inputs and its output, stored in the model's metadata.

    `is_extended` is set once a class was added, which changes how rows are split (TABLE-076).
    """

    inputs: tuple[InputColumn, ...]
    output: OutputColumn
    source: SchemaSource | None = None
    is_extended: bool = False

    @property
    def sizes(self) -> tuple[int, int]:
        """The number of network inputs and outputs."""
        return sum(column.width for column in self.inputs), len(self.output.classes) or 1

    @property
    def exposure(self) -> InputColumn | None:
        """The column that multiplies the prediction; None if the model has no exposure."""
        name = self.output.link and self.output.link.exposure
        return next((column for column in self.inputs if column.name == name), None)

    def without_exposure(self) -> "Schema":
        """Return the schema for reading a table that needs no exposure column."""
        return replace(self, inputs=tuple(c for c in self.inputs if not c.is_exposure))

    def for_trees(self) -> "Schema":
        """Return the schema with the raw encoding that boosted trees take."""
        return replace(self, inputs=tuple(replace(c, is_raw=True) for c in self.inputs))

    def to_json(self) -> str:
        """Serialize the schema as JSON, identical on every machine."""
        inputs = [
            {"name": column.name, "kind": column.kind}
            | ({"words": column.words} if column.kind == "words" else _scaled(column))
            | ({"required": True} if column.required else {})
            for column in self.inputs
        ]
        out = self.output
        output = {"name": out.name, **({"classes": out.classes} if out.classes else _scaled(out))}
        fields = {"v": 1, "inputs": inputs, "output": output}
        if out.link is not None:  # Releases before the link refuse version 2.
            link = {key: value for key, value in asdict(out.link).items() if value is not None}
            unscaled = {key: value for key, value in output.items() if key in ("name", "unit")}
            fields |= {"v": _LINK_VERSION, "output": unscaled, "log_link": link}
        if self.source is not None:
            fields["source"] = self.source
        if self.is_extended:
            fields["extended"] = True
        # These are not keys of the columns, where earlier releases reject unknown keys.
        if optional := [column.name for column in self.inputs if column.is_optional]:
            fields["optional"] = optional
        columns: list[InputColumn | OutputColumn] = [*self.inputs, out]
        if yes_no := [[column.name, *column.yes_no] for column in columns if column.yes_no]:
            fields["yes_no"] = yes_no
        if zero_one := [column.name for column in self.inputs if column.takes_zero_one]:
            fields["zero_one"] = zero_one
        return json.dumps(fields, ensure_ascii=False, separators=(",", ":"), allow_nan=False)


def _scaled(column: InputColumn | OutputColumn) -> dict[str, Any]:
    unit = {"unit": column.unit} if column.unit else {}
    return {**unit, "mean": column.mean, "scale": column.scale}


def schema_from_json(text: str) -> Schema:
    """Parse the output of ``Schema.to_json``.

    Raises:
        TableError: If the text is not a schema, or comes from a newer release.
    """
    try:
        fields = json.loads(text)
        if fields["v"] not in (1, _LINK_VERSION):
            raise TableError(f"the schema has version {fields['v']}; upgrade Roost to read it")
        link = LogLink(**fields["log_link"]) if fields["v"] == _LINK_VERSION else None
        exposure = link and link.exposure
        yes_no = {name: (no, yes) for name, no, yes in fields.get("yes_no", ())}
        inputs: list[dict[str, Any]] = [
            {
                **column,
                "words": tuple(column.get("words", ())),
                "is_optional": column["name"] in fields.get("optional", ()),
                "yes_no": yes_no.get(column["name"], ()),
                "takes_zero_one": column["name"] in fields.get("zero_one", ()),
            }
            | (_EXPOSURE_FLAGS if column["name"] == exposure else {})
            for column in fields["inputs"]
        ]
        output = {**fields["output"], "classes": tuple(fields["output"].get("classes", ()))}
        output["yes_no"] = yes_no.get(output["name"], ())
        source = SchemaSource(fields["source"]) if "source" in fields else None
        columns = tuple(InputColumn(**column) for column in inputs)
        if exposure is not None and not any(c.is_exposure and c.kind == "number" for c in columns):
            raise TableError(f"the exposure {exposure!r} is not one of its numeric columns")
        label = OutputColumn(**output, link=link)
        return Schema(columns, label, source, fields.get("extended") is True)
    except (ValueError, KeyError, TypeError, AttributeError) as error:
        raise TableError(f"invalid table schema: {error}") from error
