"""Tokens on a loopback address, where they are optional (API-027)."""

import pytest

from .conftest import DashboardHarness

SESSION = "/api/v1/session"


@pytest.mark.parametrize(
    ("headers", "status"),
    [
        ({}, 200),
        ({"Cookie": "other=1"}, 200),
        ({"Authorization": "Basic cHJveHk6dXNlcg=="}, 200),
        ({"Authorization": "Bearer a-sensors-password"}, 401),
        ({"Authorization": "bearer"}, 401),
        ({"Cookie": "roost=revoked"}, 401),
    ],
)
def test_only_a_caller_without_a_token_acts_as_the_operator(
    harness: DashboardHarness, headers: dict[str, str], status: int
) -> None:
    assert harness.call("GET", SESSION, headers=headers).status_code == status


def test_invalid_login_is_rejected(harness: DashboardHarness) -> None:
    assert harness.call("POST", SESSION, json={"token": "wrong"}).status_code == 401


def test_stale_cookie_is_deleted(harness: DashboardHarness) -> None:
    response = harness.call("GET", SESSION, headers={"Cookie": "roost=revoked"})
    assert "Max-Age=0" in response.headers["set-cookie"]
