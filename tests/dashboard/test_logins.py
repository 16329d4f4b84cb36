"""A login ends after its lifetime, or with a logout (API-028)."""

import asyncio
import hashlib

import pytest
from roost.dashboard.adapters import logins
from roost.dashboard.adapters.logins import LIFETIME_S
from roost.dashboard.adapters.token_auth import COOKIE, SESSION

from .conftest import NAME, DashboardHarness
from .messages import presence
from .test_tokens import TOKENS, bearer

RELEASED_COOKIE = hashlib.sha256(f"roost cookie {TOKENS.viewer}".encode()).hexdigest()


@pytest.fixture
def dashboard(tmp_path):
    return DashboardHarness(tokens=TOKENS, logins_folder=tmp_path / "logins")


def restart(dashboard):
    return DashboardHarness(
        tokens=TOKENS, time=dashboard.time, logins_folder=dashboard.logins_folder
    )


def log_in(dashboard, token=TOKENS.viewer):
    return dashboard.call("POST", SESSION, json={"token": token}).cookies[COOKIE]


def log_out(dashboard, cookie, **headers):
    return dashboard.call("DELETE", SESSION, headers={"Cookie": f"{COOKIE}={cookie}", **headers})


def accepted(dashboard, *cookies):
    headers = ({"Cookie": f"{COOKIE}={cookie}"} for cookie in cookies)
    return [dashboard.call("GET", SESSION, headers=cookie).status_code == 200 for cookie in headers]


def test_a_logout_ends_only_that_login_also_after_a_restart(dashboard):
    laptop, phone = log_in(dashboard), log_in(dashboard)
    response = log_out(dashboard, laptop)
    assert (response.status_code, "Max-Age=0" in response.headers["set-cookie"]) == (204, True)
    assert accepted(dashboard, laptop, phone) == [False, True]
    assert accepted(restart(dashboard), laptop, phone) == [False, True]
    assert log_out(dashboard, laptop).status_code == 204


def test_a_login_expires_but_its_token_does_not(dashboard):
    cookie, expires_at = log_in(dashboard), dashboard.time + LIFETIME_S
    dashboard.time = expires_at - 1
    session = dashboard.call("GET", SESSION, headers={"Cookie": f"{COOKIE}={cookie}"}).json()
    assert session["login_expires_at"] == expires_at
    dashboard.time = expires_at
    redated = f"{expires_at:.0f}.{cookie.partition('.')[2]}"
    assert accepted(dashboard, cookie, redated, log_in(dashboard)) == [False, False, True]
    session = dashboard.call("GET", SESSION, headers=bearer(TOKENS.viewer)).json()
    assert session == {"role": "viewer", "may_order": False}


@pytest.mark.parametrize("logs_out", [True, False])
def test_a_released_cookie_is_one_login_that_began_at_the_upgrade(dashboard, logs_out):
    assert accepted(dashboard, RELEASED_COOKIE) == [False]
    dashboard.logins.date_released_cookies()
    dashboard.time += LIFETIME_S - 1
    assert accepted(dashboard, RELEASED_COOKIE) == [True]
    if logs_out:
        log_out(dashboard, RELEASED_COOKIE)
    else:
        dashboard.time += 1
    log_out(dashboard, log_in(dashboard))
    restarted = restart(dashboard)
    restarted.logins.date_released_cookies()
    assert accepted(restarted, RELEASED_COOKIE) == [False]


def test_another_site_cannot_log_a_browser_out(dashboard):
    cookie = log_in(dashboard)
    assert log_out(dashboard, cookie, Origin="http://other.example").status_code == 403
    assert accepted(dashboard, cookie) == [True]


def test_a_logout_that_cannot_be_stored_fails_and_keeps_the_cookie():
    dashboard = DashboardHarness(tokens=TOKENS)
    response = log_out(dashboard, log_in(dashboard))
    assert (response.status_code, "set-cookie" in response.headers) == (507, False)


def test_the_stored_logouts_are_bounded(dashboard, monkeypatch):
    monkeypatch.setattr(logins, "MAX_LOGOUTS", 2)
    operator, viewers = log_in(dashboard, TOKENS.operator), [log_in(dashboard) for _ in range(4)]
    for cookie in viewers[:3]:
        log_out(dashboard, cookie)
    assert accepted(dashboard, *viewers) == [False] * 4
    assert accepted(dashboard, operator, log_in(dashboard)) == [True, True]
    assert len([*dashboard.logins_folder.iterdir()]) == 1
    dashboard.time += LIFETIME_S
    log_out(dashboard, log_in(dashboard))
    assert len([*dashboard.logins_folder.iterdir()]) == 1


def test_the_end_of_a_login_ends_its_event_stream(dashboard):
    headers = [(b"host", NAME.encode()), (b"cookie", f"{COOKIE}={log_in(dashboard)}".encode())]
    scope = {"type": "http", "method": "GET", "path": "/api/v1/events", "query_string": b""}
    sent, requests, ended = [], [{"type": "http.request"}], asyncio.Event()

    async def receive():
        if requests:
            return requests.pop()
        await ended.wait()
        return {"type": "http.disconnect"}

    async def send(message):
        sent.append(message)
        if message.get("body", b"").startswith(b"id:"):
            dashboard.time += LIFETIME_S
            dashboard.publish(presence("p"))
        elif message["type"] == "http.response.body":
            ended.set()

    asyncio.run(asyncio.wait_for(dashboard.app({**scope, "headers": headers}, receive, send), 20))
    assert sent[2:] == [{"type": "http.response.body"}]
