"""Who may do what where others than this machine's users reach the dashboard."""

from pathlib import Path

import pytest
from roost.dashboard.adapters.credentials import AccessTokens
from roost.dashboard.adapters.token_auth import COOKIE

from .conftest import DashboardHarness

TOKENS = AccessTokens("v" * 43, "o" * 43)


def bearer(token: str) -> dict[str, str]:
    """The header that programs send."""
    return {"Authorization": f"Bearer {token}"}


@pytest.mark.parametrize(
    ("headers", "reads", "orders"),
    [
        ({}, 401, 401),
        (bearer("x"), 401, 401),
        (bearer("é"), 401, 401),
        ({"Authorization": "Basic dmlld2Vy"}, 401, 401),
        (bearer(TOKENS.viewer), 200, 403),
        (bearer(TOKENS.operator), 200, 422),
    ],
)
def test_viewer_token_allows_reads_and_operator_token_allows_writes(
    headers: dict[str, str], reads: int, orders: int
) -> None:
    """A token in the query string is ignored (API-022)."""
    harness = DashboardHarness(tokens=TOKENS)
    raw = [(name, value.encode()) for name, value in headers.items()]
    assert harness.call("GET", "/api/v1/now", headers=raw).status_code == reads
    assert harness.call("POST", "/api/v1/rounds", json={}, headers=raw).status_code == orders
    query = {"token": TOKENS.operator, "access_token": TOKENS.operator}
    assert harness.call("GET", "/api/v1/now", params=query).status_code == 401


def test_a_browser_exchanges_its_token_for_a_cookie() -> None:
    """The cookie differs from the token and is hidden from scripts and other sites."""
    harness = DashboardHarness(tokens=TOKENS)
    assert harness.call("GET", "/").status_code == 200
    wrong = harness.call("POST", "/api/v1/session", json={"token": "x"})
    assert (wrong.status_code, "set-cookie" in wrong.headers) == (401, False)
    answer = harness.call("POST", "/api/v1/session", json={"token": TOKENS.viewer})
    assert answer.json() == {"role": "viewer", "may_order": False}
    said = answer.headers["set-cookie"].lower()
    assert "httponly" in said
    assert "samesite=strict" in said
    assert TOKENS.viewer not in said
    cookie = {"Cookie": f"{COOKIE}={answer.cookies[COOKIE]}"}
    assert harness.call("GET", "/api/v1/now", headers=cookie).status_code == 200
    assert harness.call("POST", "/api/v1/rounds", json={}, headers=cookie).status_code == 403
    foreign = {**cookie, "Origin": "http://evil.example"}
    assert harness.call("GET", "/api/v1/now", headers=foreign).status_code == 403


def test_tokens_are_created_once_with_owner_only_permissions(tmp_path: Path) -> None:
    tokens = AccessTokens.load_or_create(tmp_path)
    assert tokens == AccessTokens.load_or_create(tmp_path)
    assert tokens.viewer != tokens.operator
    assert len(tokens.operator) == 43
    assert {file.stat().st_mode & 0o777 for file in tmp_path.iterdir()} == {0o600}


def test_a_browser_logs_in_behind_a_tls_proxy_that_replaces_the_host_header() -> None:
    harness, login = DashboardHarness(tokens=TOKENS), {"token": TOKENS.viewer}
    origin = {"Origin": "https://roost.example"}
    assert harness.call("GET", "/", headers=origin).status_code == 200
    own, sibling = ({**origin, "Sec-Fetch-Site": site} for site in ("same-origin", "same-site"))
    response = harness.call("POST", "/api/v1/session", json=login, headers=own)
    assert "; Secure" in response.headers["set-cookie"]
    assert harness.call("POST", "/api/v1/session", json=login, headers=sibling).status_code == 403
    assert DashboardHarness().call("GET", "/api/v1/now", headers=own).status_code == 403
