"""One Roost for all tests with browsers, and each browser with a phone that is paired once."""

import os
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import httpx
import pytest

from tests.conftest import mosquitto_path
from tests.support.cli import roost  # noqa: F401 - a fixture
from tests.support.waiting import DEADLINE_S

from .deployment import ROWS, Deployment, running_site
from .webdriver import SMALL, Browser, missing_requirement, running

PICTURES = "ROOST_TEST_PICTURES"
"""Environment: where screenshots go; by default to the test's own folder."""

_PUT_FILE = """
const [id, name, text] = arguments;
const field = document.querySelector(`[data-testid="${id}"]`);
const transfer = new DataTransfer();
transfer.items.add(new File([text], name));
field.files = transfer.files;
field.dispatchEvent(new Event("change", { bubbles: true }));
"""
_FILL = """
const [id, text] = arguments;
const field = document.querySelector(`[data-testid="${id}"]`);
field.value = text;
for (const kind of ["input", "change"]) field.dispatchEvent(new Event(kind, { bubbles: true }));
"""
_SUMMARY_CHANGED = "document.querySelector('[data-testid=data-text]').innerText !== args[0]"
_HIDDEN = "document.getElementById(args[1]).hidden"
_HOLD_END = """
const { postMessage } = Worker.prototype;
let isFree = false, deliver = null;
window.letGuestEnd = () => { isFree = true; deliver?.(); };
Worker.prototype.postMessage = function (request) {
  postMessage.call(this, request);
  if (!request.image) return;
  Worker.prototype.postMessage = postMessage;
  const { onmessage } = this;
  this.onmessage = ({ data }) => {
    if (isFree || data.id !== request.id || !data.end) return onmessage({ data });
    deliver = () => onmessage({ data });
  };
};
"""
_KEPT = """
const done = arguments[0], asked = indexedDB.open("roost");
asked.onsuccess = () => {
  const found = asked.result.transaction("own").objectStore("own").get("who");
  found.onsuccess = () => { asked.result.close(); done(found.result); };
};
"""


