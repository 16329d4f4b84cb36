"""Expensive files, such as Roost's wheel, that all workers of a run share."""

import os
import shutil
import sys
import tempfile
from collections.abc import Callable
from pathlib import Path

import pytest

_FOLDER = "TESTS_SHARED_BUILDS"


def pytest_configure(config: pytest.Config) -> None:
    """Create the folder in the main process. Workers inherit its path."""
    if not hasattr(config, "workerinput"):
        folder = os.environ[_FOLDER] = tempfile.mkdtemp(prefix="roost-builds-")
        Path(folder).chmod(0o755)  # Root's sandboxed programs run as nobody.
        config.add_cleanup(lambda: shutil.rmtree(folder, ignore_errors=True))


def build_once(name: str, build: Callable[[Path], object]) -> Path:
    """Return a folder that other users can read, which the first caller has filled with `build`."""
    folder = Path(os.environ[_FOLDER], name)
    is_built = folder.with_name(f"{name}.done")
    with folder.with_name(f"{name}.lock").open("a") as lock:
        if sys.platform != "win32":
            os.lockf(lock.fileno(), os.F_LOCK, 0)
        if not is_built.exists():
            shutil.rmtree(folder, ignore_errors=True)  # An earlier build may have failed.
            folder.mkdir()
            folder.chmod(0o755)
            build(folder)
            is_built.touch()
    return folder
