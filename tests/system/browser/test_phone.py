"""An iPhone's part, played by real browsers: the page, over wss, in a whole Roost."""

import json
import signal
from pathlib import Path
from typing import Any

import httpx
import pytest
from roost.protocol.round.model import parse_model
from roost.protocol.task.request import TaskRequest

from .conftest import Phone
from .deployment import LINUX, ROWS
from .webdriver import DEADLINE_S

pytestmark = pytest.mark.system
PERCENT = 100

FRUIT = """\
weight;colour;kind
kg;;
0,9;green;pear
1,0;green;pear
0,8;red;pear
0,2;red;apple
0,3;green;apple
0,1;red;apple
"""
_FILL = """
const field = document.querySelector(`[data-testid=trial-field][name=${arguments[0]}]`);
field.value = arguments[1];
field.dispatchEvent(new Event("input", { bubbles: true }));
"""
SCREEN = "document.querySelector('[data-testid=screen-text]').dataset.wake"
PROGRESS = "document.querySelector('[data-testid=progress]').getAttribute('aria-valuenow')"


def test_pairing(phone: Phone) -> None:
    """The link makes a phone of a page; its token is gone from the address (PHONE-051)."""
    assert phone.browser.run("return location.hash") == ""
    assert phone.browser.run("return isSecureContext") is True
    assert phone.browser.await_phase("waiting", "standby")


def test_the_screen_stays_on(phone: Phone) -> None:
    """Start's tap keeps it on; Pause lets it go, and the bridge hears of it (PHONE-019)."""
    browser = phone.browser
    browser.when(f"{SCREEN} === 'on'")
    browser.click("pause")
    browser.await_phase("paused")
    browser.when(f"{SCREEN} === 'off'")
    phone.site.await_phone(phone.device, presence="asleep")
    browser.click("start")
    phone.site.await_phone(phone.device, presence="awake")
    browser.when(f"{SCREEN} === 'on'")


def test_a_round_together(phone: Phone) -> None:
    """Two proplets and a phone, paused by its battery in the middle; the very same bytes come out.

    (PHONE-015, PHONE-016, PHONE-021, PHONE-026, PHONE-032, PHONE-033)
    """
    site, device = phone.site, phone.device
    phone.plug_in()
    round_id = f"r-{device}"
    phone.hold_end()
    task = f"proplets/{device}/tasks/{round_id}:{device}"
    site.start_round(round_id, [*LINUX, device])
    order = site.operator.wait(f"{task}/start")
    report = f"{task}/report"
    site.operator.wait(report, lambda said: said["status"] == "running")
    assert 0 < int(phone.browser.when(f"Number({PROGRESS}) > 0 && {PROGRESS}")) <= PERCENT
    phone.tell(battery=15)
    phone.browser.await_phase("resting")
    rested = site.operator.wait(report, lambda said: "paused" in said.get("progress", {}))
    assert rested["progress"] == {"paused": "low_battery"}
    assert "%" in phone.browser.text("status-detail") or "battery" in phone.browser.text("status")
    phone.tell(battery=80)
    site.operator.wait(report, lambda said: said["status"] == "running")
    update = site.operator.wait_bytes(f"fl/rounds/{round_id}/updates/{device}")
    outcome = site.operator.wait(f"fl/rounds/{round_id}/complete")
    assert outcome["outcome"] == "completed", outcome
    assert outcome["verdicts"] == dict.fromkeys([*LINUX, device], "accepted")
    phone.browser.when("document.querySelector('[data-outcome=\"sent\"]') !== null")
    assert update == on_a_proplet(phone, order)
    assert_base_is_measured(outcome, json.loads(update))


def test_a_graph_model_gives_the_bytes_of_wasmtime(phone: Phone) -> None:
    """It has a convolution, an LSTM, attention, dropout and a frozen layer (GUEST-088)."""
    site, device, name = phone.site, phone.device, f"graph-{phone.device}"
    file = Path(__file__).parents[2] / "client_wasm/sampler.safetensors"
    site.publish_model(name, parse_model(file.read_bytes()))
    phone.plug_in()
    hyperparams = {"epochs": 2, "optimizer": "adamw", "max_grad_norm": 0.5, "seed": 1}
    devices = [LINUX[0], device]
    round_id, uri = f"r-{name}", f"fl/models/{name}_v0"
    site.start_round(round_id, devices, model_uri=uri, hyperparams=hyperparams)
    received = site.operator.hear_until(f"fl/rounds/{round_id}/complete")
    outcome = json.loads(received[f"fl/rounds/{round_id}/complete"][0])
    assert outcome["verdicts"] == dict.fromkeys(devices, "accepted"), outcome
    wasmtime, browser = (received[f"fl/rounds/{round_id}/updates/{name}"][0] for name in devices)
    assert browser == wasmtime


def assert_base_is_measured(outcome: Any, update: Any) -> None:
    """Before it learns, a phone judges the model on rows that it never learns from (UPDATE-010)."""
    held_out = ROWS // 10
    assert update["num_samples"] == ROWS - held_out
    assert update["metrics"]["base"]["num_samples"] == held_out
    assert outcome["base_evaluation"]["num_samples"] == held_out * len(outcome["verdicts"])


