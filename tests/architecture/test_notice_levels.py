"""A notice's level is a field, so no code reads it from the notice's text."""

import re

from .task_side import ROOT

PARSES_LEVEL = re.compile(
    r"""(startswith|removeprefix|partition)\(["']warning:|= ["']warning: ["']"""
)


def test_no_source_parses_a_warning_prefix():
    sources = [*ROOT.glob("*/src/roost/**/*.py"), *ROOT.glob("libs/*/src/roost/**/*.py")]
    assert len(sources) > 1000
    assert [file for file in sources if PARSES_LEVEL.search(file.read_text("utf-8"))] == []
