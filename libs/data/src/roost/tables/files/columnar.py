"""Reading the rows of Parquet, Feather and ORC files.

This requires pyarrow, an optional dependency.
"""

from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Any, Final

from roost.tables.diagnostics import ImportNote, TableError

_FORMATS: Final = {b"PAR1": "Parquet", b"ARRO": "Feather", b"ORC": "ORC"}
"""The format names by magic bytes."""
_ROWS: Final = 10_000


def columnar_rows(
    path: Path, _sheet: str | None, _notes: list[ImportNote]
) -> Iterator[Iterable[Any]]:
    """Yield the column names, then each row.

    Raises:
        TableError: If pyarrow is not installed, or the file is corrupt.
        OSError: If the file cannot be read.
    """
    with path.open("rb") as file:
        start = file.read(4)
    kind = next(name for magic, name in _FORMATS.items() if start.startswith(magic))
    try:
        import pyarrow as pa  # noqa: PLC0415 - an extra
        from pyarrow import dataset  # noqa: PLC0415 - an extra
    except ImportError:
        raise TableError(
            f"{path.name} is a {kind} file. Save it as CSV, or install the reader: "
            "pip install pyarrow"
        ) from None
    try:
        table = dataset.dataset(path, format=kind.lower())
        yield table.schema.names
        for batch in table.to_batches(batch_size=_ROWS, batch_readahead=1, use_threads=False):
            yield from zip(*map(_cells, batch.columns), strict=True)
    except (pa.ArrowException, OSError) as error:
        message = f"{path.name} is corrupt or truncated: save or download it again ({error})"
        raise TableError(message) from error


def _cells(column: Any) -> list[Any]:
    """Convert a column to Python values, truncating nanoseconds, which Python cannot represent."""
    import pyarrow as pa  # noqa: PLC0415 - an extra

    kind = column.type
    if pa.types.is_timestamp(kind):
        column = column.cast(pa.timestamp("us", kind.tz), safe=False)
    elif pa.types.is_duration(kind):
        column = column.cast(pa.duration("us"), safe=False)
    elif pa.types.is_time64(kind):
        column = column.cast(pa.time64("us"), safe=False)
    cells = column.to_pylist()
    if pa.types.is_binary(kind) or pa.types.is_large_binary(kind):  # Some writers use it for text.
        return [cell and cell.decode(errors="replace") for cell in cells]
    return list(cells)