@dataclass
class Phone:
    """A browser that is a phone.

    Attributes:
        browser: The browser that shows the page.
        site: The site that the phone belongs to.
        device: Its id.
        secret: Its password, which the page keeps.
    """

    browser: Browser
    site: Deployment
    device: str
    secret: str = ""

    def pair(self) -> None:
        """Open the invitation's link as the camera does, tap Start and open the notices."""
        self.browser.open(self.site.invite(self.device))
        self.browser.await_phase("invited")
        self.accept()
        self.open_notices()

    def open_notices(self) -> None:
        """Show the notices, the history and the settings, unless they are open."""
        if not self.browser.run("return document.getElementById('notices').open"):
            self.browser.click("notices-show")

    def accept(self) -> None:
        """Tap Start on the page that an invitation opened."""
        self.browser.click("start")
        self.site.await_phone(self.device, presence="awake")
        kept = self.browser.call("POST", "/execute/async", {"script": _KEPT, "args": []})
        assert kept["device"] == self.device
        self.secret = kept["secret"]

    def choose_file(self) -> None:
        """Choose the site's data, as a file."""
        self.browser.click("data-csv")
        self.put_file("csv-file", "plane.csv", self.site.csv.read_text())

    def put_file(self, test_id: str, name: str, text: str) -> None:
        """Choose a file in a field, as a person does."""
        self.browser.run(_PUT_FILE, test_id, name, text)

    def use_csv(self) -> None:
        """Choose the site's data, and let guests read it."""
        browser = self.browser
        self.choose_file()
        label = "[...document.querySelector('[data-testid=\"csv-label\"]').options]"
        browser.when(f"{label}.some(each => each.value === 'side' || each.text === 'side')")
        browser.type("csv-label", "side")
        browser.click("csv-use")
        browser.when(
            "document.querySelector('[data-testid=data-text]').innerText.includes(args[0])",
            f"{ROWS} rows",
        )

    def await_text(self, test_id: str, text: str) -> None:
        """Wait until an element contains the text."""
        element = "document.querySelector(`[data-testid=${args[0]}]`)"
        self.browser.when(f"{element}.innerText.includes(args[1])", test_id, text)

    def fill(self, test_id: str, text: str) -> None:
        """Replace a field's text."""
        self.browser.run(_FILL, test_id, text)

    def choose_files(self, test_id: str, paths: Iterable[Path]) -> None:
        """Choose files from this machine in a file field."""
        self.browser.type(test_id, "\n".join(str(path.resolve()) for path in paths))

    def add_photos(self, label: str, paths: Iterable[Path]) -> None:
        """Add image files with one label, and wait until they are stored."""
        self.browser.click("data-photos")
        self.fill("photo-label", label)
        before = self.browser.text("data-text")
        self.choose_files("photo-files", paths)
        self.browser.when(f"{_SUMMARY_CHANGED} && {_HIDDEN}", before, "photo-progress")

    def add_text(self, text: str, label: str = "") -> None:
        """Add one text, and wait until it is stored."""
        self.browser.click("data-words")
        self.fill("text-label", label)
        self.fill("text-new", text)
        before = self.browser.text("data-text")
        self.browser.click("text-add")
        self.browser.when(_SUMMARY_CHANGED, before)

    def load_series(self, path: Path) -> None:
        """Load a time series from a CSV file."""
        self.browser.click("data-series")
        self.choose_files("series-files", [path])
        self.await_text("data-text", f"{path.name}: ")

    def load_prepared(self, folder: Path) -> None:
        """Load the files that `roost data import` wrote."""
        self.browser.click("data-series")
        self.choose_files("series-files", [*folder.glob("[xy].npy"), folder / "dataset.json"])
        self.await_text("data-text", "prepared by")

    def name_dataset(self, name: str) -> None:
        """Set the mount name of the photos, texts and series."""
        self.fill("media-name", name)
        self.site.operator.wait(
            f"proplets/{self.device}/presence", lambda presence: presence["mounts"] == [name]
        )

    def plug_in(self) -> None:
        """Turn on the charger switch if the page has one, and wait until it is ready for work."""
        is_on = "document.querySelector('[data-testid=power]').checked"
        if not self.browser.run(f"return {is_on} || 'getBattery' in navigator"):
            self.browser.click("power")
        self.browser.await_phase("waiting")

    def hold_guest(self) -> None:
        """Keep the next guest from finishing until `release_guest` is called.

        It works as always; the page alone does not hear that it is done. One that is stopped
        meanwhile is gone, and those that follow end as they like.
        """
        self.browser.run(_HOLD_END)

    def release_guest(self) -> None:
        """Allow the held guest to finish."""
        self.browser.run("letGuestEnd()")

    def report_status(self, **reading: Any) -> None:
        """Report the phone's status, as an automation on it would."""
        reply = httpx.post(
            f"{self.site.bridge.url}/status", json=reading, auth=(self.device, self.secret),
            verify=self.site.trust, timeout=DEADLINE_S,
        )  # fmt: skip
        assert reply.status_code == 204, reply.text


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Deployment]:
    """Run a whole Roost for each file of tests: none finds the phones of others."""
    if mosquitto_path() is None:
        pytest.skip("SKIPPED LOUDLY: mosquitto is not installed (Debian: apt install mosquitto)")
    with running_site(tmp_path_factory.mktemp("site")) as made:
        yield made


@pytest.fixture(
    scope="module", params=[pytest.param("chromium", marks=pytest.mark.thorough), "webkit"]
)
def browser(
    request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[Browser]:
    """Run a browser with a new profile."""
    lacking = missing_requirement(request.param)
    if lacking is not None:
        pytest.skip(f"SKIPPED LOUDLY: no {request.param}: {lacking}")
    with running(request.param, tmp_path_factory.mktemp(request.param)) as made:
        yield made


@pytest.fixture(scope="module")
def phone(site: Deployment, browser: Browser) -> Phone:
    """Return a phone that was paired by its link, is awake and has data."""
    made = Phone(browser, site, f"iphone-{browser.name}")
    made.pair()
    made.use_csv()
    return made


@pytest.fixture
def chromium(tmp_path: Path) -> Iterator[Browser]:
    """Run Chromium as a small iPhone, with a new profile for each test."""
    if (lacking := missing_requirement("chromium")) is not None:
        pytest.skip(f"SKIPPED LOUDLY: no chromium: {lacking}")
    with running("chromium", tmp_path / "chromium", SMALL) as made:
        yield made


@pytest.fixture(scope="session")
def pictures(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Return the folder of screenshots."""
    named = os.environ.get(PICTURES)
    return Path(named) if named else tmp_path_factory.mktemp("pictures")
