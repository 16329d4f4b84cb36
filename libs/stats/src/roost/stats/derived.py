"""Derived columns, which each device computes from its own rows (STAT-014)."""

import importlib
import math
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Final

from roost.client.errors import UsageError

MAX_DEGREE: Final = 6
MAX_KNOTS: Final = 32
_MAX_COLUMNS: Final = 64
_COLUMN_KEYS: Final = ("column", "time", "entry")


@dataclass(frozen=True)
class Derived:
    """One operation on columns of the table, constants and other derived columns.

    Attributes:
        name: The name by which a query refers to the result.
        op: The guest's operator.
        args: The operands. A string names a column of the table.
        options: The operator's further keys, with their values.
    """

    name: str
    op: str
    args: tuple["Derived | str | float", ...]
    options: tuple[tuple[str, Any], ...] = ()

    @classmethod
    def of(cls, op: str, *args: "Derived | str | float") -> "Derived":
        """Return an arithmetic operation or a function, named after its expression."""
        names = [a.name if isinstance(a, Derived) else repr(a) for a in args]
        return cls(f"({f' {op} '.join(names)})" if args[1:] else f"{op}({names[0]})", op, args)

    def steps(self) -> Iterator["Derived"]:
        """Yield the operations in the order in which they are computed."""
        for arg in self.args:
            if isinstance(arg, Derived):
                yield from arg.steps()
        yield self

    @property
    def columns(self) -> list[str]:
        """The columns of the table that are read."""
        return [*dict.fromkeys(a for step in self.steps() for a in step.args if isinstance(a, str))]

    @property
    def degree(self) -> int:
        """The degree in the table's columns, where a divisor counts like a factor."""
        degrees = [a.degree if isinstance(a, Derived) else isinstance(a, str) for a in self.args]
        if self.op == "^" and isinstance(exponent := self.args[1], float):
            return degrees[0] * math.ceil(exponent)
        return sum(degrees) if self.op in ("*", "/") else max(degrees)

    @property
    def is_linear(self) -> bool:
        """Whether it is a weighted sum of columns, which is defined for every row."""
        return self.degree == 1 and all(
            step.op in ("+", "-", "*")
            or (step.op == "/" and isinstance(step.args[1], float) and step.args[1] != 0)
            for step in self.steps()
        )

    def to_query(self) -> dict[str, Any]:
        """Return the guest's form of the last operation."""
        args = [a.name if isinstance(a, Derived) else a for a in self.args]
        return {"name": self.name, "op": self.op, "args": args, **dict(self.options)}


def definitions(query: Mapping[str, Any], known: Mapping[str, Derived]) -> dict[str, Any]:
    """Return the key `derived` for the columns that a query names; empty if it needs none.

    Raises:
        UsageError: If it needs too many.
    """
    used = [known[name] for name in _column_names(query) if name in known] if known else []
    steps = {step.name: step.to_query() for column in used for step in column.steps()}
    if len(steps) > _MAX_COLUMNS:
        raise UsageError(
            f"the formula needs {len(steps)} arithmetic operations and spline terms; the limit is "
            f"{_MAX_COLUMNS}"
        )
    return {"derived": [*steps.values()]} if steps else {}


def _column_names(value: Any, key: str = "") -> Iterator[str]:
    if isinstance(value, Mapping):
        for name, item in value.items():
            yield from _column_names(item, name)
    elif isinstance(value, list):
        for item in value:
            yield from _column_names(item)
    elif key in _COLUMN_KEYS:
        yield value


def natural_spline(name: str, source: Derived | str, knots: Sequence[float]) -> list[Derived]:
    """Return the basis of R's `ns`. `knots` ascend, and include the two boundary knots."""
    import numpy as np  # noqa: PLC0415 - roost-board has no NumPy

    points = np.array(knots)
    splines = importlib.import_module("scipy.interpolate").BSpline(
        np.pad(points, 3, mode="edge"), np.eye(len(points) + 2)[:, 1:], 3
    )
    # The combinations of B-splines that have no curvature at the boundary knots.
    natural = np.linalg.qr(splines(points[[0, -1]], nu=2).T, mode="complete")[0][:, 2:]
    # A natural spline is determined by its values at the knots.
    cubics = np.maximum(points[1:, None] - points[:-1], 0) ** 3 / (points[-1] - points[:-1])
    guest_basis = np.column_stack([points[1:] - points[0], cubics[:, :-1] - cubics[:, -1:]])
    weights = np.linalg.solve(guest_basis, splines(points[1:]) @ natural)
    return [
        Derived(f"{name}{n}", "spline", (source,), (("knots", (*knots,)), ("coefficients", (*w,))))
        for n, w in enumerate(weights.T.tolist(), 1)
    ]
