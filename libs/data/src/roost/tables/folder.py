"""The files in an imported table's folder (rules TABLE-005 to TABLE-010)."""

import errno
import json
import os
import secrets
import shutil
import sys
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any, Final

DESCRIPTION: Final = "table.json"
PLAIN_FEATURES: Final = "x.npy"
FEATURES: Final = "features.npy"
LABELS: Final = ("y.npy", "label.npy")
SUBJECTS: Final = "subjects.npy"
ANALYSIS: Final = "analysis.json"
ANALYSIS_VALUES: Final = "analysis.npy"
ANALYSIS_SUBJECTS: Final = "analysis_subjects.npy"
TAG: Final = ".roost-tag"
"""The file that names the table's data dictionary. The proplet announces its text."""
TABLE_FILES: Final = (
    SUBJECTS,
    ANALYSIS_SUBJECTS,
    ANALYSIS_VALUES,
    PLAIN_FEATURES,
    FEATURES,
    DESCRIPTION,
    ANALYSIS,
    *LABELS,
    TAG,
)
"""The files that a table's folder may contain, in the order of installation.

Readers need the descriptions and labels, so an interrupted import never looks complete.
"""
_STAGING_PREFIX: Final = ".import-"
_ABANDONED_AFTER_S: Final = 3600


def has_person_ids(folder: Path) -> bool:
    """Return whether a folder holds a table that was imported with an id."""
    return (folder / SUBJECTS).exists() or (folder / ANALYSIS_SUBJECTS).exists()


def history_directory(folder: Path) -> Path:
    """Return the private directory for a table's appends, which no task can mount."""
    folder = folder.absolute()
    return folder.with_name(f".{folder.name}.history")


@contextmanager
def naming_full_disk(destination: Path) -> Iterator[None]:
    """Add the destination to errors about disk space, which name no file."""
    try:
        yield
    except OSError as error:
        if error.filename is None and error.errno in (errno.ENOSPC, errno.EDQUOT, errno.EFBIG):
            error.filename = str(destination)
        raise


@contextmanager
def staging_directory(folder: Path) -> Iterator[str]:
    """Create a temporary directory beside a folder, and delete those of killed imports."""
    folder.parent.mkdir(parents=True, exist_ok=True)
    for other in folder.parent.glob(f"{_STAGING_PREFIX}*"):
        with suppress(OSError):  # It belongs to another user, or its import has just finished.
            modified = max(path.stat().st_mtime for path in (other, *other.iterdir()))
            if time.time() - modified > _ABANDONED_AFTER_S:
                shutil.rmtree(other)
    with (
        naming_full_disk(folder),
        TemporaryDirectory(prefix=_STAGING_PREFIX, dir=folder.parent) as staging,
    ):
        yield staging


def write_json(path: Path, content: Mapping[str, Any]) -> None:
    """Write one of the folder's JSON files."""
    text = json.dumps(content, ensure_ascii=False, indent=1, allow_nan=False)
    path.write_text(text, encoding="utf-8")


def write_analysis_metadata(
    folder: Path, rows: int, people: int | None, columns: Sequence[Mapping[str, Any]] | None
) -> str:
    """Write ``analysis.json`` and return its new snapshot id.

    Args:
        folder: The table's folder.
        rows: The number of rows for analysis.
        people: The number of their people; None if the table has no id.
        columns: The columns of ``analysis.npy``; None if analyses read the training files.
    """
    snapshot = secrets.token_hex(16)
    fields = {"v": 1, "snapshot": snapshot, "rows": rows, "people": people, "columns": columns}
    write_json(folder / ANALYSIS, {k: value for k, value in fields.items() if value is not None})
    return snapshot


def install_table(staging: Path, folder: Path) -> None:
    """Move a table's files into a folder, replacing any table there, and flush them to disk."""
    folder.mkdir(exist_ok=True)
    new = [name for name in TABLE_FILES if (staging / name).exists()]
    for name in new:
        sync_to_disk(staging / name)
    for name in (*reversed(TABLE_FILES), "dataset.json"):  # The last describes other kinds of data.
        (folder / name).unlink(missing_ok=True)
    for name in new:
        (staging / name).replace(folder / name)
    sync_to_disk(folder)
    sync_to_disk(folder.parent)


def install_file(staged: Path, file: Path) -> None:
    """Replace a file atomically, and flush it to disk."""
    sync_to_disk(staged)
    staged.replace(file)
    sync_to_disk(file.parent)


def sync_to_disk(path: Path) -> None:
    """Flush a file or a directory listing to disk, so that it survives a power loss."""
    if sys.platform == "win32":  # Windows cannot open directories.
        return
    handle = os.open(path, os.O_RDONLY)
    try:
        os.fsync(handle)
    finally:
        os.close(handle)
