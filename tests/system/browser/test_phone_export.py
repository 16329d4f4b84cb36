"""What the phone alone has: kept since an earlier page, exported to a file, and imported again."""

import json
from pathlib import Path
from typing import Any

import pytest

from .conftest import Phone
from .webdriver import Browser

pytestmark = [pytest.mark.system, pytest.mark.thorough]
RECORDED = Path(__file__).parents[2] / "upgrade" / "phone"

_KEEP = """
const [own, done] = arguments, asked = indexedDB.open("roost", 1);
own.csv.samples.x = Float32Array.from(own.csv.samples.x);
asked.onsuccess = () => {
  const change = asked.result.transaction("own", "readwrite");
  for (const [name, value] of Object.entries(own)) change.objectStore("own").put(value, name);
  change.oncomplete = () => { asked.result.close(); done(true); };
};
"""
"""Write what the page wrote at its first version, into the database of that version."""

_CATCH = """
window.caught = null;
const make = URL.createObjectURL;
URL.createObjectURL = (file) => {
  file.text().then((text) => { window.caught = [file.name, text]; });
  return make(file);
};
HTMLAnchorElement.prototype.click = () => {};
"""
"""Take the file that a download would bring: where it goes to is each browser's own affair."""


def shown(browser: Browser, test_id: str, text: str) -> None:
    """Wait until an element has this text."""
    element = f"document.querySelector('[data-testid={test_id}]')"
    browser.when(f"{element}.innerText.includes(args[0])", text)


def test_data_stored_by_an_earlier_page_version_is_loaded(phone: Phone) -> None:
    """PHONE-049."""
    browser = phone.browser
    own: dict[str, Any] = json.loads((RECORDED / "own-1.json").read_text())
    browser.call("POST", "/execute/async", {"script": _KEEP, "args": [own]})
    browser.open(phone.site.bridge.url)
    browser.await_phase("ready")
    shown(browser, "data-text", "plants.csv: 2 rows of 2 features, as “garden”")
    browser.click("data-draw")
    shown(browser, "data-text", "2 digits of your own")


def test_import_restores_exported_data_and_rejects_invalid_files(phone: Phone) -> None:
    """PHONE-049."""
    browser = phone.browser
    browser.run(_CATCH)
    phone.open_notices()
    browser.click("copy-save")
    name, text = browser.when("window.caught")
    assert name.startswith("roost-data-")
    assert name.endswith(".json")
    browser.run("window.confirm = () => true")
    browser.click("drawn-delete")
    shown(browser, "data-text", "No digits yet")
    phone.put_file("copy-open", "letter.txt", "Dear Roost,")
    shown(browser, "copy-problem", "not a Roost export")
    phone.put_file("copy-open", name, text[:-9])
    shown(browser, "copy-problem", "damaged")
    phone.put_file("copy-open", name, text)
    shown(browser, "copy-text", "Imported: 2 digits and the table plants.csv.")
    shown(browser, "data-text", "2 digits of your own")
    assert browser.text("copy-problem") == ""


def test_persistent_storage_status_is_shown_after_start(phone: Phone) -> None:
    """PHONE-049."""
    browser = phone.browser
    browser.click("start")
    answer = "document.querySelector('[data-testid=kept-text]').dataset.persistence"
    can_be_asked = "'storage' in navigator"  # not in WebKitGTK
    browser.when(f"({answer} !== 'absent') === ({can_be_asked})")
    text = browser.text("kept-text")
    assert "stored here" in text or "Safari deletes" in text
