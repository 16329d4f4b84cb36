"""What a model for tables takes and gives, by the names of columns."""

import json
from dataclasses import dataclass
from enum import StrEnum
from typing import Any, Final

from roost.tables.findings import TableProblem

#: The name of a category in fewer rows than this stays on its device (``description.h``).
MIN_CATEGORY_ROWS: Final = 5


class Source(StrEnum):
    """Where the categories, means and scales of a schema come from, if not from plain summaries.

    Such a schema may lack classes that are rare on a device, whose rows are then skipped.
    """

    PUBLIC = "public"
    SECURE_SUM = "secure_sum"
    ROUNDED = "rounded"


@dataclass(frozen=True, slots=True)
class Input:
    """A column that a model learns from.

    Attributes:
        name: The column's name.
        kind: What it holds: number, yes/no, date, time or words.
        unit: Of its numbers, if known.
        mean: Is taken away from each number; a missing one counts as the mean.
        scale: What remains is divided by it.
        words: Each gets an input of its own, 1 where the row has it; a missing or new one has none.
    """

    name: str
    kind: str = "number"
    unit: str = ""
    mean: float = 0.0
    scale: float = 1.0
    words: tuple[str, ...] = ()

    @property
    def width(self) -> int:
        """How many inputs of the network it takes."""
        return len(self.words) if self.kind == "words" else 1


@dataclass(frozen=True, slots=True)
class Output:
    """The column that a model predicts.

    Attributes:
        name: The column's name.
        classes: One of these; empty for a number.
        unit: Of the number, if known.
        mean: Is added to what the network gives, after that was multiplied by the scale.
        scale: See there.
    """

    name: str
    classes: tuple[str, ...] = ()
    unit: str = ""
    mean: float = 0.0
    scale: float = 1.0


@dataclass(frozen=True, slots=True)
class Schema:
    """A model's inputs in order, and its output. It travels in the model's metadata."""

    inputs: tuple[Input, ...]
    output: Output
    source: Source | None = None

    @property
    def sizes(self) -> tuple[int, int]:
        """Inputs and outputs of the network."""
        return sum(each.width for each in self.inputs), len(self.output.classes) or 1

    def to_json(self) -> str:
        """Return the schema as a text, alike on every machine."""
        inputs = [
            {"name": each.name, "kind": each.kind, "words": each.words}
            if each.kind == "words"
            else {"name": each.name, "kind": each.kind, **_scaled(each)}
            for each in self.inputs
        ]
        out = self.output
        output = {"name": out.name, **({"classes": out.classes} if out.classes else _scaled(out))}
        told = {"v": 1, "inputs": inputs, "output": output}
        if self.source is not None:
            told["source"] = self.source
        return json.dumps(told, ensure_ascii=False, separators=(",", ":"), allow_nan=False)


def _scaled(each: Input | Output) -> dict[str, Any]:
    unit = {"unit": each.unit} if each.unit else {}
    return {**unit, "mean": each.mean, "scale": each.scale}


def schema_from_json(text: str) -> Schema:
    """Read what ``Schema.to_json`` wrote.

    Raises:
        TableProblem: it is something else, or of a newer Roost.
    """
    try:
        told = json.loads(text)
        if told["v"] != 1:
            raise TableProblem(f"the schema has version {told['v']}; this Roost knows version 1")
        inputs = [{**each, "words": tuple(each.get("words", ()))} for each in told["inputs"]]
        output = {**told["output"], "classes": tuple(told["output"].get("classes", ()))}
        source = Source(told["source"]) if "source" in told else None
        return Schema(tuple(Input(**each) for each in inputs), Output(**output), source)
    except (ValueError, KeyError, TypeError, AttributeError) as problem:
        raise TableProblem(f"this is no schema of a table: {problem}") from problem
