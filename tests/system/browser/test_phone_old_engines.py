"""Phones whose browser has no SIMD, computes wrong results or is too old."""

import json
from pathlib import Path

import pytest
from roost.client_wasm.images import PREVIOUS_TRAINING_DIGEST, guest_files
from roost.sums import PROGRAM

from .conftest import Phone
from .deployment import LINUX, Deployment
from .test_phone_media import assert_trains_like_proplet
from .webdriver import Browser, missing_requirement, running

pytestmark = [pytest.mark.system, pytest.mark.thorough]

# Flips one bit in the output of each masking program whose size is not listed as correct.
_FAULTY_ENGINE = """
window.Worker = class extends Worker {
  constructor(...args) {
    super(...args);
    this.addEventListener("message", ({ data }) => {
      if (this.isFaulty && data.outputs?.length) data.outputs[0].bytes[9] ^= 1;
    });
  }
  postMessage(run) {
    this.isFaulty = run.name === "masks" && !CORRECT.includes(run.image.length);
    super.postMessage(run);
  }
};
"""


def inject(browser: Browser, script: str) -> str:
    """Run a script before each page, and return its identifier."""
    return browser.devtools("Page.addScriptToEvaluateOnNewDocument", source=script)["identifier"]


def test_engine_without_simd_matches_a_proplet_and_completes_a_secure_round(
    site: Deployment, tmp_path: Path
) -> None:
    """PHONE-065."""
    if (lacking := missing_requirement("webkit")) is not None:
        pytest.skip(f"SKIPPED LOUDLY: no webkit: {lacking}")
    with running("webkit", tmp_path, simd=False) as browser:
        phone = Phone(browser, site, "iphone-7")
        phone.pair()
        validate = "return WebAssembly.validate(Uint8Array.from(arguments[0]))"
        assert not browser.run(validate, list(PROGRAM.read_bytes()))
        browser.run("delete AbortSignal.timeout")
        phone.use_csv()
        phone.plug_in()
        assert_trains_like_proplet(phone, "scalar", "global_model")
        site.start_round("masked", [*LINUX, phone.device], update_type="sum")
        topic = "fl/rounds/masked/complete"
        outcome = json.loads(site.operator.collect_until(topic)[topic][0])
        assert outcome["outcome"] == "completed", outcome


def test_old_and_faulty_engines_do_not_pair_and_faulty_simd_is_never_used(
    site: Deployment, chromium: Browser, pictures: Path
) -> None:
    """All three browsers open one invitation, so the first two have not used it (PHONE-066)."""
    phone = Phone(chromium, site, "faulty")
    link = site.invite(phone.device)

    def open_with(script: str, phase: str) -> None:
        chromium.open("about:blank")
        identifier = inject(chromium, script)
        chromium.open(link)
        chromium.await_phase(phase)
        chromium.devtools("Page.removeScriptToEvaluateOnNewDocument", identifier=identifier)

    open_with("delete window.structuredClone", "outdated")
    assert "iOS 15.4 or newer" in chromium.text("status-detail")
    chromium.screenshot(pictures / "outdated.png")

    open_with(_FAULTY_ENGINE.replace("CORRECT", "[]"), "invited")
    chromium.click("start")
    chromium.when("document.querySelector('#problem:not([hidden]), #pause:not([hidden])')")
    assert "failed Roost" in chromium.text("problem")
    chromium.screenshot(pictures / "faulty.png")

    scalar_size = PROGRAM.with_suffix(".scalar.wasm").stat().st_size
    open_with(_FAULTY_ENGINE.replace("CORRECT", f"[{scalar_size}]"), "invited")
    phone.accept()
    phone.use_csv()
    phone.plug_in()
    image = f"file:{guest_files()[PREVIOUS_TRAINING_DIGEST]}"
    site.start_round("unknown", [phone.device], task_wasm_image=image)
    phone.await_text("last-round", "needs your permission")
    chromium.click("consent-allow")
    site.start_round("released", [phone.device], task_wasm_image=image)
    phone.await_text("last-round", "cannot run in this browser")
