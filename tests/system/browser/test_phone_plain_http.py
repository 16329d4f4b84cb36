"""The page over plain HTTP, as ``roost up --phones`` serves it: no secure context, fewer powers."""

import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from roost.protocol.task.proplet_requests import StartTask

from tests.conftest import Mosquitto, mosquitto_path
from tests.ios_bridge.conftest import Operator
from tests.support.ports import free_port

from .conftest import Phone
from .deployment import Deployment
from .webdriver import missing_requirement, running

pytestmark = [pytest.mark.system, pytest.mark.thorough]
DEVICE = "iphone-plain"
HOST = "roost.local"
GUEST = Path(__file__).parents[3] / "examples" / "word-count" / "word-count.wasm"
COUNT = {
    "image": f"file:{GUEST}", "inputs": [{"name": "text", "text": "to be or not to be"}],
    "outputs": [{"file": "counts", "topic": "words/plain/counts"}],
}  # fmt: skip
_POWERS = """
return [isSecureContext, typeof navigator.clipboard, typeof navigator.wakeLock,
        typeof navigator.locks, typeof crypto.subtle]
"""
_TELL = """
const [address, header] = ["address", "header"].map(
  (name) => document.querySelector(`[data-testid=shortcut-${name}]`).value);
const headers = { authorization: header, "content-type": "application/json" };
fetch(address, { method: "POST", headers, body: JSON.stringify(arguments[0]) })
  .then((reply) => arguments[1](reply.status));
"""

_PATIENT = """
const later = setTimeout;
window.setTimeout = (act, ms, ...more) => later(act, ms === 300 ? 60_000 : ms, ...more);
"""
"""A tab begins if nobody answers it in 300 ms: the other one may be slower where tests run."""

_MUTE = "BroadcastChannel.prototype.postMessage = () => {}"


@pytest.fixture(scope="module")
def plain(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Deployment]:
    """Run a broker and a bridge without a certificate; nobody else is needed to try the page."""
    if mosquitto_path() is None:
        pytest.skip("SKIPPED LOUDLY: mosquitto is not installed (Debian: apt install mosquitto)")
    folder = tmp_path_factory.mktemp("plain")
    broker = Mosquitto(folder)
    broker.start()
    operator = Operator(broker.url)
    settings = {
        "ROOST_BROKER": broker.url, "ROOST_STATE_DIR": str(folder / "ios-bridge"),
        "ROOST_FILE_IMAGES": str(GUEST.parent), "ROOST_PHONE_PORT": str(free_port()),
        "ROOST_OWNTRACKS": "true",
    }  # fmt: skip
    made = Deployment(folder, broker, operator, folder / "no.csv", settings)
    try:
        made.start_bridge()
        # As the bridge is named to a phone in the network; 127.0.0.1 would be a secure context.
        made.bridge.card["url"] = made.bridge.url.replace("127.0.0.1", HOST)
        yield made
    finally:
        made.kill_bridge()
        operator.session.stop()
        broker.kill()


@pytest.fixture(scope="module")
def phone(plain: Deployment, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Phone]:
    """Return a phone that is paired and awake; nobody knows its battery."""
    lacking = missing_requirement("chromium")
    if lacking is not None:
        pytest.skip(f"SKIPPED LOUDLY: no chromium: {lacking}")
    with running("chromium", tmp_path_factory.mktemp("chromium"), host=HOST) as browser:
        made = Phone(browser, plain, DEVICE)
        made.pair()
        browser.await_phase("standby")
        yield made


def tell(phone: Phone, **reading: Any) -> None:
    """Say a reading just as the page says that an automation of Shortcuts shall."""
    status = phone.browser.call("POST", "/execute/async", {"script": _TELL, "args": [reading]})
    assert status == 204


def test_missing_wake_lock_shows_auto_lock_advice(phone: Phone) -> None:
    assert phone.browser.run(_POWERS) == [False, *["undefined"] * 4]
    assert "Auto-Lock" in phone.browser.text("screen-text")


def test_page_and_bridge_report_that_secure_aggregation_needs_https(
    phone: Phone, plain: Deployment
) -> None:
    """SUM-041."""
    assert "secure aggregation" in phone.browser.text("who-reads")
    newcomer = Operator(plain.broker.url)
    try:
        (line,) = newcomer.wait("phones/state")["phones"]
    finally:
        newcomer.session.stop()
    assert "HTTPS" in line["lacks"]


@pytest.mark.parametrize("line", ["address", "header", "body"])
def test_copy_works_without_the_clipboard_api(phone: Phone, line: str) -> None:
    browser = phone.browser
    browser.run("document.querySelector('[data-testid=shortcut]').open = true")
    browser.click(f"copy-{line}")
    assert browser.text(f"copy-{line}") == "Copied"
    label = f"return document.querySelector('[data-testid=copy-{line}]').ariaLabel"
    assert browser.run(label).startswith("Copied: ")
    shown = browser.run(f"return document.querySelector('[data-testid=shortcut-{line}]').value")
    assert browser.paste() == shown


def test_failed_copy_selects_the_text_and_does_not_claim_success(phone: Phone) -> None:
    browser = phone.browser
    browser.run("document.querySelector('[data-testid=shortcut]').open = true")
    browser.run("document.execCommand = () => false")
    browser.click("copy-body")
    assert browser.text("copy-body") != "Copied"
    assert browser.run("return getSelection().toString()") == '{"battery": 80}'
    browser.run("delete document.execCommand; document.activeElement.blur()")
    assert browser.text("copy-body") == "Copy"


