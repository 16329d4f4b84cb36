"""The dashboard's page before a real Roost, whose devices and broker come and go."""

import json
import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest
from roost.client.mqtt.connection import BrokerConnection
from roost.client_wasm import guest_path
from roost.tables import import_table

from .dashboards import FITS, SAID, fill, open_dashboard, visit
from .deployment import LINUX, Deployment, running_service
from .webdriver import Browser

pytestmark = [pytest.mark.system, pytest.mark.thorough]
CONNECTIONS = 6
"""So many a browser opens to one host, for all its tabs together."""
SLOWER = 200
"""So many times as much data as the others has a device that is killed while it trains."""
COUNTER = Path(__file__).parents[3] / "examples" / "word-count" / "word-count.wasm"
_TAKE = """
window.taken = Array.from({ length: arguments[0] }, () => new EventSource("api/v1/events"));
"""
_DEVICES = "[...document.querySelectorAll('[data-testid=devices] b')].map(each => each.innerText)"
_ONLINE = "document.querySelectorAll('.device[data-status=online]').length === args[0]"


@pytest.fixture(scope="module")
def window(site: Deployment) -> Iterator[tuple[Browser, str]]:
    """Show the page, and say where it is; the broker has the guest, as in a real Roost."""
    with BrokerConnection.connect(site.broker.url) as wire:
        wire.upload_blob(guest_path())
    with open_dashboard(site.folder, site.broker.url) as found:
        yield found


@pytest.fixture
def page(window: tuple[Browser, str]) -> Browser:
    """Return the first window, at the overview."""
    visit(window[0], "")
    return window[0]


def start_round(page: Browser, **fields: str) -> None:
    """Start a round in the form; fields are found by their names."""
    page.click("start")
    page.click("kind-round")
    fill(page, **fields)
    page.click("start-go")
    page.when("document.querySelector('dialog') === null")


def test_round_started_from_the_form_shows_its_result(page: Browser) -> None:
    page.when(SAID, "[data-testid=devices]", "proplet-2")
    page.when(SAID, "#begin", "No experiments yet")
    start_round(page)
    page.when(SAID, "#round", "2 of 2 devices trained global_model v1")
    page.click("to-models")
    page.when(SAID, "#models", "Version 1")
    assert page.run(FITS)


def test_experiment_form_validates_the_strategy_and_stops_at_the_target(page: Browser) -> None:
    page.click("start")
    fill(page, rounds="3", strategy="medium", accuracy="0.05", testOn="proplet-2")
    page.click("start-go")
    page.when(SAID, "dialog", "unknown strategy 'medium'")
    page.fill("strategy", "median")
    page.click("start-go")
    page.when("document.querySelector('dialog') === null")
    page.when(SAID, "[data-testid=far]", "reached the target of 0.05")


def press(page: Browser, selector: str) -> None:
    """Click the element that a CSS selector finds, as soon as it is enabled."""
    page.when("document.querySelector(args[0])?.disabled === false", selector)
    page.run("document.querySelector(arguments[0]).click()", selector)


def test_an_experiment_that_is_stopped_now_is_no_failure_and_resumes(
    page: Browser, site: Deployment
) -> None:
    """Regression: a deliberate stop was listed as a failure, even after a resume."""
    drain = "proplets/proplet-2/drain"
    page.click("start")
    fill(page, name="halted", rounds="500")
    page.click("start-go")
    visit(page, "experiments/halted")
    page.when("document.querySelector('[aria-label=\"Stop halted\"]')")
    site.operator.publish(drain, b'{"drain": true}')
    page.when(SAID, "main", "drained")
    press(page, "[aria-label='Stop halted']")
    press(page, "[aria-label='Stop halted now']")
    press(page, "dialog .destructive")
    state = site.operator.wait(
        "fl/experiments/halted/state", lambda said: said["state"] == "stopped"
    )
    site.operator.publish(drain, b'{"drain": false}')
    site.operator.wait("proplets/proplet-2/presence", lambda said: not said.get("draining"))
    press(page, "[aria-label='Resume halted']")
    fill(page, rounds=str(state["rounds_completed"] + 1))
    press(page, "dialog form button")
    site.operator.wait("fl/experiments/halted/state", lambda said: said["state"] == "completed")
    page.when("document.querySelector('dialog') === null")
    visit(page, "")
    page.when(SAID, "[data-testid=devices]", "proplet-2")
    assert page.run("return document.querySelector('#hands')?.innerText") is None


