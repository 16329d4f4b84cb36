"""Importing a table without a label in the dashboard, and describing it."""

import random
import statistics
from collections.abc import Iterator
from pathlib import Path

import httpx
import pytest
from roost.cli import app
from roost.site.state_dir import StateDir

from tests.support.cli import up
from tests.support.ports import free_port

from .dashboards import FITS, SAID, chromium, fill
from .test_dashboard_newcomer import choose_file
from .webdriver import Browser

pytestmark = [pytest.mark.system, pytest.mark.thorough]

PEOPLE = 150
_DEVICES_REPORT = """
(window.pending ??= fetch("api/v1/proplets").then((response) => response.json()).then((page) => {
  [window.devices, window.pending] = [page.items, null];
})) && window.devices?.filter((device) => device[args[0]].includes("visits")).length === args[1]
"""
_BIN_COUNTS = """
return [...document.querySelectorAll("[data-testid=distribution-weight] td")]
  .map((cell) => parseInt(cell.textContent))
"""


@pytest.fixture
def site(tmp_path: Path) -> Iterator[tuple[Browser, StateDir, str]]:
    state = StateDir.at(tmp_path / "state")
    options = ["--proplets", 3, "--port", free_port(), "--dashboard-port", 0]
    with chromium(tmp_path) as browser, up(state, *options) as ready:
        browser.open(ready["dashboard"])
        yield browser, state, f"{ready['dashboard']}/api/v1"


def write_visits(file: Path) -> list[float]:
    """Write two visits per person, and return the weights. Two people are in a rare ward."""
    rng = random.Random(0)
    weights = [round(rng.gauss(75, 12), 1) for _ in range(2 * PEOPLE)]
    lines = ["patient,weight,seen,smoker,ward"]
    for row, weight in enumerate(weights):
        person = row // 2
        ward = "isolation" if person < 2 else ["north", "south", "south", "west"][person % 4]
        day = f"2026-{rng.randint(1, 12):02}-{rng.randint(13, 28)}"
        lines.append(f"P{person},{weight},{day},{'no' if person % 3 else 'yes'},{ward}")
    file.write_text("\n".join(lines))
    return weights


def test_imported_table_is_described_and_refusals_are_shown(
    site: tuple[Browser, StateDir, str], tmp_path: Path
) -> None:
    """API-060, API-061."""
    page, state, api = site
    weights = write_visits(tmp_path / "visits.csv")
    page.click("to-data")
    choose_file(page, "table-file", tmp_path / "visits.csv")
    fill(page, **{"person-id": "patient"})
    page.when(SAID, "main", "Excluded: it is the id")
    page.when(SAID, "[data-testid=learn]", "Import into 3 devices")
    page.click("learn")
    page.when(SAID, "[data-testid=describe]", "Describe on 3 devices")
    page.when(_DEVICES_REPORT, "mounts", 3)
    assert httpx.get(f"{api}/tasks").json()["total"] == 0

    page.click("describe")
    page.when(SAID, "#cohort", "150 people in 300 rows on 3 devices")
    page.when(SAID, "#cohort", "fewer than 5 people are withheld")
    page.when(SAID, "#numeric", f"{statistics.mean(weights):.3f}")
    page.when(SAID, "[data-testid=distribution-smoker]", "100 (33.3%)")
    page.when(SAID, "[data-testid=distribution-ward]", "withheld")
    assert "isolation" not in page.run("return document.body.innerText")
    page.click("histogram-weight")
    page.when("document.querySelector('[data-testid=distribution-weight] rect')")
    assert sum(page.run(_BIN_COUNTS)) == len(weights)
    assert page.run(FITS)

    rules = {"proplet-1": ["--analyses", "km"], "proplet-2": ["--columns", "smoker"]}
    for device, rule in rules.items():
        allow = ["stats", "allow", "--dataset", "visits", "--on", device, *rule]
        assert app.main([*allow, "--state", str(state.root)]) == 0
    page.when(_DEVICES_REPORT, "guarded", len(rules))
    fill(page, where="weight > 60")
    page.click("describe")
    page.when(SAID, "[data-testid=refusals]", "proplet-1\n\nDescribe is not allowed")
    page.when(SAID, "[data-testid=refusals]", "proplet-2\n\nThe column 'weight' is not allowed")
    assert "roost stats allow --dataset visits --columns" in page.text("refusals")
    assert "proplet-3" not in page.text("refusals")
    assert page.run("return document.querySelector('#cohort')") is None

    noisy = httpx.post(f"{api}/statistics/describe", json={"data": "visits", "epsilon": 1})
    assert (noisy.status_code, "epsilon" in noisy.json()["detail"]) == (422, True)
