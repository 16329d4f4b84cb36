"""The dashboard as a fleet console, on a site with permissions and an enrolled device."""

import os
from collections.abc import Iterator
from pathlib import Path

import pytest
from roost.site.broker_config.mosquitto import find_mosquitto

from tests.support.enrolled_devices import (
    await_online,
    command,
    json_result,
    supervised_proplet,
    up,
)
from tests.support.ports import free_port
from tests.support.uv import find_uv
from tests.support.waiting import DEADLINE_S

from .dashboards import FITS, SAID, chromium, fill, visit
from .webdriver import Browser

pytestmark = [
    pytest.mark.skipif(find_mosquitto() is None, reason="SKIPPED LOUDLY: no mosquitto here"),
    pytest.mark.system,
    pytest.mark.thorough,
    pytest.mark.slow,
]
BINDING = """\
[[service]]
name = "clock"
task = { image = "program:clock", proplets = ["proplet-1", "cellar"] }
"""
SCRIPT = 'echo "<b>tick</b>"; exec sleep 600'
_CLICK = """
[...document.querySelectorAll(args[0])].some((b) => b.innerText === args[1] && !b.click())
"""


def confirm(page: Browser, text: str) -> None:
    """Click a button, and confirm its dialog."""
    page.when(_CLICK, "main button", text)
    page.when(_CLICK, "dialog button", text)


@pytest.fixture(scope="module")
def state(tmp_path_factory: pytest.TempPathFactory) -> list[object]:
    """Return the option that selects the site."""
    return ["--state", tmp_path_factory.mktemp("state") / "state"]


@pytest.fixture(scope="module")
def page(tmp_path_factory: pytest.TempPathFactory, state: list[object]) -> Iterator[Browser]:
    """Show the dashboard of a site with the service `clock` and the enrolled device `attic`."""
    folder, bindings = tmp_path_factory.mktemp("site"), tmp_path_factory.mktemp("bindings")
    (bindings / "clock.toml").write_text(BINDING)
    at, port = state, free_port()
    listen = ["--listen", f"127.0.0.1:{free_port(others=2)}", "--host", "127.0.0.1"]
    options = ["--port", free_port(), "--dashboard-port", port, "--workloads", bindings]
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("ROOST_MDNS", "off")
        patch.setenv("PATH", f"{Path(find_uv()).parent}:{os.environ['PATH']}")
        patch.chdir(bindings)
        with up(*at, "--proplets", 1, *options, *listen), chromium(folder) as browser:
            with command("program", "allow", "clock", *at, "--", "/bin/sh", "-c", SCRIPT) as allow:
                assert allow.wait(DEADLINE_S) == 0
            invitation = json_result("device", "invite", "attic", *at)["line"]
            json_result("device", "join", invitation, "--dir", folder / "attic")
            with supervised_proplet(folder / "attic" / "proplet.env"):
                await_online("attic", *at)
                browser.open(f"http://127.0.0.1:{port}/")
                yield browser


def test_a_service_shows_its_devices_and_live_log_and_restarts(page: Browser) -> None:
    visit(page, "tasks")
    page.when(SAID, "#services", "Running on 1 of 2 devices · 1 offline")
    page.when(_CLICK, "#services a", "clock")
    page.when(SAID, "#log", "<b>tick</b>")
    confirm(page, "Restart")
    page.when("document.querySelector('#log')?.innerText.split('tick').length === 3")
    assert page.run(FITS)


def test_a_device_shows_its_release_and_is_drained(page: Browser) -> None:
    visit(page, "devices/attic")
    page.when(SAID, "#state", "Roost release")
    confirm(page, "Drain")
    page.when(SAID, "#state", "rained")
    assert page.run(FITS)
    page.when(_CLICK, "main button", "Resume")
    page.when(SAID, "#state", "Online")


def test_a_device_is_labeled(page: Browser) -> None:
    visit(page, "devices/attic")
    page.when(_CLICK, "main button", "Labels…")
    fill(page, label="group", value="canary")
    page.when(_CLICK, "dialog button", "Set label")
    page.when(SAID, "#state", "group: canary")
    assert page.run(FITS)
    page.when(_CLICK, "dialog button", "Remove")
    page.when("!document.querySelector('#state').innerText.includes('canary')")
    page.when(_CLICK, "dialog button", "Close")


def test_a_version_is_promoted_and_its_service_starts(page: Browser, state: list[object]) -> None:
    json_result("model", "init", "--model", "tiny", "--arch", "mlp", "--layers", "2,2", *state)
    json_result("model", "serve", "tiny", "--on", "proplet-1", "--detach", *state)
    visit(page, "services/serve-tiny")
    page.when(SAID, "main", "Waiting for a version of tiny to be promoted")
    visit(page, "models/tiny/0")
    page.when(_CLICK, "main button", "Promote to production")
    page.when(SAID, "dialog", "serve-tiny will start with it")
    page.when(_CLICK, "dialog button", "Promote to production")
    page.when(SAID, "[data-testid=quality]", "production")
    visit(page, "models/tiny")
    page.when(SAID, "#serving li", "Version 0")


def test_an_experiment_is_stopped_now_and_resumed(page: Browser, state: list[object]) -> None:
    """Its program never ends, so that only `Stop now` can end the round."""
    json_result("model", "init", "--model", "slow", "--arch", "mlp", "--layers", "2,2", *state)
    options = ["--id", "e", "--model", "slow", "--rounds", 3, "--on", "proplet-1", "--detach"]
    json_result("experiment", "start", "--program", "clock", *options, *state)
    visit(page, "experiments/e")
    page.when(SAID, "main", "proplet-1")
    page.when(_CLICK, "main button", "Stop")
    confirm(page, "Stop now")
    page.when(_CLICK, "main button", "Resume…")
    page.when(_CLICK, "dialog button", "Resume")
    page.when(_CLICK, "main button", "Stop")
    confirm(page, "Stop now")


def test_a_device_is_updated_to_the_release_of_the_server(page: Browser) -> None:
    visit(page, "devices/attic")
    confirm(page, "Update Roost")
    page.when(SAID, "#service", "Updating: 0 of 1")
    page.when(SAID, "#service", "Last update: 1 of 1 device on the new version")