def test_a_failed_experiment_needs_attention_until_it_is_dismissed(
    page: Browser, site: Deployment
) -> None:
    request = {
        "experiment_id": "no-data", "rounds": 2, "model_uri": "fl/models/global_model_v0",
        "task_wasm_image": f"file:{guest_path()}", "participants": list(LINUX),
        "k_of_n": len(LINUX), "hyperparams": {"dataset": "none"},
    }  # fmt: skip
    site.operator.publish("fl/experiments/start", json.dumps(request).encode())
    page.when(SAID, "#hands", "Experiment no-data")
    press(page, "[aria-label='Dismiss the failure of no-data']")
    page.when(f"!{SAID}", "#hands", "no-data")


def test_task_on_all_devices_shows_each_devices_output(page: Browser, site: Deployment) -> None:
    with BrokerConnection.connect(site.broker.url) as wire:
        image = f"blob:operator/{wire.upload_blob(COUNTER).sha256}"
    page.click("to-tasks")
    page.click("run")
    fill(page, program="by address", image=image, input="to be", where="every device")
    page.click("run-go")
    page.when(SAID, "dialog", f"Succeeded on {len(LINUX)} devices")
    page.when(f"document.querySelectorAll('[data-testid=parts] pre').length === {len(LINUX)}")
    page.when(SAID, "[data-testid=parts]", '{"words":2}')
    page.run("document.querySelector('dialog').close()")
    page.when(SAID, "#tasks", f"Succeeded on {len(LINUX)} devices")
    assert page.run(FITS)


def test_phone_invitation_shows_a_qr_code_and_its_url(page: Browser) -> None:
    page.click("invite")
    page.click("invite-phone")
    page.when("document.querySelector('dialog svg.code path')?.getAttribute('d').length > 999")
    page.when(SAID, "dialog", "#t=")
    page.run("document.querySelector('dialog').close()")


def test_browser_windows_share_one_event_stream(window: tuple[Browser, str]) -> None:
    """Only two connections are left for both windows."""
    page, address = window
    visit(page, "rounds")
    with page.new_tab("window"):
        page.open(address)
        page.run(_TAKE, CONNECTIONS - 2)
        start_round(page, name="from-the-second")
        page.when(SAID, "#round", "devices trained")
    page.when(SAID, "#rounds", "from-the-second")


def test_device_killed_mid_round_shows_offline_and_finishes_after_restart(
    page: Browser, site: Deployment
) -> None:
    data = site.folder / "attic" / "data"
    settings = {
        "ROOST_BROKER": site.broker.url,
        "ROOST_PROPLET_ID": "attic",
        "ROOST_DATA_DIR": str(data),
    }
    head, *rows = site.csv.read_text().splitlines()
    large = site.folder / "large.csv"
    large.write_text("\n".join([head, *rows * SLOWER, ""]))
    import_table(large, data / "train", "side")
    with running_service(site.folder, "proplet", settings) as attic:
        page.when(_ONLINE, len(LINUX) + 1)
        start_round(page, epochs="200", name="with-attic")
        visit(page, "")
        page.when(SAID, "#now", "2 of 3 updates received")
        attic.kill()
        page.when(SAID, "#now", "has been offline since")
        page.when(SAID, "#devices", "Offline since")
    visit(page, "rounds/with-attic")
    shutil.rmtree(data)
    import_table(site.csv, data / "train", "side")
    with running_service(site.folder, "proplet", settings):
        page.when(SAID, "#round", "3 of 3 devices trained")


def test_dashboard_recovers_from_a_broker_restart_without_a_reload(
    page: Browser, site: Deployment
) -> None:
    page.when(SAID, "#devices", "proplet-2")
    before = page.run(f"window.isSame = true; return {_DEVICES}")
    site.broker.kill()
    page.when(SAID, "main", "The connection to the broker is lost")
    site.broker.start()
    page.when("document.querySelector('main').dataset.away === 'false'")
    page.when(_ONLINE, len(LINUX))
    start_round(page, name="after")
    page.when(SAID, "#round", "trained global_model")
    visit(page, "")
    page.when(SAID, "#devices", "proplet-2")
    is_same, *after = page.run(f"return [window.isSame, ...{_DEVICES}]")
    # This broker has forgotten the device that is off, and a minute later the page does, too.
    assert (is_same, set(LINUX) <= set(after) <= set(before)) == (True, True)
    assert len(after) == len(set(after))
