"""The dashboard beside a broker, and its page in Chromium."""

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

import httpx
import pytest

from tests.support.ports import free_port
from tests.support.waiting import DEADLINE_S

from .deployment import running_service
from .webdriver import SMALL, Browser, missing_requirement, running

SAID: Final = "document.querySelector(args[0])?.innerText.includes(args[1])"
AXE: Final = Path(__file__).parents[3] / "web/node_modules/axe-core/axe.min.js"
_RUN_AXE: Final = """
axe.run().then(({ violations }) => arguments[0](
  violations.flatMap(({ id, nodes }) => nodes.map(({ html }) => `${id}: ${html}`))));
"""
FITS: Final = "return document.documentElement.scrollWidth <= innerWidth"
_HAS_FIELD: Final = """
((field) => field && (!field.options || [...field.options].some(({ value }) => value === args[1])))(
  document.querySelector(`[name="${args[0]}"]`))
"""


@contextmanager
def chromium(folder: Path) -> Iterator[Browser]:
    """Run a browser with a small window."""
    if (lacking := missing_requirement("chromium")) is not None:
        pytest.skip(f"SKIPPED LOUDLY: no chromium: {lacking}")
    with running("chromium", folder / "browser", SMALL) as browser:
        yield browser


@contextmanager
def serving(folder: Path, broker: str, port: int) -> Iterator[str]:
    """Run a dashboard, and yield its address once it answers."""
    settings = {"ROOST_BROKER": broker, "ROOST_DASHBOARD_PORT": str(port)}
    address = f"http://127.0.0.1:{port}/"
    with running_service(folder, "dashboard", settings):
        transport = httpx.HTTPTransport(retries=8)  # it may still be starting
        with httpx.Client(transport=transport, timeout=DEADLINE_S) as client:
            client.get(address)
        yield address


@contextmanager
def open_dashboard(folder: Path, broker: str) -> Iterator[tuple[Browser, str]]:
    """Run a dashboard, and show its page in a small window; yield that and the page's address."""
    with chromium(folder) as browser, serving(folder, broker, free_port()) as address:
        browser.open(address)
        yield browser, address


def visit(page: Browser, address: str) -> None:
    """Go to an address of the page, such as `devices/attic`, as by a link."""
    page.run("location.hash = `#/${arguments[0]}`", address)


def fill(page: Browser, **fields: str) -> None:
    """Fill fields in by their names, each once it is there and offers that."""
    for name, text in fields.items():
        page.when(_HAS_FIELD, name, text)
        page.fill(name, text)


def find_axe_violations(browser: Browser) -> list[str]:
    """Return the accessibility violations of a page that has run the script `AXE`."""
    return browser.call("POST", "/execute/async", {"script": _RUN_AXE, "args": []})
