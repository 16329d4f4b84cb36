"""Reading SPSS, Stata and SAS files with their value labels, through the optional pyreadstat."""

import itertools
import re
from collections.abc import Callable, Iterable, Iterator, Mapping
from functools import partial
from pathlib import Path
from typing import Any, Final

from roost.tables.diagnostics import ImportNote, TableError
from roost.tables.files.value_labels import ValueLabels

_FORMATS: Final = (
    (rb"\$FL[23]", "an SPSS file", "read_sav"),
    (rb"(?s:.{0,200}SPSS PORT FILE|.{400,500}SPSSPORT)", "an SPSS portable file", "read_por"),
    (rb"<stata_dta>|[l-s][\x01\x02]\x01\x00", "a Stata file", "read_dta"),
    (rb"\x00{12}\xc2\xea\x81\x60", "a SAS file", "read_sas7bdat"),
    (rb"HEADER RECORD\*{7}LIB", "a SAS transport file", "read_xport"),
)
SIGNATURE: Final = b"|".join(pattern for pattern, *_ in _FORMATS)
"""The pattern of these formats' leading bytes."""
_CHUNK_CELLS: Final = 4_000_000
_MAX_UNLABELED: Final = 1000
_Reader = Callable[..., tuple[dict[str, list[Any]], Any]]


def labeled_rows(
    path: Path, _sheet: str | None, notes: list[ImportNote], choices: ValueLabels | None = None
) -> Iterator[Iterable[Any]]:
    """Yield the variable names, then each row. User-defined missing values are missing.

    Raises:
        TableError: If pyreadstat is not installed, or the file is corrupt.
        OSError: If the file cannot be read.
    """
    with path.open("rb") as file:
        start = file.read(1024)
    _, kind, function = next(entry for entry in _FORMATS if re.match(entry[0], start))
    try:
        import pyreadstat  # noqa: PLC0415 - an extra
    except ImportError:
        raise TableError(
            f"{path.name} is {kind} and needs a reader: pip install pyreadstat, or save it as CSV"
        ) from None
    read = partial(getattr(pyreadstat, function), str(path), output_format="dict")
    try:
        metadata = read(metadataonly=True)[1]
        names, labels = metadata.column_names, metadata.variable_value_labels
        catalogs = (path.with_suffix(".sas7bcat"), path.with_name("formats.sas7bcat"))
        if "SAS" in kind and (catalog := next(filter(Path.is_file, catalogs), None)):
            formats = pyreadstat.read_sas7bcat(str(catalog), output_format="dict")[1].value_labels
            formats = {_format_name(name): codes for name, codes in formats.items()}
            labels = {
                name: formats.get(_format_name(used or ""), {})
                for name, used in metadata.original_variable_types.items()
            }
        choices = choices or ValueLabels()
        labels = {n: labels.get(n, {}) for n in names if labels.get(n) or choices.applied.get(n)}
        for name, values in _distinct_values(read, labels).items():
            if not choices.decide(name, labels[name], values):
                del labels[name]
        notes += choices.pop_notes()
        yield names
        for chunk in _read_chunks(read, names):
            for name, codes in labels.items():
                chunk[name] = [codes.get(value) or value for value in chunk[name]]
            yield from zip(*(chunk[name] for name in names), strict=True)
    except (
        pyreadstat.ReadstatError,
        pyreadstat.PyreadstatError,
        ValueError,
        OverflowError,
    ) as error:
        raise TableError(
            f"{path.name} is {kind} that cannot be read ({error}); save it again, or as CSV"
        ) from error


def _read_chunks(read: _Reader, names: list[str]) -> Iterator[dict[str, list[Any]]]:
    if not names:
        return
    size = max(1, _CHUNK_CELLS // len(names))
    for offset in itertools.count(0, size):
        chunk = read(usecols=names, row_offset=offset, row_limit=size)[0]
        yield chunk
        if len(chunk[names[0]]) < size:
            return


def _format_name(text: str) -> str:
    """Return the name of a SAS format without its width, such as `$SEX` for `$sex8.`."""
    return text.rstrip("0123456789.").upper()


def _distinct_values(read: _Reader, labels: Mapping[str, Mapping[Any, str]]) -> dict[str, set[Any]]:
    """Return each variable's labeled values, and a limited number of its other values."""
    distinct = {name: set[Any]() for name in labels}
    for chunk in _read_chunks(read, list(labels)):
        for name, codes in labels.items():
            values = distinct[name].union(chunk[name]) - {None, ""}
            unlabeled = itertools.islice(values - codes.keys(), _MAX_UNLABELED)
            distinct[name] = (values & codes.keys()).union(unlabeled)
    return distinct
