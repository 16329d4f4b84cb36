"""Reading SPSS, Stata and SAS files with their value labels, through the optional pyreadstat."""

import itertools
import re
from collections.abc import Callable, Iterable, Iterator, Mapping
from functools import partial
from pathlib import Path
from typing import Any, Final

from roost.tables.diagnostics import ImportNote, TableError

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
_Reader = Callable[..., tuple[dict[str, list[Any]], Any]]


def labeled_rows(
    path: Path, _sheet: str | None, notes: list[ImportNote]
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
            labels = {
                name: formats.get((used or "").rstrip("0123456789."), {})
                for name, used in metadata.original_variable_types.items()
            }
        labels = _complete_labels(read, {n: codes for n, codes in labels.items() if codes}, notes)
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


def _complete_labels(
    read: _Reader, labels: Mapping[str, Mapping[Any, str]], notes: list[ImportNote]
) -> dict[str, Mapping[Any, str]]:
    """Return the labels of the variables whose every value has one, and warn of the others."""
    complete, used = dict(labels), {name: set[Any]() for name in labels}
    for chunk in _read_chunks(read, list(labels)):
        for name, codes in labels.items():
            values = set(chunk[name]) - {None, ""}
            used[name] |= values & codes.keys()
            if not values <= codes.keys():
                complete.pop(name, None)
    for name, codes in labels.items():
        if used[name] and name not in complete:
            shown = ", ".join(
                f"{str(c).removesuffix('.0')} = {codes[c]}" for c in sorted(used[name])
            )
            text = f"warning: {name} keeps its codes, because only some have labels ({shown:.200})"
            notes.append(ImportNote(f"{text}; declare any missing-value code with --missing"))
    return complete
