"""Add a phone to a local Roost: the phone page in headless Chromium, a simulated or a real one."""

import json
import os
import shutil
import signal
import subprocess
import sys
from contextlib import ExitStack, contextmanager, suppress
from tempfile import TemporaryDirectory

import httpx
from roost.cli.ports import free_port
from roost.client import RoostError

PHONE = "phone-1"
KINDS = ("browser", "simulated", "real")
TIMEOUT_S = 120
CHROMIUM_OPTIONS = (
    *("--headless", "--disable-gpu", "--disable-dev-shm-usage", "--no-first-run"),
    *("--disable-background-networking", "--disable-component-update", "--disable-sync"),
)


def default_kind():
    """Return "browser" if Chromium and its driver are installed, and "simulated" otherwise."""
    if shutil.which("chromedriver"):
        return "browser"
    print("The phone is simulated; for a browser, run `apt install chromium chromium-driver`.")
    return "simulated"


@contextmanager
def joined_phone(kind, state, folder):
    """Pair a phone, and keep it connected for the duration of the block.

    Args:
        kind: One of `KINDS`.
        state: The state folder of the running Roost.
        folder: The phone's data, as `roost data import --on phone-1` wrote it.
    """

    def command(*words):
        return [sys.executable, "-m", "roost.cli", "device", *words, "--state", state]

    # An earlier run may have paired it.
    subprocess.run(command("remove", "--kind", "phone", PHONE), capture_output=True, check=False)
    files = sorted([*folder.glob("[xy].npy"), folder / "dataset.json"])
    with ExitStack() as stack:
        if kind == "simulated":
            simulator = stack.enter_context(background(command("phone", "simulate", "1", "--json")))
            if "ready" not in simulator.stdout.readline():
                raise RoostError("the simulated phone did not start")
        elif kind == "real":
            print("Copy these files to the phone:", *files, sep="\n  ", flush=True)
            subprocess.run(command("phone", "invite", PHONE, "--minutes", "60"), check=True)
            input("Tap Start, choose the files as its data and plug it in. Then press Enter. ")
        else:
            invitation = json.loads(
                subprocess.check_output(command("phone", "invite", PHONE, "--json"))
            )
            stack.enter_context(chromium()).join(invitation["link"], files)
        yield


@contextmanager
def background(argv):
    """Run a process for the duration of the block."""
    with subprocess.Popen(argv, stdout=subprocess.PIPE, text=True, process_group=0) as process:
        try:
            yield process
        finally:
            with suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGTERM)


@contextmanager
def chromium():
    """Run headless Chromium with a new profile, and yield its `PhonePage`."""
    if not shutil.which("chromedriver"):
        raise RoostError("chromedriver is not installed; install it, or use --phone simulated")
    port = free_port()
    with (
        TemporaryDirectory(ignore_cleanup_errors=True) as profile,
        background(["chromedriver", f"--port={port}"]) as driver,
        httpx.Client(timeout=TIMEOUT_S, trust_env=False) as http,
    ):
        if not any("started successfully" in line for line in driver.stdout):
            raise RoostError("chromedriver did not start; try again, or use --phone simulated")
        options = [*CHROMIUM_OPTIONS, f"--user-data-dir={profile}"]
        if os.geteuid() == 0:
            options.append("--no-sandbox")  # Chromium's sandbox does not run as root.
        yield PhonePage(http, f"http://127.0.0.1:{port}/session", options)


class PhonePage:
    """The phone page in a browser, controlled through WebDriver."""

    def __init__(self, http, url, options):
        self._http, self._url = http, url
        capabilities = {"goog:chromeOptions": {"args": options}, "timeouts": {"implicit": 30_000}}
        self._url += "/" + self._post("", capabilities={"alwaysMatch": capabilities})["sessionId"]

    def join(self, link, files):
        """Open an invitation, choose the data files, and wait until the phone can train."""
        self._post("/url", url=link)
        self._find("main[data-phase=invited]")
        self._click("start")
        self._find("main[data-phase=waiting], main[data-phase=standby]")
        self._click("data-series")
        field = self._find("[data-testid=series-files]")
        self._post(f"{field}/value", text="\n".join(map(str, files)))
        self._find("//*[@data-testid='data-text'][contains(., 'prepared by')]", using="xpath")
        self._find("main[data-phase=waiting]")

    def _click(self, test_id):
        self._post(f"{self._find(f'[data-testid={test_id}]')}/click")

    def _find(self, selector, using="css selector"):
        """Wait for an element, and return its path in the session."""
        (element,) = self._post("/element", using=using, value=selector).values()
        return f"/element/{element}"

    def _post(self, path, **body):
        reply = self._http.post(self._url + path, json=body)
        value = reply.json()["value"]
        if reply.is_error:
            reason = value["message"].partition("\n")[0]
            raise RoostError(f"cannot control Chromium: {reason}; try --phone simulated")
        return value
