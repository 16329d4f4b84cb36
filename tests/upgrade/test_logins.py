"""Stored logouts stay in force, and the other cookies stay valid (API-028).

``python -m tests.upgrade.test_logins 1`` records a dashboard's logins.
"""

import json
import sys
from pathlib import Path

import pytest

from tests.dashboard.conftest import DashboardHarness
from tests.dashboard.test_logins import RELEASED_COOKIE, accepted, log_in, log_out
from tests.dashboard.test_tokens import TOKENS

FOLDER = Path(__file__).parent / "logins"


def record(folder):
    dashboard = DashboardHarness(tokens=TOKENS, logins_folder=folder)
    dashboard.logins.date_released_cookies()
    cookies = {"active": log_in(dashboard), "ended": log_in(dashboard)}
    log_out(dashboard, cookies["ended"])
    (folder / "cookies.json").write_text(json.dumps(cookies, indent=1) + "\n")


@pytest.mark.parametrize("folder", sorted(FOLDER.glob("*")), ids=lambda path: path.name)
def test_recorded_logins_keep_their_state(folder):
    cookies = json.loads((folder / "cookies.json").read_text())
    dashboard = DashboardHarness(tokens=TOKENS, logins_folder=folder)
    assert accepted(dashboard, cookies["active"], RELEASED_COOKIE) == [True, True]
    assert accepted(dashboard, cookies["ended"]) == [False]


if __name__ == "__main__":
    FOLDER.mkdir(exist_ok=True)
    record(FOLDER / sys.argv[1])
