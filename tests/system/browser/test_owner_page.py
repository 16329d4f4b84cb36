"""A data owner with only `roost-board[owner]` goes from an invitation to a model, in a browser."""

import csv
import os
import re
import signal
import subprocess
import threading
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from datetime import datetime
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from importlib.metadata import Distribution
from pathlib import Path

import numpy as np
import pytest
from PIL import Image

from tests.support.enrolled_devices import await_online, json_result, up
from tests.support.package_index import PackageIndex, serve_index, write_files
from tests.support.ports import free_port
from tests.support.processes import Process
from tests.support.uv import ROOT, uv
from tests.support.waiting import DEADLINE_S, wait_until
from tests.system.cli.test_projects import request
from tests.system.install.conftest import public_dir  # noqa: F401 - a fixture
from tests.system.install.user import User

from .dashboards import AXE, FITS, chromium, find_axe_violations
from .webdriver import Browser, BrowserError

pytestmark = [pytest.mark.system, pytest.mark.slow, pytest.mark.thorough]
TRAIN = """\
import numpy as np
import roost.train as fl

x = np.load(fl.data_folder("data") / "x.npy")
model = {"mean": np.zeros(x.shape[1], np.float32)}
with fl.round(model, samples=len(x)):
    model["mean"] += x.mean(axis=0)
"""
MANIFEST = 'project = {name = "risk-study", version = "1", dependencies = ["numpy"]}\n'
SCREENS = ((390, "dark"), (320, "light"), (1100, "light"))


class Page:
    """The owner's page in a browser. Each view that it shows must be accessible."""

    def __init__(self, browser: Browser, downloads: Path, pictures: Path) -> None:
        self.browser, self.downloads, self.pictures = browser, downloads, pictures
        browser.devtools("Page.setDownloadBehavior", behavior="allow", downloadPath=str(downloads))

    def click(self, label: str) -> None:
        """Click the first link or button with a text or an accessible name."""
        path = f"(//a|//button)[normalize-space()='{label}' or @aria-label='{label}']"
        found = self.browser.call("POST", "/element", {"using": "xpath", "value": path})
        self.browser.call("POST", f"/element/{next(iter(found.values()))}/click")

    def expect(self, text: str, picture: str) -> None:
        """Wait for a text, run axe-core on each screen size, and save a screenshot."""
        browser = self.browser

        def read() -> str:
            with suppress(BrowserError):  # The browser is between two pages.
                return browser.run(
                    "return document.readyState == 'complete' ? document.body.innerText : ''"
                )
            return ""

        wait_until(read, f"the page shows {text!r}", accept=lambda shown: text in shown)
        browser.run(AXE.read_text())
        for width, scheme in SCREENS:
            size = {"width": width, "height": 800, "deviceScaleFactor": 1, "mobile": False}
            browser.devtools("Emulation.setDeviceMetricsOverride", **size)
            feature = {"name": "prefers-color-scheme", "value": scheme}
            browser.devtools("Emulation.setEmulatedMedia", features=[feature])
            assert (find_axe_violations(browser), browser.run(FITS)) == ([], True), (picture, width)
        browser.screenshot(file := self.pictures / f"owner-{picture}.png")
        with Image.open(file) as image:
            small = image.convert("RGB").quantize(128)
        small.save(file, optimize=True)

    def download(self, label: str, pattern: str) -> Path:
        """Click a link, and return the file that the browser saves."""
        self.click(label)
        return wait_until(lambda: next(self.downloads.glob(pattern), None), f"{pattern} is saved")


@contextmanager
def chat_server() -> Iterator[tuple[str, list[str]]]:
    """Run another server on loopback. Yield its address, and the requests that it receives."""
    received = []

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
            received.append(f"{self.headers}{body.decode()}")
            self.send_response(200)
            self.end_headers()

        do_GET = do_POST  # noqa: N815

        def log_message(self, *_args: object) -> None:
            pass

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        try:
            yield f"http://127.0.0.1:{server.server_port}/", received
        finally:
            server.shutdown()


