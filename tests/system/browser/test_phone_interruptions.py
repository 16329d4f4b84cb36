"""Interruptions cost a phone only time, and it learns when training has ended."""

import json
from collections.abc import Iterator
from itertools import pairwise
from pathlib import Path

import pytest
from roost.client_wasm import guest_path
from roost.modeling.architectures import init_mlp
from roost.protocol.round.formats.model import Model, ModelFormat

from tests.support.network import Network

from .conftest import Phone
from .deployment import LINUX, Deployment
from .test_phone_invitation import Roost
from .webdriver import Browser

pytestmark = [pytest.mark.system, pytest.mark.thorough, pytest.mark.slow]
PLAIN = ("download", "training", "upload", "report")
SECURE = ("download", "training", "masking", "upload", "report", "agreement", "unmasking")
HYPERPARAMS = {"epochs": 2, "lr": 0.1, "batch_size": 8, "seed": 1}


@pytest.fixture
def network(site: Deployment) -> Iterator[Network]:
    link = Network(int(site.settings["ROOST_PHONE_PORT"]))
    yield link
    link.close()


@pytest.fixture
def phone(site: Deployment, chromium: Browser, network: Network, roost: Roost) -> Phone:
    """Return an enrolled phone that reaches the bridge through `network`."""
    script = Path(__file__).with_name("interruptions.js").read_text()
    chromium.devtools("Page.addScriptToEvaluateOnNewDocument", source=script)
    link = roost("phone", "invite", "anna", "--broker", site.broker.url, "--json").json[0]["link"]
    chromium.open(link.replace(f":{site.settings['ROOST_PHONE_PORT']}/", f":{network.port}/"))
    anna = Phone(chromium, site, "anna")
    anna.accept()
    anna.use_csv()
    anna.plug_in()
    return anna


def reload(browser: Browser) -> None:
    browser.call("POST", "/refresh")
    browser.await_phase("ready")


def start(browser: Browser) -> None:
    browser.run("for (const id of ['start', 'power']) document.getElementById(id).click()")


def reconnect(browser: Browser, network: Network) -> None:
    network.is_offline = False
    browser.run("dispatchEvent(new Event('online'))")


def interrupt(browser: Browser, network: Network, phase: str, next_phase: str) -> None:
    """Reload in a phase, return to it, then continue offline and with closed databases."""
    browser.when("faults.heldIn === args[0]", phase)
    reload(browser)
    start(browser)
    browser.when("faults.heldIn === args[0]", phase)
    network.go_offline()
    browser.run("faults.closeDatabases(); faults.advance(arguments[0])", next_phase)
    if phase in ("download", "upload"):
        browser.when("faults.failedTransfers")
    elif phase in ("training", "masking"):
        browser.await_phase("working" if next_phase == "masking" else "sending")
    reconnect(browser, network)


def run_round(
    phone: Phone, network: Network, model: str, phases: tuple[str, ...], **options: str
) -> str:
    """Train version 0 with interruptions in `phases`, and return the new version's digest."""
    site, round_id = phone.site, f"{model}-{len(phases)}"
    phone.browser.run("faults.advance(arguments[0])", phases[0] if phases else "none")
    options["model_uri"] = f"fl/models/{model}_v0"
    site.start_round(round_id, [*LINUX, phone.device], hyperparams=HYPERPARAMS, **options)
    for phase, next_phase in pairwise((*phases, "none")):
        interrupt(phone.browser, network, phase, next_phase)
    outcome = site.operator.wait(f"fl/rounds/{round_id}/complete")
    assert outcome["outcome"] == "completed", outcome
    phone.browser.await_phase("waiting")
    return outcome["model_digest"]


def start_experiment(phone: Phone, name: str) -> None:
    request = {
        "experiment_id": name, "rounds": 1, "model_uri": "fl/models/global_model_v0",
        "task_wasm_image": f"file:{guest_path()}", "participants": [phone.device], "k_of_n": 1,
        "timeout_s": 600, "hyperparams": HYPERPARAMS,
    }  # fmt: skip
    phone.site.operator.publish("fl/experiments/start", json.dumps(request).encode())


def test_interrupted_rounds_give_the_same_model_and_the_end_is_shown(
    phone: Phone, network: Network
) -> None:
    """PHONE-019, PHONE-069, PHONE-095."""
    browser = phone.browser
    cases = [("plain", PLAIN, {}), ("secure", SECURE, {"update_type": "sum"})]
    for name, phases, options in cases:
        model = Model(ModelFormat.SAFETENSORS, init_mlp([3, 8, 2], 1), {"architecture": "mlp"})
        phone.site.publish_model(name, model)
        interrupted = run_round(phone, network, name, phases, **options)
        assert interrupted == run_round(phone, network, name, (), **options), name

    start_experiment(phone, "first")
    phone.await_text("status", "Training has ended")
    assert "accuracy" not in browser.text("last-round")
    reload(browser)
    phone.await_text("status", "Training has ended")
    start_experiment(phone, "second")
    phone.await_text("status", "Ready")
    start(browser)
    phone.await_text("status", "Training has ended")
