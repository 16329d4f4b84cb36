"""Cross-origin access to the REST API."""

import pytest
from pydantic import ValidationError
from roost.dashboard.adapters.app import create_app
from roost.dashboard.adapters.credentials import AccessTokens
from roost.dashboard.settings import DashboardSettings

from .conftest import NAME, DashboardHarness

TOKENS = AccessTokens("v" * 43, "o" * 43)
ALLOWED = "https://app.example"
ALLOW_ORIGIN = "access-control-allow-origin"
SESSION = "/api/v1/session"


@pytest.fixture(params=["loopback", "network"])
def api(request) -> DashboardHarness:
    """Return a dashboard that allows one other origin, and redundantly its own."""
    harness, is_open = DashboardHarness(), request.param == "loopback"
    harness.app = create_app(
        harness.watch,
        {NAME} if is_open else None,
        TOKENS,
        logins=harness.logins,
        cors_origins=[ALLOWED, f"http://{NAME}"],
        is_open=is_open,
    )
    return harness


def from_page(origin: str, token: str | None = None, **headers: str) -> dict[str, str]:
    bearer = {"Authorization": f"Bearer {token}"} if token else {}
    return {"Origin": origin, "Sec-Fetch-Site": "cross-site", **bearer, **headers}


def preflight(api: DashboardHarness, origin: str):
    wanted = {
        "Access-Control-Request-Method": "PUT",
        "Access-Control-Request-Headers": "authorization,content-type,prefer",
    }
    return api.call("OPTIONS", "/api/v1/schedules/x", headers=from_page(origin, **wanted))


def test_an_allowed_origin_has_the_role_of_its_token(api) -> None:
    """API-023."""
    for response in (
        preflight(api, ALLOWED),
        api.call("GET", SESSION, headers=from_page(ALLOWED, TOKENS.viewer)),
    ):
        assert (response.status_code, response.headers[ALLOW_ORIGIN]) == (200, ALLOWED)
        assert "Origin" in response.headers["vary"]
        assert "access-control-allow-credentials" not in response.headers
    assert response.json()["role"] == "viewer"
    denied = api.call("POST", "/api/v1/rounds", json={}, headers=from_page(ALLOWED, TOKENS.viewer))
    assert (denied.status_code, denied.headers[ALLOW_ORIGIN]) == (403, ALLOWED)


def test_an_allowed_origin_needs_a_bearer_token(api) -> None:
    """API-023: neither the user's cookie nor a loopback address authorizes another origin."""
    login = api.call("POST", SESSION, json={"token": TOKENS.operator})
    cookie = login.headers["set-cookie"].partition(";")[0]
    for headers in (
        from_page(ALLOWED),
        from_page(ALLOWED, "wrong"),
        from_page(ALLOWED, Cookie=cookie),
    ):
        response = api.call("GET", SESSION, headers=headers)
        assert (response.status_code, response.headers[ALLOW_ORIGIN]) == (401, ALLOWED)
    own_page = {"Origin": f"http://{NAME}", "Cookie": cookie}
    assert api.call("GET", SESSION, headers=own_page).status_code == 200


@pytest.mark.parametrize(
    "origin", ["http://app.example", f"{ALLOWED}:8443", f"{ALLOWED}.other.example", "null"]
)
def test_other_origins_are_rejected_even_with_a_token(api, origin: str) -> None:
    for response in (
        preflight(api, origin),
        api.call("GET", SESSION, headers=from_page(origin, TOKENS.operator)),
    ):
        assert response.status_code == 403
        assert ALLOW_ORIGIN not in response.headers


def test_only_the_api_is_shared(api) -> None:
    assert api.call("GET", "/", headers=from_page(ALLOWED, TOKENS.operator)).status_code == 403


@pytest.mark.parametrize(("api", "status"), [("loopback", 200), ("network", 401)], indirect=["api"])
def test_origin_allowlist_does_not_affect_requests_without_an_origin(api, status: int) -> None:
    assert api.call("GET", SESSION).status_code == status


def test_origins_are_normalized_as_browsers_send_them(monkeypatch) -> None:
    listed = "https://App.example:443/, http://localhost:5173,http://[::1]:80"
    monkeypatch.setenv("ROOST_DASHBOARD_CORS_ORIGINS", listed)
    monkeypatch.delenv("ROOST_DASHBOARD_PORT")
    assert DashboardSettings().cors_origins == [ALLOWED, "http://localhost:5173", "http://[::1]"]


@pytest.mark.parametrize(
    "origin", ["*", "null", "app.example", "https://*.example", f"{ALLOWED}/page", "ftp://x"]
)
def test_wildcards_and_malformed_origins_are_rejected(origin: str) -> None:
    with pytest.raises(ValidationError, match="is not an origin"):
        DashboardSettings(dashboard_cors_origins=origin)
