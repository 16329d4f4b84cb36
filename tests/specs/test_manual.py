"""The manual's index is complete, its pages work offline, and its terms are consistent."""

import re
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]
DOCS = ROOT / "docs"


@pytest.mark.parametrize("listing", ["index.md", "mkdocs.yml"])
def test_every_page_is_listed(listing: str):
    text = (DOCS / listing).read_text("utf-8")
    entries = text[text.index("nav:" if listing == "mkdocs.yml" else "## Getting started") :]
    listed = re.findall(r"[\w./-]+\.md", entries)
    pages = {page.relative_to(DOCS).as_posix() for page in DOCS.glob("*/**/*.md")}
    assert pages - set(listed) == set()


def test_diagrams_are_local_images():
    """The site's theme would load Mermaid from a CDN."""
    remote = re.compile(r"```mermaid|!\[[^]]*\]\(https?:")
    pages = [ROOT / "README.md", *DOCS.rglob("*.md"), *ROOT.glob("specs/**/*.md")]
    assert [page for page in pages if remote.search(page.read_text("utf-8"))] == []


def test_tutorials_take_values_from_commands_without_text_filters():
    pages = [*DOCS.glob("getting-started/*.md"), *ROOT.glob("examples/**/README.md")]
    text_filter = re.compile(r"\|[\s\\]*(?:grep|sed|awk|cut)\b.*")
    assert [line for page in pages for line in text_filter.findall(page.read_text("utf-8"))] == []


def test_manual_and_help_say_dataset_instead_of_mount():
    """Names in code spans and blocks keep the protocol's word, which the glossary explains."""
    texts = {
        page: re.sub(r"(?s)```.*?```|`[^`]*`", "", page.read_text("utf-8"))
        for page in [*DOCS.rglob("*.md"), *ROOT.glob("examples/**/README.md")]
    }
    commands = ROOT / "cli/COMMANDS.md"
    texts[commands] = commands.read_text("utf-8")
    mount = re.compile(r"\bmounts?\b(?!\.toml|\s+point)", re.IGNORECASE)
    assert [page.name for page, text in texts.items() if mount.search(text)] == ["glossary.md"]
