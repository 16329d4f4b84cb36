"""The phone tutorial as printed, from the installed package, with Chromium as the phone.

To update the page's screenshots:

    ROOST_TEST_PICTURES=docs/images pytest --part examples tests/system/docs/test_phone_tutorial.py
"""

import re
from importlib.util import find_spec
from pathlib import Path

import pytest
from PIL import Image

from tests.support.ports import free_port
from tests.support.tutorial import Page, Tutorial
from tests.system.browser.conftest import chromium, pictures
from tests.system.browser.webdriver import SMALL, Browser

__all__ = ["chromium", "pictures"]
pytestmark = [
    pytest.mark.system,
    pytest.mark.thorough,
    pytest.mark.skipif(find_spec("torch") is None, reason="SKIPPED LOUDLY: PyTorch is missing"),
]

#: One stroke for each digit. A point is its column and row on a 9 × 9 grid.
STROKES = (
    "40 21 14 27 48 67 74 61 40", "32 50 58", "22 30 50 62 54 28 78",
    "21 40 61 62 44 65 67 48 27", "40 15 75 55 53 58", "60 20 23 53 65 67 48 27",
    "50 32 25 27 48 67 65 44 25", "20 70 54 38", "40 21 22 66 67 48 27 26 62 61 40",
    "62 50 30 22 34 54 62 66 58 38",
)  # fmt: skip
NEW_THREE = "21 30 50 61 62 53 44 54 65 66 67 58 38 27"
ELEMENT = "document.querySelector(`[data-testid=${args[0]}]`)"
#: At night, a charging phone is listed as preferred instead of eligible.
NOON = "Date.prototype.getHours = () => 12"


def draw(browser: Browser, pad: str, stroke: str) -> None:
    browser.draw(pad, [(18 * (int(x) - 4), 18 * (int(y) - 4)) for x, y in stroke.split()])


def await_text(browser: Browser, test_id: str, text: str) -> None:
    browser.when(f"{ELEMENT}.innerText.includes(args[1])", test_id, text)


def capture(browser: Browser, test_id: str, file: Path) -> None:
    """Save a small screenshot with an element in its center."""
    browser.run(f"const args = arguments; {ELEMENT}.scrollIntoView({{block: 'center'}})", test_id)
    browser.screenshot(file)
    with Image.open(file) as image:
        small = image.convert("RGB").resize((SMALL.width * 7 // 8, SMALL.height * 7 // 8))
    small.quantize(256).save(file, optimize=True)


def test_phone_trains_on_drawings_and_recognizes_a_new_one(learner, chromium, pictures):
    port = free_port()
    learner.settings.update(
        ROOST_PHONE_HOST="127.0.0.1",
        ROOST_PHONE_PORT=str(port),
        ROOST_PHONE_URL=f"http://127.0.0.1:{port}",
    )
    chromium.devtools("Page.addScriptToEvaluateOnNewDocument", source=NOON)
    ports = {"roost up": f"roost up --port {free_port()}"}
    # The drawings depend on the browser's antialiasing.
    tutorial = Tutorial(Page("phones.md"), learner, ports, tolerance=0.03)
    with tutorial, tutorial.running("server", "invites another phone"):
        chromium.open(re.search(r"http://\S+#t=\S+", tutorial.run("convert", "invite"))[0])
        await_text(chromium, "request", "Riverside school")
        capture(chromium, "status", pictures / "phone-invitation.png")
        chromium.click("start")
        chromium.await_phase("standby")
        chromium.click("power")
        for digit, stroke in enumerate(STROKES):
            draw(chromium, "pad", stroke)
            chromium.click(f"digit-{digit}")
        await_text(chromium, "data-text", "10 digits")
        draw(chromium, "pad", STROKES[2])
        capture(chromium, "pad", pictures / "phone-drawing.png")
        chromium.click("pad-clear")
        chromium.await_phase("waiting")
        tutorial.run("list", "train", "contribution")
        await_text(chromium, "trial-text", "version 5")
        await_text(chromium, "status", "Training has ended")
        assert "accuracy" not in chromium.text("last-round")
        capture(chromium, "status", pictures / "phone-trained.png")
        draw(chromium, "trial-pad", NEW_THREE)
        await_text(chromium, "trial-answer", "3, ")
        assert re.match(r"\d \(\d+%\) · ", chromium.text("trial-others"))  # "9 0%" reads as 90%.
        capture(chromium, "trial-pad", pictures / "phone-prediction.png")
        chromium.call("POST", "/refresh", {})
        await_text(chromium, "status-detail", "To take part in later training, tap Start")
    assert tutorial.printed.keys() >= tutorial.page.outputs.keys()
