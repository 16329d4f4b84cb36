"""A result's table as a CSV or Markdown file."""

import io
import re
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import Final

from roost.chassis.csv_output import write_rows
from roost.client.errors import UsageError
from roost.stats.text import Fields, printable

_MARKUP: Final = re.compile(r"[\\`*_\[\]<>|&~$]")


def check_table_file(file: Path) -> None:
    """Raise `UsageError` if a table could not be saved as `file`."""
    if file.suffix.lower() not in (".csv", ".md"):
        raise UsageError(f"a table's file must end in .csv or .md, got {file}")
    if not file.parent.is_dir():
        raise UsageError(f"cannot write {file}: the folder {file.parent} does not exist")


def save_table(file: Path, rows: Sequence[Fields], notes: Iterable[str]) -> None:
    """Write rows in the format of the file's suffix. Only Markdown has room for the notes."""
    check_table_file(file)
    keys = [*dict.fromkeys(key for row in rows for key in row)]
    lines: list[Sequence[object]] = [keys, *([row.get(key) for key in keys] for row in rows)]
    text = io.StringIO()
    if file.suffix.lower() == ".csv":
        text.write("\ufeff")  # Excel needs it to recognize UTF-8.
        write_rows(text, lines)
    else:
        lines.insert(1, ["---"] * len(keys))
        text.writelines(f"| {' | '.join(map(_escape, line))} |\n" for line in lines)
        text.writelines(f"\n{_escape(note)}\n" for note in notes)
    try:
        file.write_text(text.getvalue(), encoding="utf-8")
    except OSError as error:
        raise UsageError(f"cannot write {file}: {error.strerror}") from error


def _escape(value: object) -> str:
    text = _MARKUP.sub(r"\\\g<0>", printable("" if value is None else str(value)))
    return re.sub("^ +", "&emsp;", text)
