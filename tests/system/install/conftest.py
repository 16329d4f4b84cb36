"""Fixtures that build Roost's wheel."""

import shutil
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.uv import built_wheel


@pytest.fixture(scope="module")
def public_dir() -> Iterator[Path]:
    """Return a folder that other users can enter, unlike pytest's folders."""
    folder = Path(tempfile.mkdtemp(prefix="roost-install-"))
    folder.chmod(0o755)
    yield folder
    shutil.rmtree(folder)


@pytest.fixture(scope="module")
def wheel() -> Path:
    """The wheel, built from the repository's root."""
    return built_wheel()
