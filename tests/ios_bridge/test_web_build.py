"""The page for phones as it is checked in: small, strict, and what its sources build."""

import json
import re
import runpy
from pathlib import Path

from roost.chassis.installed_purposes import load_purposes
from roost.ios_bridge.adapters.web_page import FOLDER, TYPES

from tests.support.built_pages import ROOT, checked_page, read

WEB = ROOT / "web" / "phone"
MAX_BYTES = 1_000_000


def test_built_page_is_complete_and_within_the_size_limit() -> None:
    built = checked_page(FOLDER)
    assert 0 < sum(len(built[name]) for name in built if not name.endswith(".wasm")) < MAX_BYTES
    assert {Path(name).suffix for name in built} <= set(TYPES), "a file that is not served"
    icons = json.loads(built["manifest.webmanifest"])["icons"]
    assert {icon["src"] for icon in icons} <= set(built)


def test_page_holds_both_current_builds_of_each_guest() -> None:
    """PHONE-065."""
    modules = set()
    for script in ("client-wasm/build.py", "libs/tasks/build.py"):
        guest = runpy.run_path(str(ROOT / script))["GUEST"]
        for build in (guest, guest.without_simd()):
            assert build.source_digest() in build.record.read_text(), "run `make guest`"
            modules.add(build.module.read_bytes())
    is_current = {path.read_bytes() for path in FOLDER.rglob("*.wasm")} == modules
    assert is_current, "run `npm ci && npm run build` in web"


def test_page_holds_the_current_catalog_of_purposes() -> None:
    """PHONE-100."""
    (script,) = FOLDER.glob("assets/index-*.js")
    built = re.findall(r"name:\W(\w+)\W,level:(\d+),.*?digest:\W([0-9a-f]{64})", script.read_text())
    catalog = [(each.name, str(each.level), each.guest) for each in load_purposes()]
    assert built == catalog, "run `npm ci && npm run build` in web"


def test_readme_lists_exactly_the_test_ids_of_the_page() -> None:
    source = "".join(path.read_text() for path in (WEB / "src").rglob("*.js"))
    made = set(re.findall(r'"data-testid": "([^"]+)"', source))
    digits = {f"digit-{n}" for n in range(10)}
    assert "`digit-${digit}`" in source
    readme = (WEB / "README.md").read_text()
    table = readme[readme.index("| testid |") :].split("\n\n")[0].splitlines()[2:]
    named = {name for row in table for name in re.findall(r"`([a-z0-9-]+)`", row.split("|")[1])}
    assert named | digits == read(WEB / "index.html").testids | made | digits


def test_demo_data_matches_its_generator() -> None:
    """The generator samples the training digits, not the test set."""
    tool = runpy.run_path(str(WEB / "tools" / "make_demo.py"))
    assert (WEB / "src" / "data" / "demo.js").read_text() == tool["source"]()
