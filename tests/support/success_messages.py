"""A marker for the tests that break the condition of a success message."""

from __future__ import annotations

import re
from collections.abc import Callable
from pathlib import Path
from typing import TypeVar

Test = TypeVar("Test", bound=Callable[..., None])
_NAMED = re.compile(r"^@breaks\(([^)]*)\)", re.MULTILINE)


def breaks(*names: str) -> Callable[[Test], Test]:
    """Mark the success messages that a test sees, and stops seeing once their condition fails."""
    del names  # `covered_messages` reads them: not every run collects every test
    return lambda test: test


def covered_messages(tests: Path) -> set[str]:
    """Return the names of the success messages that the tests below this folder break."""
    texts = (file.read_text(encoding="utf-8") for file in sorted(tests.rglob("test_*.py")))
    return {
        name for text in texts for said in _NAMED.findall(text) for name in re.findall(r"\w+", said)
    }
