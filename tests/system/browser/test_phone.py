"""An iPhone's part, played by real browsers: the page, over wss, in a whole Roost."""

import json
import signal
from pathlib import Path
from typing import Any

import httpx
import pytest
from roost.protocol.round.formats.model import parse_model
from roost.protocol.task.consent import REQUEST_FILE, ConsentRequest
from roost.protocol.task.request import TaskInput, TaskRequest
from roost.protocol.task.runtimes import CONSENT_IMAGE

from tests.proplet.guests import build
from tests.support.waiting import DEADLINE_S

from .conftest import Phone
from .deployment import LINUX, ROWS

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
_CONTROL_POSITIONS = """
const top = (selector) => document.querySelector(selector).getBoundingClientRect().top;
return ["#pause", "#power"].map((selector) => Math.round(top(selector) - top("main")));
"""
_IS_USABLE = """
const button = document.getElementById(arguments[0]);
return button.offsetParent !== null && !button.disabled;
"""
_DEVICE = "return document.getElementById('device').textContent"
SCREEN = "document.querySelector('[data-testid=screen-text]').dataset.wake"
PROGRESS = "document.querySelector('[data-testid=progress]').getAttribute('aria-valuenow')"


def test_pairing_removes_the_token_from_the_url(phone: Phone) -> None:
    """PHONE-051."""
    assert phone.browser.run("return location.hash") == ""
    assert phone.browser.run("return isSecureContext") is True
    assert phone.browser.await_phase("waiting", "standby")


def test_start_and_pause_toggle_the_wake_lock_and_presence(phone: Phone) -> None:
    """PHONE-019."""
    browser = phone.browser
    browser.when(f"{SCREEN} === 'on'")
    browser.click("pause")
    browser.await_phase("paused")
    browser.when(f"{SCREEN} === 'off'")
    phone.site.await_phone(phone.device, presence="asleep")
    browser.click("start")
    phone.site.await_phone(phone.device, presence="awake")
    browser.when(f"{SCREEN} === 'on'")


def test_phone_paused_mid_round_produces_the_same_update_as_a_proplet(phone: Phone) -> None:
    """PHONE-015, PHONE-016, PHONE-021, PHONE-026, PHONE-032, PHONE-033."""
    site, device = phone.site, phone.device
    phone.plug_in()
    round_id = f"r-{device}"
    phone.hold_guest()
    task = f"proplets/{device}/tasks/{round_id}:{device}"
    site.start_round(round_id, [*LINUX, device])
    order = site.operator.wait(f"{task}/start")
    report = f"{task}/report"
    site.operator.wait(report, lambda said: said["status"] == "running")
    assert 0 < int(phone.browser.when(f"Number({PROGRESS}) > 0 && {PROGRESS}")) <= PERCENT
    phone.report_status(battery=15)
    phone.browser.await_phase("resting")
    rested = site.operator.wait(report, lambda said: "paused" in said.get("progress", {}))
    assert rested["progress"] == {"paused": "low_battery"}
    assert "%" in phone.browser.text("status-detail") or "battery" in phone.browser.text("status")
    phone.report_status(battery=80)
    site.operator.wait(report, lambda said: said["status"] == "running")
    update = site.operator.wait_bytes(f"fl/rounds/{round_id}/updates/{device}")
    outcome = site.operator.wait(f"fl/rounds/{round_id}/complete")
    assert outcome["outcome"] == "completed", outcome
    assert outcome["verdicts"] == dict.fromkeys([*LINUX, device], "accepted")
    phone.browser.when("document.querySelector('[data-outcome=\"sent\"]') !== null")
    assert update == on_a_proplet(phone, order)
    assert_base_is_measured(outcome, json.loads(update))


def test_controls_stay_in_place_when_the_status_changes(phone: Phone) -> None:
    """Regression: the last round's summary moved Pause under a tap meant for the charger switch."""
    site, browser, round_id = phone.site, phone.browser, f"layout-{phone.device}"
    phone.plug_in()
    phone.hold_guest()
    site.start_round(round_id, [phone.device])
    browser.await_phase("working")
    positions = browser.run(_CONTROL_POSITIONS)
    phone.release_guest()
    site.operator.wait(f"fl/rounds/{round_id}/complete")
    for battery, phase in ((80, "waiting"), (15, "standby"), (80, "waiting")):
        phone.report_status(battery=battery)
        browser.await_phase(phase)
        assert browser.run(_CONTROL_POSITIONS) == positions, phase
        assert browser.text("last-round").startswith("Last round: ")


