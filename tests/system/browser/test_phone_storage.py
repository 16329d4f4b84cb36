"""What the page keeps, and what it forgets, in the engine that is nearest to Safari's."""

import signal
from collections.abc import Iterator

import pytest

from .conftest import Phone
from .deployment import Deployment
from .webdriver import BLANK, missing_requirement, running

pytestmark = [pytest.mark.system, pytest.mark.thorough]
DEVICE = "iphone-that-leaves"


@pytest.fixture(scope="module")
def phone(site: Deployment, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Phone]:
    """Return a phone that is paired and on its charger."""
    lacking = missing_requirement("webkit")
    if lacking is not None:
        pytest.skip(f"SKIPPED LOUDLY: no webkit: {lacking}")
    with running("webkit", tmp_path_factory.mktemp("webkit")) as browser:
        made = Phone(browser, site, DEVICE)
        made.pair()
        made.use_csv()
        browser.click("power")
        browser.await_phase("waiting")
        yield made


def test_unsent_update_is_sent_after_reopening_without_retraining(phone: Phone) -> None:
    """PHONE-017, PHONE-019."""
    site, browser = phone.site, phone.browser
    phone.hold_guest()
    site.start_round("unsent", [DEVICE])
    browser.await_phase("working")
    site.bridge.stop(signal.SIGKILL)
    phone.release_guest()
    browser.await_phase("sending")
    browser.open(BLANK)
    site.start_bridge()
    browser.open(site.bridge.url)
    browser.await_phase("ready")
    browser.click("start")
    browser.await_phase("standby")  # the bridge names no task at first, and nothing is lost by it
    browser.click("power")
    report = f"proplets/{DEVICE}/tasks/unsent:{DEVICE}/report"
    told = site.operator.wait(report, lambda said: said["status"] in ("progress", "succeeded"))
    assert told["status"] == "succeeded", told
    outcome = site.operator.wait("fl/rounds/unsent/complete")
    assert outcome["verdicts"] == {DEVICE: "accepted"}
    browser.when("document.querySelectorAll('[data-outcome=\"sent\"]').length === 1")


def test_navigating_away_during_writes_does_not_lock_storage(phone: Phone) -> None:
    """Safari keeps a previous page alive, including its pending writes (PHONE-019)."""
    browser = phone.browser
    browser.run(
        "const radio = document.querySelector('[data-testid=data-csv]');"
        "for (let n = 0; n < 200; n++) radio.dispatchEvent(new Event('change'));"
    )
    browser.open(BLANK)
    browser.open(phone.site.bridge.url)
    browser.await_phase("ready")


def test_unreadable_file_shows_an_error(phone: Phone) -> None:
    """The file may be in cloud storage, or may have changed since it was chosen."""
    phone.browser.run("Blob.prototype.arrayBuffer = () => Promise.reject(new Error('gone'))")
    phone.choose_file()
    phone.browser.when("document.querySelector('#csv-problem').innerText.includes('choose it')")


def test_leaving_unpairs_the_phone_and_deletes_local_data(phone: Phone) -> None:
    """PHONE-054."""
    site, browser = phone.site, phone.browser
    phone.open_notices()
    browser.click("leave")
    browser.click("leave-no")
    assert browser.run("return document.querySelector('main').dataset.phase") != "uninvited"
    browser.click("leave")
    browser.click("leave-yes")
    browser.await_phase("uninvited")
    browser.when("document.body.innerText.includes('All local data was deleted')")
    assert browser.text("status") == "You have left"
    site.operator.wait(
        "phones/state", lambda said: DEVICE not in {each["device"] for each in said["phones"]}
    )
    browser.open(site.bridge.url)
    browser.await_phase("uninvited")
    assert browser.run("return document.querySelectorAll('[data-testid=history-item]').length") == 0
