"""The key and the retention limits that an owner declares for appends."""

from collections.abc import Sequence
from dataclasses import asdict, dataclass, replace
from typing import Any, Self

from roost.tables.appending.stored_rows import StoredRows
from roost.tables.diagnostics import TableError
from roost.tables.parsing.categories import CategoryLookup
from roost.wire.name_lists import quote_names


@dataclass(frozen=True)
class AppendSettings:
    """The settings of appends. None keeps the stored value, and 0 or empty removes it.

    Attributes:
        key: The columns that together identify a row.
        max_rows: The number of newest rows to keep.
        max_age_s: The age in seconds at which rows are removed.
        time_column: The column that dates each row; by default, its import does.
    """

    key: Sequence[str] | None = None
    max_rows: int | None = None
    max_age_s: int | None = None
    time_column: str | None = None

    @property
    def has_limit(self) -> bool:
        """Whether old rows are removed."""
        return bool(self.max_rows or self.max_age_s)

    def declared(self) -> dict[str, Any]:
        """Return the settings that are not None, in their stored form."""
        fields = asdict(self) | {"key": None if self.key is None else [*self.key]}
        return {name: value for name, value in fields.items() if value is not None}

    def resolve(self, stored: StoredRows, id_column: str) -> Self:
        """Return the settings with the table's spelling of each column.

        Raises:
            TableError: If they do not suit the table.
        """
        if min(self.max_rows or 0, self.max_age_s or 0) < 0:
            raise TableError("--max-rows and --max-age must not be negative")
        names = [*filter(None, [id_column]), *stored.columns]
        key = [_find_column("--key", name, names) for name in self.key or ()]
        kinds = ("date",) if self.max_age_s else ("date", "number")
        times = [name for name, entry in stored.columns.items() if entry["kind"] in kinds]
        time_column = self.time_column and _find_column("--time-column", self.time_column, times)
        if key and self.has_limit and not time_column:
            raise TableError(
                "a limit on a table with a key needs --time-column COLUMN; otherwise a later "
                "export would bring removed rows back as the newest"
            )
        return replace(self, key=key, time_column=time_column)


def _find_column(option: str, name: str, choices: Sequence[str]) -> str:
    index = CategoryLookup(choices).index_of(name)
    if index is None:
        suitable = quote_names(choices) if choices else "there are none"
        raise TableError(f"{option} must be a suitable stored column ({suitable}), got {name!r}")
    return choices[index]
