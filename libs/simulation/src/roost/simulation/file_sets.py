"""Sets of files as values."""

import os
import shutil
from collections.abc import Mapping
from contextlib import suppress
from io import FileIO
from pathlib import Path
from typing import TypeAlias

from roost.chassis.transfer.blobs import hard_link
from roost.wire.blob import INLINE_LIMIT

Files: TypeAlias = Mapping[str, bytes | Path]
"""Contents by relative path. A `Path` is a large, local, read-only file: see `in_memory`."""


def in_memory(files: Files) -> dict[str, bytes]:
    """Return files in a form that can be sent to another machine."""
    return {
        name: content.read_bytes() if isinstance(content, Path) else content
        for name, content in files.items()
    }


def read_files(folder: Path) -> dict[str, bytes | Path]:
    """Return the files in a folder and its subfolders, or none if it is missing."""
    files: dict[str, bytes | Path] = {}
    with suppress(FileNotFoundError), os.scandir(folder) as entries:
        for entry in entries:
            if entry.is_dir():
                inner = read_files(folder / entry.name)
                files |= {f"{entry.name}/{name}": content for name, content in inner.items()}
            elif entry.stat().st_size > INLINE_LIMIT:
                files[entry.name] = folder / entry.name
            else:
                with FileIO(entry) as file:
                    files[entry.name] = file.readall()
    return files


def write_files(folder: Path, files: Files) -> None:
    """Create a folder with files. Large ones are hard-linked if possible."""
    folder.mkdir(parents=True)
    for name, content in files.items():
        path = folder / name
        if "/" in name:
            path.parent.mkdir(parents=True, exist_ok=True)
        if not isinstance(content, Path):
            path.write_bytes(content)
        elif not hard_link(content, path):
            shutil.copyfile(content, path)