def on_a_proplet(phone: Phone, order: Any) -> bytes:
    """Run the same task, word for word, in Wasmtime on a proplet that has the same data."""
    topic = f"compare/{phone.device}"
    task = {**order["task"], "outputs": [{"file": "update", "topic": topic}]}
    request = {**task, "task_id": f"compare-{phone.device}", "proplet": LINUX[0]}
    phone.site.operator.publish(
        "tasks/launch", TaskRequest.model_validate_json(json.dumps(request))
    )
    return phone.site.operator.wait_bytes(topic)


def test_a_second_tab(phone: Phone) -> None:
    """Two tabs would take the connection from each other: the second one does not begin."""
    browser = phone.browser
    browser.await_phase("waiting", "standby", "sent", "paused")
    with browser.new_tab():
        browser.open(phone.site.bridge.url)
        browser.await_phase("elsewhere")
    browser.await_phase("waiting", "standby", "sent")


def test_it_comes_back(phone: Phone) -> None:
    """A page that was closed knows who it is, and what data it has; one tap, and it is awake."""
    phone.browser.open(phone.site.bridge.url)
    phone.browser.await_phase("ready")
    assert f"{ROWS} rows" in phone.browser.text("data-text")
    phone.browser.click("start")
    # The bridge may still know its power, and says so soon after the page is connected.
    phone.browser.await_phase("standby", "waiting")
    phone.plug_in()


def test_the_bridge_is_killed(phone: Phone) -> None:
    """The guest works on without it; what it made is kept, and handed in when the bridge is back.

    (PHONE-010, PHONE-017, PHONE-019, PHONE-036)
    """
    site, device = phone.site, phone.device
    phone.plug_in()
    round_id = f"again-{device}"
    phone.hold_end()
    site.start_round(round_id, [device])
    phone.browser.await_phase("working")
    site.bridge.end(signal.SIGKILL)
    phone.let_end()
    phone.browser.await_phase("sending")
    site.start_bridge()
    outcome = site.operator.wait(f"fl/rounds/{round_id}/complete")
    assert outcome["outcome"] == "completed", outcome
    assert outcome["verdicts"] == {device: "accepted"}
    phone.browser.await_phase("waiting", "sent")


def test_copies_for_shortcuts(phone: Phone) -> None:
    """The address, the header and the body of an automation are what their buttons copy."""
    browser = phone.browser
    browser.click("shortcut-show")
    lines = []
    for name in ("address", "header", "body"):
        browser.click(f"copy-{name}")
        browser.when(f"document.querySelector('[data-testid=copy-{name}]').innerText === 'Copied'")
        lines.append(browser.paste())
    address, header, body = lines
    assert httpx.post(
        address, content=body, headers={"Authorization": header}, verify=phone.site.trust,
        timeout=DEADLINE_S,
    ).status_code == 204  # fmt: skip
    browser.click("shortcut-show")


def test_digits_by_finger(phone: Phone) -> None:
    """What a finger draws becomes an example with the label that is tapped."""
    browser = phone.browser
    browser.click("data-draw")
    shown = "document.querySelector('[data-testid=\"data-text\"]').innerText"
    browser.when(f"{shown}.startsWith('No digits yet')")
    browser.draw("pad", [(-60, -60), (60, -60), (0, 80)])
    browser.click("digit-7")
    browser.when(f"{shown}.startsWith('1 digit of your own')")
    browser.click("data-csv")


def test_a_stroke_is_no_gesture(phone: Phone) -> None:
    """Chromium took every second tap after one for the end of a scroll, and kept no digit."""
    touch = "new Event('touchstart', { cancelable: true })"
    pad = "document.querySelector('[data-testid=pad]')"
    assert phone.browser.run(f"return {pad}.dispatchEvent({touch})") is False


def test_a_table_and_its_model(phone: Phone, tmp_path: Path) -> None:
    """A spreadsheet's table is learned from by the names of its columns, and the model answers."""
    site, browser, name = phone.site, phone.browser, f"fruit-{phone.device}"
    phone.plug_in()
    browser.click("data-csv")
    phone.put_file("csv-file", "fruit.csv", FRUIT)
    browser.click("csv-use")
    told = "Predicts kind (apple, pear) from weight (kg), colour (2 categories)."
    shown = "document.querySelector(`[data-testid=${args[0]}]`).innerText.includes(args[1])"
    browser.when(shown, "data-text", told)
    site.publish_for_table(name, FRUIT, "kind", tmp_path)
    order = {"model_uri": f"fl/models/{name}_v0", "hyperparams": {"epochs": 40}}
    site.start_round(f"{name}-1", [phone.device], **order)
    outcome = site.operator.wait(f"fl/rounds/{name}-1/complete")
    assert outcome["verdicts"] == {phone.device: "accepted"}, outcome
    # Regression: it was the model with which the round began, so this one knew nothing.
    browser.when(shown, "trial-text", f"version 0 of “{name}” after training on your data")
    browser.when(shown, "history", " · downloaded ")
    browser.when(shown, "cost-text", ", and ran for about ")
    for weight, kind in (("0,95", "pear"), ("0.2", "apple")):
        browser.run(_FILL, "weight", weight)
        browser.when(shown, "trial-answer", f"kind: {kind}, ")


def test_revoked(phone: Phone) -> None:
    """It is told so, and no longer begins (PHONE-053)."""
    phone.site.operator.publish(f"phones/{phone.device}/revoke", b"")
    assert phone.browser.await_phase("removed")
    assert "start" not in phone.browser.text("status").lower()
