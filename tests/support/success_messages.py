"""A marker for the tests that break the condition of a success message."""

from __future__ import annotations

import re
from collections.abc import Callable
from pathlib import Path
from typing import TypeVar

Test = TypeVar("Test", bound=Callable[..., None])
_NAMED = re.compile(r"^@breaks\(([^)]*)\)", re.MULTILINE)


def breaks(*names: str) -> Callable[[Test], Test]:
    """Say which sentences a test sees, and sees no more once their thing is broken."""
    del names  # `tried` reads them: not every run collects every test
    return lambda test: test


def tried(tests: Path) -> set[str]:
    """Return the names of all sentences that a test below this folder breaks."""
    texts = (file.read_text(encoding="utf-8") for file in sorted(tests.rglob("test_*.py")))
    return {
        name for text in texts for said in _NAMED.findall(text) for name in re.findall(r"\w+", said)
    }
