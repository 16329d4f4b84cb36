"""If a test runs the commands of a guide, it compares the output that the guide shows."""

import re

import pytest

from tests.support.tutorial import Block, Page
from tests.support.uv import ROOT

PAGES = [ROOT / "README.md", *sorted(ROOT.glob("docs/guides/**/*.md"))]


@pytest.fixture(scope="module")
def sources() -> list[str]:
    """The text of each test module that reads a page."""
    texts = (path.read_text("utf-8") for path in ROOT.glob("tests/**/*.py"))
    return [text for text in texts if "Page(" in text]


def is_run_by_a_test(block: Block) -> bool:
    """Return whether a block is a step, or has a marker `not run` that refers to a test."""
    return bool(block.step) or "test" in block.markers.get("not run", "")


def is_compared(page: Page, name: str, source: str) -> bool:
    """Return whether a module reads the page and compares the output with this name."""
    # Only a `Tutorial` compares the steps that it runs.
    methods = "check|shows|run" if "Tutorial(" in source else "check|shows"
    call = rf'\.({methods})\(\s*("[\w ]+", )*"{name}"'
    path = page.path.relative_to(ROOT).as_posix().removeprefix("docs/")
    return f'{path}"' in source and re.search(call, source) is not None


def test_every_output_below_tested_commands_has_a_name_or_an_exemption():
    unmarked = [
        f"{path.name}: {block.above.text}"
        for path in PAGES
        for block in Page(path).blocks
        if block.language == "text" and block.above and is_run_by_a_test(block.above)
        if not block.output_name and "not compared" not in block.markers
    ]
    assert unmarked == [], "add `<!-- output: NAME -->` or `<!-- not compared: REASON -->`"


def test_every_named_output_is_compared_by_a_test(sources):
    uncompared = [
        f"{page.path.name}: {name}"
        for page in map(Page, PAGES)
        for name in page.outputs
        if not any(is_compared(page, name, source) for source in sources)
    ]
    assert uncompared == [], 'call `Page.check("NAME", output)` in the test that runs the step'