def test_graph_model_update_is_byte_identical_to_wasmtime(phone: Phone) -> None:
    """The model has a convolution, an LSTM, attention, dropout and a frozen layer (GUEST-088)."""
    site, device, name = phone.site, phone.device, f"graph-{phone.device}"
    file = Path(__file__).parents[2] / "client_wasm/sampler.safetensors"
    site.publish_model(name, parse_model(file.read_bytes()))
    phone.plug_in()
    hyperparams = {"epochs": 2, "optimizer": "adamw", "max_grad_norm": 0.5, "seed": 1}
    devices = [LINUX[0], device]
    round_id, uri = f"r-{name}", f"fl/models/{name}_v0"
    site.start_round(round_id, devices, model_uri=uri, hyperparams=hyperparams)
    received = site.operator.collect_until(f"fl/rounds/{round_id}/complete")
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


def test_foreign_guest_reads_samples_only_while_the_owner_allows_it(phone: Phone) -> None:
    """PHONE-100, PHONE-101, PHONE-102, PHONE-103, PHONE-104."""
    site, device = phone.site, phone.device
    phone.plug_in()
    image = site.publish_image(build(""))
    request = ConsentRequest(dataset="train", subject=image, label="Row count")

    def run(name: str, **task: Any) -> tuple[str, str | None]:
        task_id = f"{name}-{device}"
        site.operator.publish("tasks/launch", TaskRequest(task_id=task_id, proplet=device, **task))
        report = site.operator.wait(
            f"proplets/{device}/tasks/{task_id}/report",
            lambda report: report["status"] in ("succeeded", "failed"),
        )
        return report["status"], report.get("message_code")

    def answer(button: str, state: str) -> None:
        phone.browser.click(button)
        site.operator.wait(
            f"proplets/{device}/presence",
            lambda presence: (
                (request.id, state)
                in {(each["id"], each["state"]) for each in presence.get("consents", ())}
            ),
        )

    question = TaskInput(name=REQUEST_FILE, text=request.encode().decode())
    assert run("ask", image=CONSENT_IMAGE, inputs=(question,)) == ("succeeded", None)
    phone.browser.when("!document.getElementById('questions').hidden")
    assert "Row count" in phone.browser.text("consent-question")
    assert run("early", image=image, mounts=("train",)) == ("failed", "needs_consent")
    answer("consent-allow", "approved")
    assert run("allowed", image=image, mounts=("train",)) == ("succeeded", None)
    phone.open_notices()
    answer("consent-withdraw", "withdrawn")
    assert run("late", image=image, mounts=("train",)) == ("failed", "consent_withdrawn")


def test_second_tab_does_not_connect(phone: Phone) -> None:
    """Two tabs would keep taking over each other's connection."""
    browser = phone.browser
    browser.await_phase("waiting", "standby", "sent", "paused")
    with browser.new_tab():
        browser.open(phone.site.bridge.url)
        browser.await_phase("elsewhere")
    browser.await_phase("waiting", "standby", "sent")


def test_reopened_page_restores_its_pairing_and_data(phone: Phone) -> None:
    phone.browser.open(phone.site.bridge.url)
    phone.browser.await_phase("ready")
    assert f"{ROWS} rows" in phone.browser.text("data-text")
    phone.browser.click("start")
    # The bridge may still know its power, and says so soon after the page is connected.
    phone.browser.await_phase("standby", "waiting")
    phone.plug_in()


def test_update_finished_during_a_bridge_outage_is_submitted_afterwards(phone: Phone) -> None:
    """PHONE-010, PHONE-017, PHONE-019, PHONE-036."""
    site, device = phone.site, phone.device
    phone.plug_in()
    round_id = f"again-{device}"
    phone.hold_guest()
    site.start_round(round_id, [device])
    phone.browser.await_phase("working")
    site.bridge.stop(signal.SIGKILL)
    phone.release_guest()
    phone.browser.await_phase("sending")
    site.start_bridge()
    outcome = site.operator.wait(f"fl/rounds/{round_id}/complete")
    assert outcome["outcome"] == "completed", outcome
    assert outcome["verdicts"] == {device: "accepted"}
    phone.browser.await_phase("waiting", "sent")


