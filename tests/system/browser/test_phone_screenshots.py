"""How the page looks on a small and a large phone, by day and by night, for people to look at."""

from collections.abc import Iterator
from pathlib import Path

import pytest
from roost.ios_bridge.invitation import format_fingerprint

from .conftest import Phone
from .deployment import Deployment
from .webdriver import LARGE, SMALL, Browser, Screen, missing_requirement, running

pytestmark = [pytest.mark.system, pytest.mark.thorough]
SCHEMES = ("light", "dark")
_WIDTHS = "return [document.documentElement.scrollWidth, innerWidth]"
_CUT_OFF = """
const parts = [...document.querySelectorAll("main, .card")];
return parts.filter((each) => each.scrollWidth > each.clientWidth).map((each) => each.innerText);
"""
_HEIGHT = "return document.documentElement.scrollHeight"
_BACKGROUND = "return getComputedStyle(document.documentElement).backgroundColor"
_INK = """
[...document.querySelector("#thumbs canvas").getContext("2d").getImageData(0, 0, 8, 8).data]
  .find((_, n, all) => n % 4 === 0 && all[n + 3] === 255)
"""
_UNNAMED = """
const named = (each) => each.ariaLabel || each.labels?.length || each.innerText.trim();
return [...document.querySelectorAll("button, input, select, canvas")]
  .filter((each) => each.checkVisibility() && !named(each)).map((each) => each.outerHTML);
"""


@pytest.fixture(scope="module")
def phone(site: Deployment, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Phone]:
    """Return Chromium as a phone that is not paired yet."""
    lacking = missing_requirement("chromium")
    if lacking is not None:
        pytest.skip(f"SKIPPED LOUDLY: no chromium: {lacking}")
    with running("chromium", tmp_path_factory.mktemp("chromium")) as browser:
        yield Phone(browser, site, "iphone-pictures")


def emulate_screen(browser: Browser, screen: Screen, scheme: str) -> None:
    """Switch to another phone's screen, in light or dark mode."""
    browser.devtools(
        "Emulation.setDeviceMetricsOverride",
        width=screen.width, height=screen.height, deviceScaleFactor=screen.ratio, mobile=True,
    )  # fmt: skip
    feature = {"name": "prefers-color-scheme", "value": scheme}
    browser.devtools("Emulation.setEmulatedMedia", features=[feature])


def keeps_off_the_edges(browser: Browser) -> None:
    """What a phone's notch and its bar at the bottom cover, nothing of the page is under."""
    browser.devtools("Emulation.setSafeAreaInsetsOverride", insets={"top": 59, "bottom": 34})
    before = "parseFloat(getComputedStyle(document.querySelector('main')).paddingTop) > 59"
    after = "parseFloat(getComputedStyle(document.querySelector('main')).paddingBottom) > 34"
    browser.when(f"{before} && {after}")
    browser.devtools("Emulation.setSafeAreaInsetsOverride", insets={})


def capture_screenshots(browser: Browser, pictures: Path, what: str) -> None:
    """Take a screenshot in every appearance, and check for clipping and missing VoiceOver names."""
    colours = set()
    for screen in (SMALL, LARGE):
        for scheme in SCHEMES:
            emulate_screen(browser, screen, scheme)
            colours.add(browser.run(_BACKGROUND))
            scrolled, width = browser.run(_WIDTHS)
            assert scrolled <= width, f"{what} is wider than the {screen.name} screen"
            assert browser.run(_CUT_OFF) == [], f"{what}: a card cuts off what is in it"
            emulate_screen(browser, screen_of(screen, browser.run(_HEIGHT)), scheme)
            browser.screenshot(pictures / f"{what}-{screen.name}-{scheme}.png")
    assert len(colours) == len(SCHEMES), f"{what} is the same by day and by night"
    assert browser.run(_UNNAMED) == []


def screen_of(screen: Screen, height: int) -> Screen:
    """Return a screen on which all of the page is seen at once."""
    return Screen(screen.name, screen.width, max(screen.height, height), screen.ratio)


def test_invited_waiting_drawing_and_removed_screens_render(phone: Phone, pictures: Path) -> None:
    browser = phone.browser
    browser.open(phone.site.invite(phone.device))
    browser.await_phase("invited")
    capture_screenshots(browser, pictures, "invited")
    keeps_off_the_edges(browser)
    phone.open_notices()
    assert "Add to Home Screen now" in browser.text("home-text")
    phone.accept()
    browser.click("power")
    browser.await_phase("waiting")
    capture_screenshots(browser, pictures, "waiting")
    browser.click("shortcut-show")
    capture_screenshots(browser, pictures, "shortcut")
    browser.click("shortcut-show")
    browser.click("data-draw")
    emulate_screen(browser, LARGE, "light")
    browser.draw("pad", [(-60, -60), (60, -60), (0, 80)])
    capture_screenshots(browser, pictures, "drawing")
    emulate_screen(browser, LARGE, "light")
    browser.click("digit-7")
    browser.when(f"{_INK} === 0")
    emulate_screen(browser, LARGE, "dark")
    browser.when(f"{_INK} === 255")  # black on black would be gone, at sunset
    phone.site.operator.publish(f"phones/{phone.device}/revoke", b"")
    browser.await_phase("removed")
    capture_screenshots(browser, pictures, "removed")


def test_certificate_trust_page_shows_the_fingerprint_and_fits_the_screen(
    phone: Phone, pictures: Path
) -> None:
    """PHONE-045."""
    browser = phone.browser
    browser.open(phone.site.bridge.card["trust_url"])
    assert format_fingerprint(phone.site.bridge.card["trust_sha256"]) in browser.run(
        "return document.getElementById('fingerprint').innerText"
    )
    for screen in (SMALL, LARGE):
        for scheme in SCHEMES:
            emulate_screen(browser, screen, scheme)
            scrolled, width = browser.run(_WIDTHS)
            assert scrolled <= width
            emulate_screen(browser, screen_of(screen, browser.run(_HEIGHT)), scheme)
            browser.screenshot(pictures / f"trust-{screen.name}-{scheme}.png")
