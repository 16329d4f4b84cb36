"""The dashboard's page as it is checked in: small, strict, and what its sources build."""

import json
import shutil
import subprocess

import pytest
from roost.coordinator.core.aggregation.strategy_loader import strategy_names
from roost.dashboard.adapters.app import PAGE_DIR

from tests.support.built_pages import ROOT, checked_page, read
from tests.support.waiting import DEADLINE_S

from .conftest import DashboardHarness

WEB = ROOT / "web" / "dashboard"
MAX_INITIAL_BYTES = 150_000
MAX_ON_DEMAND_BYTES = 50_000


def test_built_dashboard_is_complete_and_within_size_limits() -> None:
    """Every referenced file exists, and there is no inline script or style."""
    built = checked_page(PAGE_DIR)
    initial = {place.removeprefix("./") for place in read(PAGE_DIR / "index.html").places}
    assert sum(len(built[name]) for name in initial) < MAX_INITIAL_BYTES
    assert max(len(built[name]) for name in built.keys() - initial) < MAX_ON_DEMAND_BYTES


def test_content_security_policy_blocks_foreign_code_and_framing(harness: DashboardHarness) -> None:
    found = harness.call("GET", "/")
    assert found.status_code == 200
    policy = found.headers["content-security-policy"]
    assert "default-src 'none'" in policy
    assert "frame-ancestors 'none'" in policy
    assert "unsafe" not in policy


def test_javascript_unit_tests_pass() -> None:
    node = shutil.which("node")
    if node is None:
        pytest.skip("SKIPPED LOUDLY: Node is not installed, the page's words were not tested")
    tests = sorted((WEB / "src").rglob("*.test.js"))
    ended = subprocess.run(
        [node, "--test", *tests],
        capture_output=True,
        text=True,
        check=False,
        timeout=2 * DEADLINE_S,
    )
    assert ended.returncode == 0, ended.stdout


def test_start_form_offers_all_built_in_strategies() -> None:
    form = (WEB / "src" / "learning" / "start.jsx").read_text()
    line = next(each for each in form.splitlines() if each.startswith("const STRATEGIES = "))
    assert json.loads(line.partition(" = ")[2].rstrip(";")) == strategy_names()
