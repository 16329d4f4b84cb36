"""A notice's level is a field, so no code writes it into the notice's text, or reads it there."""

import re
from collections.abc import Iterable
from pathlib import Path

from .task_side import ROOT

PARSES_LEVEL = re.compile(r"""(startswith|removeprefix|partition)\(["']warning:""")
WRITES_LEVEL = re.compile(r"""(["'`}]|\\n) *[Ww]arning: """)
"""Matches the prefix at the start of a string, after a placeholder or after a line break."""
PYTHON_SOURCES = [*ROOT.glob("*/src/roost/**/*.py"), *ROOT.glob("libs/*/src/roost/**/*.py")]


def find_lines(files: Iterable[Path], pattern: re.Pattern[str]) -> list[str]:
    """Return the file and line number of each match."""
    return [
        f"{file.relative_to(ROOT)}:{text.count(chr(10), 0, match.start()) + 1}"
        for file in files
        if "arning:" in (text := file.read_text("utf-8"))
        for match in pattern.finditer(text)
    ]


def test_no_source_parses_a_warning_prefix():
    assert len(PYTHON_SOURCES) > 1000
    assert find_lines(PYTHON_SOURCES, PARSES_LEVEL) == []


def test_no_source_writes_a_warning_prefix():
    """Code creates a `Note.warning` or calls `warn`, and only `format_note` adds the prefix."""
    assert find_lines(PYTHON_SOURCES, WRITES_LEVEL) == []


def test_no_page_writes_the_terminals_warning_prefix():
    """The pages receive a notice's level as a field."""
    sources = list(ROOT.glob("web/*/src/**/*.js*"))
    assert len(sources) > 100
    assert find_lines(sources, re.compile(r"""["'`>] *warning: """)) == []
