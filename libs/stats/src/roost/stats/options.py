"""The options that all analyses share."""

import math
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Final, Self, TypedDict, Unpack

from roost.client.errors import UsageError
from roost.client.ids import require_id
from roost.protocol.task.request import MAX_DEADLINE_S
from roost.tables import PublicColumns, TableError, read_sample

_MAX_ROWS: Final = 1000
_MAX_COUNT: Final = 10**9
_EPSILON_RANGE: Final = (0.01, 100.0)
DEFAULT_MIN_COUNT: Final = 5
MAX_HOLDOUT: Final = 0.5
"""The largest share of people that a Cox model can hold out."""


class OptionArguments(TypedDict, total=False):
    """The keyword arguments that every analysis accepts. `Options` describes them."""

    where: str | Sequence[str]
    by: str | None
    devices: Sequence[str]
    per_device: bool
    min_count: int
    levels: Mapping[str, Sequence[str]]
    bounds: Mapping[str, tuple[float, float]]
    sample: str | Path | None
    epsilon: float | None
    max_rows: int
    timeout_s: float
    progress: Callable[[str], None] | None


@dataclass(frozen=True)
class Options:
    """The rows that an analysis uses, and their protection.

    Attributes:
        data: The dataset that holds the table on each device.
        where: Conditions that rows must meet, such as `age >= 18 and sex == f`.
        by: A categorical column; the analysis is repeated for each of its categories.
        devices: The devices to include; empty for all online devices that have the dataset.
        per_device: Whether to report each device separately, which every owner must allow.
        min_count: The smallest number of people that a published count may describe. Below the
            default, the owners must consent. The default rises to what an owner requires.
        levels: The categories of columns, in order. The first is a model's reference category.
        bounds: The public range of numeric columns, for histograms and differential privacy.
        sample: A public table from which to take missing `levels` and `bounds`.
        epsilon: The differential privacy budget to spend per person; None adds no noise.
        max_rows: With `epsilon`, the number of rows of each person to use.
        timeout_s: The time that devices have for each pass over their tables, in seconds.
        progress: Receives a short description of each pass as it starts.
    """

    data: str
    where: str | Sequence[str] = ()
    by: str | None = None
    devices: Sequence[str] = ()
    per_device: bool = False
    min_count: int = DEFAULT_MIN_COUNT
    levels: Mapping[str, Sequence[str]] = field(default_factory=dict)
    bounds: Mapping[str, tuple[float, float]] = field(default_factory=dict)
    sample: str | Path | None = None
    epsilon: float | None = None
    max_rows: int = 1
    timeout_s: float = 300.0
    progress: Callable[[str], None] | None = None

    @classmethod
    def build(cls, data: str, **arguments: Unpack[OptionArguments]) -> Self:
        """Validate the options, and add the levels and bounds of the public sample.

        Raises:
            UsageError: If an option is invalid.
        """
        options = cls(require_id("dataset", data), **arguments)
        options._validate()
        return options if options.sample is None else options._with_sample(Path(options.sample))

    @property
    def filters(self) -> tuple[str, ...]:
        """The expressions of `where`."""
        return (self.where,) if isinstance(self.where, str) else tuple(self.where)

    @property
    def pooled_threshold(self) -> int:
        """The `min_count` that its sums enforce. Counts with noise have none."""
        return self.min_count if self.epsilon is None else 1

    def _validate(self) -> None:
        check_integer("min_count", self.min_count, 1, _MAX_COUNT)
        check_integer("max_rows", self.max_rows, 1, _MAX_ROWS)
        check_range("timeout_s", self.timeout_s, 0.001, MAX_DEADLINE_S)
        if self.epsilon is not None:
            check_range("epsilon", self.epsilon, *_EPSILON_RANGE)
        elif self.max_rows != 1:
            raise UsageError("max_rows applies only with epsilon; other analyses use all rows")
        if isinstance(self.devices, str):
            raise UsageError(f"devices must be a list of names, got {self.devices!r}")
        if not isinstance(self.by, str | None):
            raise UsageError(f"by must be the name of one column, got {self.by!r}")
        for name, levels in self.levels.items():
            if isinstance(levels, str) or not levels or len(set(levels)) < len(levels):
                raise UsageError(
                    f"the levels of {name!r} must be a list of distinct names, got {levels!r}"
                )
        for name, (low, high) in self.bounds.items():
            if not (low < high and math.isfinite(high - low)):
                raise UsageError(
                    f"the bounds of {name!r} must be finite and ascending, got {low:g} and {high:g}"
                )

    def _with_sample(self, file: Path) -> Self:
        try:
            public = PublicColumns.from_sample(read_sample(file))
        except TableError as error:
            raise UsageError(f"cannot use {file} as a public sample: {error}") from error
        given = {*self.levels, *self.bounds}
        columns = [c for c in (*public.features, public.label) if c.name not in given]
        levels = {c.name: c.levels for c in columns if c.levels}
        bounds = {c.name: c.bounds for c in columns if c.bounds and c.bounds[0] < c.bounds[1]}
        return replace(self, levels={**levels, **self.levels}, bounds={**bounds, **self.bounds})


def check_range(name: str, value: float, low: float, high: float) -> None:
    """Raise `UsageError` unless a number is from `low` to `high`."""
    if not low <= value <= high:
        raise UsageError(f"{name} must be from {low:,g} to {high:,g}, got {value!r}")


def check_integer(name: str, value: object, low: int, high: int) -> None:
    """Raise `UsageError` unless a value is an integer from `low` to `high`."""
    if not isinstance(value, int) or not low <= value <= high:
        raise UsageError(f"{name} must be an integer from {low:,} to {high:,}, got {value!r}")