@contextmanager
def serving_page(owner: User) -> Iterator[str]:
    """Run `roost device page`, and yield its link."""
    with Process(
        ["bash", "-c", "roost device page"], stdout=subprocess.PIPE, text=True, **owner._options()
    ) as process:
        try:
            yield next(line.strip() for line in process.stdout if "http://" in line)
        finally:
            process.send_signal(signal.SIGINT)
            process.communicate(timeout=DEADLINE_S)


def publish_installed(index: PackageIndex, owner: User, name: str) -> None:
    """Offer a working copy of an installed package on the loopback index."""
    [metadata] = owner.venv.glob(f"lib/*/site-packages/{name}-*.dist-info")
    package = Distribution.at(metadata)
    paths = (
        p for p in package.files if p.parts[0] in (name, f"{name}.libs") and p.suffix != ".pyc"
    )
    index.add(name, package.version, files={str(path): path.read_binary() for path in paths})


def read_rows(file: Path) -> list[dict[str, str]]:
    with file.open(encoding="utf-8-sig") as lines:
        return list(csv.DictReader(lines))


@pytest.fixture
def owner(public_dir: Path) -> User:  # noqa: F811
    """A user who installed `roost-board` with its extra."""
    if not AXE.exists():
        pytest.skip("SKIPPED LOUDLY: axe-core is not installed: npm ci, in web")
    uv(["build", "--wheel", "--out-dir", public_dir, ROOT / "deploy/board"])
    [wheel] = public_dir.glob("roost_board-*.whl")
    owner = User.install(f"{wheel}[owner]", public_dir / "board")
    if (owner.uid or os.geteuid()) == 0:
        pytest.skip("SKIPPED LOUDLY: root would enroll this machine, in /var/lib/roost")
    return owner


def check_models(page: Page, owner: User, roost, at) -> None:
    """Download a project's model and a built-in one, and compare them with the server's."""
    page.click("Models")
    page.expect("Version 2", "models")
    parameters = page.download("Parameters file of risk-study, version 2", "*.safetensors")
    assert roost("model", "pull", "risk-study@2", "-o", "pulled.safetensors", *at).code == 0
    assert parameters.read_bytes() == Path("pulled.safetensors").read_bytes()
    exported = page.download("ONNX file of fruit, version 2", "fruit_v2.onnx")
    predict = ("model", "predict", "fruit.csv", "--model", "fruit@2", "-o", "predicted.csv")
    assert roost(*predict, *at).code == 0
    rows = read_rows(Path("predicted.csv"))
    session = pytest.importorskip("onnxruntime").InferenceSession(exported)
    columns = {
        column.name: np.array([row[column.name] for row in rows], np.float64)
        for column in session.get_inputs()
    }
    [kinds] = session.run(["predicted kind"], columns)
    assert kinds.ravel().tolist() == [row["predicted kind"] for row in rows]
    owner.run(f"roost {' '.join(predict)}")  # The extra also suffices for the command.
    assert read_rows(owner.home / "predicted.csv") == rows


def withdraw_and_export(page: Page) -> None:
    """Withdraw the approval and the dataset, and check the exported record."""
    page.click("Projects")
    page.click("Withdraw…")
    page.expect("running tasks will stop", "withdrawal")
    page.click("Withdraw the approval")
    page.expect("Withdrew the approval", "withdrawn")
    page.click("Datasets")
    page.expect("results of training", "datasets")
    page.click("Remove…")
    page.expect("What is deleted", "removal")
    page.browser.fill("note", "The study has ended")
    page.click("Remove the dataset")
    page.expect("Removed the dataset fruit", "removed")
    page.click("History")
    page.expect("Ethics vote 12/4", "history")
    page.click("Decisions and what was sent")
    page.expect("Sent ", "sent")
    record = read_rows(page.download("Export as CSV", "north-history-*.csv"))
    steps = [(row["kind"], row["action"]) for row in record]
    decisions = [
        ("dataset", "added"),
        ("terms", "set"),
        ("terms", "set"),
        ("project", "approved"),
        ("project", "withdrawn"),
        ("terms", "set"),
    ]
    decisions += [("dataset", "began to remove"), ("dataset", "removed")]
    assert [step for step in steps if step[0] != "sent"] == decisions
    approved = record[steps.index(decisions[3]) : steps.index(decisions[4])]
    senders = " ".join(row["description"] for row in approved if row["action"] == "sent")
    assert re.search("the project risk-study .* data of fruit.* built-in training", senders)
    assert all(datetime.fromisoformat(row["time"]).tzinfo for row in record)


