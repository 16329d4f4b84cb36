"""The pages for browsers that are checked in are what their sources build."""

import shutil
import subprocess
from pathlib import Path

import pytest
from roost.dashboard.adapters.app import PAGE_DIR as DASHBOARD
from roost.ios_bridge.adapters.web_page import FOLDER as PHONE

from tests.support.built_pages import ROOT, copy_web_sources, files
from tests.support.waiting import DEADLINE_S

OLDEST_NODE = (26, 0)


def _find_npm() -> str:
    """Return npm, beside a Node that can build the page."""
    npm, node = shutil.which("npm"), shutil.which("node")
    if npm is None or node is None:
        pytest.skip("SKIPPED LOUDLY: npm is not installed, the page was not built again")
    said = subprocess.check_output([node, "--version"], text=True)
    if tuple(map(int, said.strip("v\n").split(".")[:2])) < OLDEST_NODE:
        pytest.skip(f"SKIPPED LOUDLY: Node is {said.strip()}, the page was not built again")
    return npm


@pytest.mark.slow
def test_checked_in_bundles_match_a_fresh_build(tmp_path: Path) -> None:
    """Also runs the type check, the linter and the tests that need npm packages."""
    npm = _find_npm()
    copy = copy_web_sources(tmp_path)

    def run(*words: str) -> subprocess.CompletedProcess[str]:
        return subprocess.run(
            [npm, *words],
            cwd=copy,
            capture_output=True,
            text=True,
            check=False,
            timeout=2 * DEADLINE_S,
        )

    fetched = run("ci", "--ignore-scripts", "--prefer-offline", "--no-audit")
    if fetched.returncode:
        assert "EUSAGE" not in fetched.stderr, fetched.stderr
        pytest.skip(f"SKIPPED LOUDLY: npm fetches nothing here: {fetched.stderr[-300:]}")
    for script in ("types", "lint", "build", "test:packages"):
        ended = run("run", script)
        assert ended.returncode == 0, ended.stdout + ended.stderr
    for page in (PHONE, DASHBOARD):
        built, kept = files(tmp_path / page.relative_to(ROOT)), files(page)
        assert built == kept, "run `npm ci && npm run build` in web"
