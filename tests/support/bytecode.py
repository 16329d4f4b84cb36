"""Reuse of this environment's bytecode in copies of the source tree and in new environments."""

import struct
import sys
from collections.abc import Sequence
from contextlib import suppress
from importlib.util import MAGIC_NUMBER, cache_from_source
from pathlib import Path


def reuse_bytecode(folder: Path, originals: Sequence[Path | str] | None = None) -> None:
    """Give each module below `folder` the bytecode of an identical module, if that has any.

    Python would compile the same bytecode on the first import, which takes seconds for Roost.

    Args:
        folder: A `site-packages` folder, or a copy of a source tree.
        originals: The folders that have the same modules at the same relative paths. None stands
            for this process's import path.
    """
    modules = list(folder.rglob("*.py"))
    counterparts = {}
    for package in {module.parent for module in modules}:
        candidates = (Path(root, package.relative_to(folder)) for root in originals or sys.path)
        counterparts[package] = [path for path in candidates if (path / "__pycache__").is_dir()]
    for module in modules:
        for package in counterparts[module.parent]:
            with suppress(FileNotFoundError):
                _copy_bytecode(package / module.name, module)


def _copy_bytecode(original: Path, module: Path) -> None:
    bytecode, header = Path(cache_from_source(original)).read_bytes(), _header(original)
    if bytecode.startswith(header) and original.read_bytes() == module.read_bytes():
        copy = Path(cache_from_source(module))
        copy.parent.mkdir(exist_ok=True)
        copy.write_bytes(_header(module) + bytecode.removeprefix(header))


def _header(module: Path) -> bytes:
    """Return the first bytes of a module's bytecode file, if that is up to date (PEP 552)."""
    status = module.stat()
    return MAGIC_NUMBER + struct.pack("<3I", 0, int(status.st_mtime), status.st_size)
