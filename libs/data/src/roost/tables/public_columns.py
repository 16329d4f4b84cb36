"""A public description of a table's columns: names, category levels and numeric bounds.

It comes from a sample that may be published, so building a model from it, or any other request to
the devices, reveals nothing about their rows.
"""

import json
import math
from dataclasses import asdict, dataclass, replace
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any, Final, Self

from roost.tables.diagnostics import AmbiguousTableError, TableError
from roost.tables.importing.importer import ImportedTable, import_table
from roost.tables.importing.label_column import PredictionType
from roost.tables.importing.preview import preview_table
from roost.tables.inference.reader import ReadOptions
from roost.tables.schemas.merge import merge_schemas
from roost.tables.schemas.schema import InputColumn, OutputColumn, Schema, SchemaSource

COLUMNS_KEY: Final = "columns"
"""The key of the description in a model's metadata."""


@dataclass(frozen=True, slots=True)
class PublicColumn:
    """One column of a public sample.

    Attributes:
        name: The column's name.
        kind: `number`, `yes/no`, `date` (days since 1970), `time` (hours), `words`, or `classes`
            for the label of a classifier.
        unit: The unit of its numbers; empty if unknown.
        levels: The sorted categories of `words` and `classes`; empty for other kinds.
        bounds: The smallest and largest value in the sample; None for categories. Devices may hold
            values outside these bounds.
        mean: The sample's mean.
        scale: The sample's standard deviation, or 1 if all values are equal.
    """

    name: str
    kind: str
    unit: str = ""
    levels: tuple[str, ...] = ()
    bounds: tuple[float, float] | None = None
    mean: float = 0.0
    scale: float = 1.0


@dataclass(frozen=True, slots=True)
class PublicColumns:
    """The columns of a public sample.

    Attributes:
        features: The columns that a model takes, sorted by name.
        label: The column that it predicts.
    """

    features: tuple[PublicColumn, ...]
    label: PublicColumn

    @classmethod
    def from_sample(cls, sample: ImportedTable) -> Self:
        """Describe a sample that `read_sample` returned.

        Raises:
            TableError: If its label has a single class, so that no device's table would fit.
        """
        if len(sample.label.classes) == 1:
            raise TableError(
                f"the sample has only one class of {sample.label.column.name}: add a row of each "
                "class that the model is to predict"
            )
        schema = merge_schemas({"sample": sample.description()})[0]
        bounds = {
            column.name: (column.minimum, column.maximum)
            for column in (*sample.features, sample.label.column)
            if column.kind != "words" and math.isfinite(column.minimum)
        }
        features = tuple(
            PublicColumn(c.name, c.kind, c.unit, c.words, bounds.get(c.name), c.mean, c.scale)
            for c in schema.inputs
        )
        out = schema.output
        if out.classes:
            return cls(features, PublicColumn(out.name, "classes", out.unit, out.classes))
        kind, limits = sample.label.column.kind, bounds.get(out.name)
        return cls(
            features, PublicColumn(out.name, kind, out.unit, (), limits, out.mean, out.scale)
        )

    def schema(self) -> Schema:
        """Return the schema of a model for tables with these columns."""
        inputs = (
            InputColumn(c.name, c.kind, c.unit, c.mean, c.scale, c.levels) for c in self.features
        )
        label = self.label
        output = OutputColumn(label.name, label.levels, label.unit, label.mean, label.scale)
        return Schema(tuple(inputs), output, SchemaSource.PUBLIC)

    def to_json(self) -> str:
        """Return the description as JSON, identical on every machine."""
        fields = {"v": 1, **asdict(self)}
        return json.dumps(fields, ensure_ascii=False, separators=(",", ":"), allow_nan=False)

    @classmethod
    def from_json(cls, text: str) -> Self:
        """Parse the output of `to_json`.

        Raises:
            TableError: If the text is something else, or comes from a newer release.
        """
        try:
            fields = json.loads(text)
            if fields["v"] != 1:
                raise TableError(
                    f"the column description has version {fields['v']}; this Roost reads version 1"
                )
            return cls(
                tuple(map(_parse_column, fields["features"])), _parse_column(fields["label"])
            )
        except (ValueError, KeyError, TypeError, AttributeError) as error:
            raise TableError(f"invalid column description: {error}") from error


def _parse_column(fields: dict[str, Any]) -> PublicColumn:
    column = PublicColumn(**fields)
    if column.bounds is not None:
        lower, upper = column.bounds
        column = replace(column, bounds=(float(lower), float(upper)))
    return replace(column, levels=tuple(column.levels))


def read_sample(
    path: Path,
    label: str | None = None,
    answers: ReadOptions | None = None,
    *,
    predict: PredictionType | None = None,
) -> ImportedTable:
    """Read a table by the rules of `import_table`, without storing its rows.

    Args:
        path: The file.
        label: The column to predict; if None, Roost guesses the label column.
        answers: How to read the file, where that is ambiguous.
        predict: Whether the label holds classes or a number; None decides by its values.

    Raises:
        AmbiguousTableError: If the file can be read in more than one way.
        TableError: If the file is not a table, or has nothing to train on.
        OSError: If the file cannot be read.
    """
    if label is not None:
        with TemporaryDirectory(prefix="roost-sample-") as folder:
            return import_table(path, Path(folder, "data"), label, answers, predict=predict)
    preview = preview_table(path, answers or ReadOptions(), predict=predict)
    if preview.questions:
        raise AmbiguousTableError(path.name, list(preview.questions))
    if not isinstance(preview.imported, ImportedTable):
        raise TableError(f"cannot tell which column of {path.name} to predict: specify --label")
    return preview.imported
