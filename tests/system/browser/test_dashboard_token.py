"""The dashboard's page where it wants a token."""

import os
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import httpx
import pytest
from roost.dashboard.adapters.credentials import AccessTokens

from tests.conftest import Mosquitto
from tests.support.ports import free_port
from tests.support.processes import Process

from .dashboards import FITS, SAID, chromium, fill, serving, visit

pytestmark = [pytest.mark.system, pytest.mark.thorough]
_AS_IF_REACHED_BY_OTHERS = """
import roost.dashboard.__main__ as dashboard
dashboard.is_loopback = lambda _: False
dashboard.main()
"""
_BUTTONS = "return [...document.querySelectorAll('button')].map((each) => each.innerText)"


@contextmanager
def guarded(folder: Path, broker: str, port: int) -> Iterator[AccessTokens]:
    """Run a dashboard that wants tokens, though it listens to this machine alone."""
    tokens = AccessTokens.load_or_create(folder)
    settings = {
        "ROOST_BROKER": broker,
        "ROOST_DASHBOARD_PORT": str(port),
        "ROOST_STATE_DIR": str(folder),
    }
    command = [sys.executable, "-c", _AS_IF_REACHED_BY_OTHERS]
    with Process(command, env={**os.environ, **settings}) as process:
        try:
            yield tokens
        finally:
            process.kill()


def test_a_viewer_logs_in_sees_no_actions_and_logs_out(tmp_path: Path, broker: Mosquitto) -> None:
    port = free_port()
    with chromium(tmp_path) as page:
        with serving(tmp_path, broker.url, port) as address:
            page.open(f"{address}#/devices")
            page.when(SAID, "main", "Invite a device")
        page.when(SAID, "main", "Cannot reach Roost")
        with guarded(tmp_path, broker.url, port) as tokens:
            fill(page, token=tokens.viewer)
            page.run("document.querySelector('form').requestSubmit()")
            page.when(SAID, "header", "Read-only")
            for view, said in (
                ("devices", "No device"),
                ("tasks", "No task"),
                ("", "token is read-only"),
            ):
                visit(page, view)
                page.when(SAID, "main", said)
                assert set(page.run(_BUTTONS)) <= {"Copy", "Log out"}
            cookie = {"Cookie": f"roost={page.call('GET', '/cookie/roost')['value']}"}
            assert httpx.get(f"{address}api/v1/now", headers=cookie).status_code == 200
            assert page.run(FITS)
            page.click("log-out")
            page.when(SAID, "main", "Log in with a token")
            assert httpx.get(f"{address}api/v1/now", headers=cookie).status_code == 401
