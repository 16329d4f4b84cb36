"""A pytest plugin that records the small text files that the table tests import.

`test_phone_parity.py` runs them through the phone page. To record them again:

    python -m pytest -p tests.tables.fixture_recorder -m 'not hypothesis' tests/tables
"""

import json
import os
from collections import Counter
from pathlib import Path
from typing import Any

from roost import tables

FIXTURES = Path(__file__).with_name("recorded_fixtures.jsonl")
MAX_BYTES = 4000
MAX_FILES_PER_TEST = 6

_tests_by_file: dict[tuple[str, str], str] = {}
_counts = Counter[str]()


def pytest_configure() -> None:
    """Wrap `import_table` before the test modules import it."""
    original: Any = tables.import_table

    def record(path: Any, folder: Path, label: str | None = None, *args: Any, **kwargs: Any) -> Any:
        test = os.environ["PYTEST_CURRENT_TEST"]
        is_text = isinstance(path, Path) and path.suffix in (".csv", ".tsv", ".txt")
        is_text &= "test_phone_parity" not in test
        if label and is_text and path.is_file() and path.stat().st_size <= MAX_BYTES:
            _counts[test] += 1
            if _counts[test] <= MAX_FILES_PER_TEST:
                module = Path(test.partition("::")[0]).stem
                _tests_by_file.setdefault((path.read_bytes().decode("latin-1"), label), module)
        return original(path, folder, label, *args, **kwargs)

    tables.import_table = record


def pytest_sessionfinish() -> None:
    """Write one line per file: its test module, its label column and its bytes as Latin-1."""
    lines = (json.dumps([test, label, text]) for (text, label), test in _tests_by_file.items())
    FIXTURES.write_text("\n".join(sorted(lines)) + "\n")