def check_without_server(page: Page, owner: User) -> None:
    """Set terms and a budget, which the page shows although the server is down."""
    owner.run("roost data import fruit.csv --label kind --dataset fruit")
    owner.run("roost stats allow --dataset fruit --requester ada")
    owner.run("roost data allow --dataset fruit --training --epsilon 3")
    page.click("Datasets")
    page.expect("Only these users may ask: ada", "terms")
    page.click("Overview")
    page.expect("Epsilon 3 of 3 remains", "budget")
    page.click("Models")
    page.expect("The server cannot be reached", "offline")


def test_owner_goes_from_the_invitation_to_the_model_and_withdraws(
    owner, roost, tmp_path, pictures, monkeypatch
):
    """The owner types five commands: to install, enroll, import, set terms and serve the page."""
    table = (ROOT / "examples/fruit/attic.csv").read_text()
    for folder in (owner.home, tmp_path):
        write_files(folder, {"fruit.csv": table})
    write_files(tmp_path / "study", {"train.py": TRAIN, "pyproject.toml": MANIFEST})
    with ExitStack() as stack:
        page = Page(stack.enter_context(chromium(tmp_path)), tmp_path / "downloads", pictures)
        chat, messages = stack.enter_context(chat_server())
        index = stack.enter_context(serve_index(tmp_path / "index"))
        for name in ("numpy", "msgpack", "safetensors"):
            publish_installed(index, owner, name)
        owner.settings["ROOST_PACKAGE_INDEX"] = index.url
        monkeypatch.setenv("UV_DEFAULT_INDEX", index.url)
        monkeypatch.setenv("UV_CACHE_DIR", str(tmp_path / "uv"))
        at = ("--state", tmp_path / "state")
        listen = ("--listen", f"127.0.0.1:{free_port(others=2)}", "--host", "127.0.0.1")
        site = stack.enter_context(ExitStack())
        site.enter_context(up(*at, "--proplets", 0, "--port", free_port(), *listen))
        invitation = json_result("device", "invite", "north", *at)["line"]

        join = f"roost device join --run --alert-url {chat} '{invitation}'"
        stack.enter_context(owner.running(join, "broker.connected"))
        owner.run("roost data import fruit.csv --label kind --dataset fruit")
        owner.run("roost data allow --dataset fruit --training")
        link = stack.enter_context(serving_page(owner))
        await_online("north", *at)

        start = ("experiment", "start", "--dataset", "fruit", "--rounds", 2)
        with request(tmp_path, "north", *start, "./study"):
            wait_until(lambda: "risk-study" in "".join(messages), "the owner is notified")
            page.browser.open(link)
            page.expect("Waiting for you", "overview")
            page.click("Review")
            page.expect("installs numpy==", "review")
            page.browser.fill("note", "Ethics vote 12/4")
            page.browser.run("document.getElementById('decision').scrollIntoView()")
            page.expect("An approval covers exactly", "page")
            page.click("Approve")
            page.expect("Approved risk-study", "approved")
        assert roost(*start, "--model", "fruit", *at).code == 0

        check_models(page, owner, roost, at)
        withdraw_and_export(page)

        site.close()
        check_without_server(page, owner)

        # Unlike an address that is typed, this navigation could send a Referer.
        page.browser.run(f"location.assign('{chat}inbox')")
        wait_until(lambda: "Sec-Fetch-Mode: navigate" in "".join(messages), "the browser arrives")
        leak = f"cookie:|referer: (?!{re.escape(chat)})"  # The request for an icon names the inbox.
        assert not re.search(leak, "".join(messages), re.IGNORECASE)
        page.browser.devtools("Network.clearBrowserCookies")
        page.browser.open(link)
        page.expect("The link works once", "locked")