def test_page_shows_and_follows_battery_readings_sent_to_the_bridge(phone: Phone) -> None:
    """PHONE-026, PHONE-028, PHONE-047."""
    browser = phone.browser
    assert "cannot read the battery" in browser.text("power-text")
    tell(phone, battery=80)
    browser.await_phase("waiting")
    assert "more than 50%" in browser.text("power-text")
    tell(phone, battery=15)
    browser.await_phase("standby")
    assert "battery is low" in browser.text("status-detail")
    tell(phone, battery=40)
    browser.when("document.querySelector('[data-testid=status]').innerText.includes('power')")


def test_owntracks_reports_are_used_as_battery_readings(phone: Phone) -> None:
    """PHONE-026."""
    for battery, state, phase, words in (
        (80, 1, "waiting", "more than 50%"),
        (40, 2, "waiting", "charger is connected"),
        (40, 1, "standby", "cannot read the battery"),
    ):
        report = json.dumps({"_type": "location", "batt": battery, "bs": state}).encode()
        phone.site.operator.publish(f"owntracks/anna/{DEVICE}", report)
        shown = "document.querySelector('[data-testid=power-text]').innerText.includes(args[0])"
        phone.browser.when(shown, words)
        phone.browser.await_phase(phase)


def test_newer_reading_overrides_the_manual_power_switch(phone: Phone) -> None:
    """Resending the switch's state does not make it newer (PHONE-027)."""
    browser, operator = phone.browser, phone.site.operator
    operator.catch_up()  # orders of other tests came before it
    browser.click("power")
    browser.await_phase("waiting")
    orders = f"ios/{DEVICE}/down/order"
    charged = operator.wait(orders, lambda said: said["why"].startswith("charging"))  # or at night
    # The bridge reckons from when it hears something how long ago it was said: what the page said
    # before the next reading is to be heard before it.
    states = f"ios/{DEVICE}/up/state"
    operator.wait(states, lambda said: said.get("order_id") == charged["order_id"])
    operator.wait(f"proplets/{DEVICE}/telemetry", lambda said: said.get("on_power") is True)
    tell(phone, on_power=False)
    order = operator.wait(orders, lambda said: said["readiness"] == "standby")
    followed = operator.wait(states, lambda said: said.get("order_id") == order["order_id"])
    assert followed["reading"]["on_power"] is True
    # Each state is answered by telemetry; one of the switch would say that it is on power.
    operator.wait(f"proplets/{DEVICE}/telemetry", lambda said: said.get("on_power") is False)
    browser.await_phase("standby")
    browser.click("power")
    browser.click("power")
    browser.await_phase("waiting")


def test_task_runs_and_submits_its_output(phone: Phone) -> None:
    """Without a secure context, file digests are computed in JavaScript (PHONE-015, PHONE-017)."""
    browser, operator = phone.browser, phone.site.operator
    tell(phone, on_power=True)
    browser.await_phase("waiting")
    start = StartTask.model_validate_json(
        json.dumps({"attempt": 1, "remaining_s": 60, "task": COUNT})
    )
    operator.publish(f"proplets/{DEVICE}/tasks/plain/start", start)
    counted = operator.wait("words/plain/counts")
    assert counted["counts"] == {"to": 2, "be": 2, "or": 1, "not": 1}
    browser.when("document.querySelector('[data-outcome=\"sent\"]') !== null")


def test_second_tab_does_not_connect_without_web_locks(phone: Phone) -> None:
    browser = phone.browser
    with browser.new_tab():
        browser.devtools("Page.addScriptToEvaluateOnNewDocument", source=_PATIENT)
        browser.open(phone.site.bridge.url)
        browser.await_phase("elsewhere")


def test_second_window_takes_over_if_the_first_does_not_respond(phone: Phone) -> None:
    """PHONE-055."""
    browser = phone.browser
    first = browser.call("GET", "/window")
    with browser.new_tab("window"):
        second = browser.call("GET", "/window")
        browser.devtools("Page.addScriptToEvaluateOnNewDocument", source=_MUTE)
        browser.open(phone.site.bridge.url)
        browser.await_phase("ready")
        browser.click("start")
        browser.await_phase("standby", "waiting")
        browser.call("POST", "/window", {"handle": first})
        browser.await_phase("paused")
        assert "another tab" in browser.text("problem")
        browser.call("POST", "/window", {"handle": second})
        browser.await_phase("standby", "waiting")
    browser.click("start")
    browser.await_phase("standby", "waiting")
    assert browser.text("problem") == ""


def test_leaving_warns_if_local_data_cannot_be_deleted(phone: Phone) -> None:
    """PHONE-054."""
    browser = phone.browser
    browser.run("IDBObjectStore.prototype.clear = () => { throw new Error('lost') }")
    browser.click("leave")
    browser.click("leave-yes")
    browser.await_phase("uninvited")
    browser.when("document.querySelector('[data-testid=problem]').textContent.includes(args[0])",
                 "did not delete")  # fmt: skip
    assert "deleted" not in browser.text("status-detail")
    browser.open(phone.site.bridge.url)
    browser.await_phase("uninvited")
    assert browser.run("return localStorage.length") == 0