def test_copied_shortcut_fields_form_a_valid_request(phone: Phone) -> None:
    browser = phone.browser
    phone.open_notices()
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


def test_drawn_digit_is_saved_as_a_labeled_example(phone: Phone) -> None:
    browser = phone.browser
    browser.click("data-draw")
    shown = "document.querySelector('[data-testid=\"data-text\"]').innerText"
    browser.when(f"{shown}.startsWith('No digits yet')")
    browser.draw("pad", [(-60, -60), (60, -60), (0, 80)])
    browser.click("digit-7")
    browser.when(f"{shown}.startsWith('1 digit of your own')")
    browser.click("data-csv")


def test_drawing_pad_cancels_touch_gestures(phone: Phone) -> None:
    """Regression: Chromium treated taps after a stroke as the end of a scroll."""
    touch = "new Event('touchstart', { cancelable: true })"
    pad = "document.querySelector('[data-testid=pad]')"
    assert phone.browser.run(f"return {pad}.dispatchEvent({touch})") is False


def test_csv_table_trains_by_column_name_and_the_model_predicts(
    phone: Phone, tmp_path: Path
) -> None:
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
    phone.open_notices()
    browser.when(shown, "history", " · downloaded ")
    browser.when(shown, "cost-text", ", and ran for about ")
    for weight, kind in (("0,95", "pear"), ("0.2", "apple")):
        browser.run(_FILL, "weight", weight)
        browser.when(shown, "trial-answer", f"kind: {kind}, ")
    browser.run(_FILL, "weight", "950")
    browser.when(shown, "trial-notes", "is 950 kg, outside the range that the model knows")
    phone.put_file("csv-file", "gaps.csv", FRUIT + "-9999;red;pear\n")
    browser.click("csv-use")
    browser.when(shown, "data-text", "is read as data, but may mark a missing value")
    browser.when(shown, "data-text", "is -9999 kg in row 7")
    # PHONE-098.
    phone.put_file("csv-file", "renamed.csv", FRUIT.replace("colour", "shade"))
    browser.click("csv-use")
    browser.when(shown, "status", "Cannot take part")
    assert "colour" in browser.text("status-detail")


def test_revoked_phone_controls_its_samples_and_asks_before_their_next_use(phone: Phone) -> None:
    """PHONE-053, PHONE-107."""
    site, browser = phone.site, phone.browser
    site.operator.publish(f"phones/{phone.device}/revoke", b"")
    assert browser.await_phase("removed")
    assert "start" not in browser.text("status").lower()
    browser.open(site.bridge.url)
    browser.await_phase("removed")
    assert "samples are still stored" in browser.text("status-detail")
    assert browser.run(_IS_USABLE, "copy-save")
    assert browser.text("leave") == "Delete all data"

    successor = Phone(browser, site, f"next-{phone.device}")
    successor.pair()
    successor.await_text("status", "Waiting for your permission")
    presence = f"proplets/{successor.device}/presence"
    assert site.operator.wait(presence, lambda each: each["status"] == "online")["mounts"] == []
    browser.click("earlier-use")
    site.operator.wait(presence, lambda each: each["mounts"] == ["train"])


def test_leaving_while_offline_reaches_the_bridge_when_the_network_returns(phone: Phone) -> None:
    """PHONE-108."""
    browser, device = phone.browser, phone.browser.run(_DEVICE)
    browser.run("window.connect = fetch; window.fetch = () => Promise.reject(new TypeError())")
    phone.open_notices()
    browser.click("leave")
    browser.click("leave-yes")
    phone.await_text("problem", "when the network returns")
    browser.run("window.fetch = window.connect")
    browser.when("document.getElementById('problem').hidden")
    phone.site.operator.wait(
        "phones/state", lambda state: device not in {each["device"] for each in state["phones"]}
    )
