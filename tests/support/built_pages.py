"""Checks that the committed web pages are complete and satisfy a strict content policy."""

import shutil
from html.parser import HTMLParser
from pathlib import Path

ROOT = Path(__file__).parents[2]


class PageParser(HTMLParser):
    """Collects what a page refers to, and what a strict policy forbids."""

    def __init__(self) -> None:
        super().__init__()
        self.places: list[str] = []
        self.forbidden: list[str] = []
        self.testids: set[str] = set()
        self._script = False

    def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        """Take a tag's attributes."""
        found = dict(attrs)
        self._script = tag in {"script", "style"}
        for name, value in attrs:
            if name == "style" or name.startswith("on"):
                self.forbidden.append(f"{tag} {name}")
            if name in {"src", "href"} and value and not value.startswith("#"):
                self.places.append(value)
            if name == "data-testid" and value:
                self.testids.add(value)
        if tag == "style" or (tag == "script" and "src" not in found):
            self.forbidden.append(tag)

    def handle_data(self, data: str) -> None:
        """Take text; a script's own is forbidden."""
        if self._script and data.strip():
            self.forbidden.append(data)


def read(place: Path) -> PageParser:
    """Read an HTML file."""
    reader = PageParser()
    reader.feed(place.read_text(encoding="utf-8"))
    return reader


def files(folder: Path) -> dict[str, bytes]:
    """Return all files of a folder."""
    return {
        path.relative_to(folder).as_posix(): path.read_bytes()
        for path in sorted(folder.rglob("*"))
        if path.is_file()
    }


def checked_page(folder: Path) -> dict[str, bytes]:
    """Return a built page; fail if it lacks a file, or has what a strict policy forbids."""
    built = files(folder)
    page = read(folder / "index.html")
    assert page.forbidden == []
    assert {place.removeprefix("./") for place in page.places} <= set(built)
    assert not any("//" in place for place in page.places), "others' servers are not asked"
    return built


def copy_web_sources(folder: Path) -> Path:
    """Copy `web` into a folder, with links to the other directories that its build reads."""
    for name in ("specs", "client-wasm", "libs", "examples", "tests"):
        (folder / name).symlink_to(ROOT / name)
    ignored = shutil.ignore_patterns("node_modules", "dist", "*.tgz")
    return shutil.copytree(ROOT / "web", folder / "web", ignore=ignored)
