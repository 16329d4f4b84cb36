"""Real browsers, driven by W3C WebDriver over plain HTTP: Chromium as an iPhone, and WebKitGTK."""

import base64
import contextlib
import os
import shutil
import subprocess
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

import httpx

from tests.support.ports import free_port
from tests.support.processes import Process
from tests.support.waiting import DEADLINE_S, wait_until

BLANK: Final = "about:blank"
MINI_BROWSERS: Final = "/usr/lib/*/webkit2gtk-4.*/MiniBrowser"
IPHONE: Final = (
    "Mozilla/5.0 (iPhone; CPU iPhone OS 18_5 like Mac OS X) AppleWebKit/605.1.15 "
    "(KHTML, like Gecko) Version/18.5 Mobile/15E148 Safari/604.1"
)
ANDROID: Final = (
    "Mozilla/5.0 (Linux; Android 10; K) AppleWebKit/537.36 (KHTML, like Gecko) "
    "Chrome/140.0.0.0 Mobile Safari/537.36"
)
"""Chrome's user agent on every Android phone. The real model and version are client hints."""
_ELEMENT: Final = "element-6066-11e4-a52e-4f735466cecf"
_WHEN: Final = """
const done = arguments[arguments.length - 1];
const args = arguments[0];
const ask = () => (EXPRESSION);
window.hasBeenAwaited = true;
let isOver = false;
const watch = new MutationObserver(look);
function look() {
  let found;
  try { found = ask(); } catch (problem) { found = null; }
  if (found && !isOver) { isOver = true; watch.disconnect(); done(found); }
}
watch.observe(document, { subtree: true, childList: true, attributes: true, characterData: true });
const again = () => { look(); if (!isOver) requestAnimationFrame(again); };
again();
"""


_FILL: Final = """
const [name, text] = arguments;
const field = document.querySelector(`[name="${name}"]`);
field.value = text;
for (const kind of ["input", "change"]) field.dispatchEvent(new Event(kind, { bubbles: true }));
"""
_CAN_BE_CLICKED: Final = """
((found) => found !== null && found.checkVisibility() && !found.disabled)(
  document.querySelector(args[0]))
"""


@dataclass(frozen=True)
class Screen:
    """A phone's screen, in points, and how many dots a point has."""

    name: str
    width: int
    height: int
    ratio: int


SMALL: Final = Screen("small", 375, 667, 2)
"""iPhone SE."""
LARGE: Final = Screen("large", 440, 956, 3)
"""iPhone 16 Pro Max."""


class BrowserError(AssertionError):
    """An error response from the browser."""


class PortTakenError(BrowserError):
    """The port that a driver chose belongs to another process."""


@dataclass
class Browser:
    """A window of a browser.

    Attributes:
        name: ``chromium`` or ``webkit``.
        http: Its driver.
        session: The path of its session.
    """

    name: str
    http: httpx.Client
    session: str = ""

    def call(self, method: str, path: str, body: Any = None) -> Any:
        """Send a command and return what came of it.

        Raises:
            BrowserProblem: it was refused.
        """
        content = (body or {}) if method == "POST" else None
        reply = self.http.request(method, f"{self.session}{path}", json=content)
        value = reply.json()["value"]
        if reply.is_error:
            raise BrowserError(f"{self.name}: {path}: {value['error']}: {value['message']}")
        return value

    def open(self, url: str) -> None:
        """Go to an address."""
        self.call("POST", "/url", {"url": url})

    def run(self, script: str, *args: Any) -> Any:
        """Run the body of a function in the page."""
        return self.call("POST", "/execute/sync", {"script": script, "args": list(args)})

    def when(self, expression: str, *args: Any) -> Any:
        """Wait until an expression over ``args`` is true in the page, and return it.

        It is looked at again whenever the document changes, and whenever it is painted: what is
        typed into a field, and how a screen is, change nothing in the document. If the page
        reloads once meanwhile, the wait continues in the new document.
        """
        request = {"script": _WHEN.replace("EXPRESSION", expression), "args": [args]}
        try:
            try:
                return self.call("POST", "/execute/async", request)
            except BrowserError:  # Chromium reports a reload as a script timeout.
                if self.run("return window.hasBeenAwaited"):
                    raise
                return self.call("POST", "/execute/async", request)
        except (BrowserError, httpx.TimeoutException) as problem:
            raise BrowserError(
                f"not true: {expression} {args}\n{self.describe_page()}"
            ) from problem

    @contextlib.contextmanager
    def new_tab(self, kind: str = "tab") -> Iterator[None]:
        """Switch to a new tab for the duration of a block.

        Args:
            kind: A ``tab`` hides the first one; a ``window`` stands beside it.
        """
        first = self.call("GET", "/window")
        second = self.call("POST", "/window/new", {"type": kind})["handle"]
        self.call("POST", "/window", {"handle": second})
        yield
        self.call("DELETE", "/window")
        self.call("POST", "/window", {"handle": first})

    def find(self, test_id: str) -> str:
        """Return the element with a ``data-testid``."""
        wanted = {"using": "css selector", "value": f'[data-testid="{test_id}"]'}
        found: str = self.call("POST", "/element", wanted)[_ELEMENT]
        return found

    def click(self, test_id: str) -> None:
        """Click as a person does, which a page can tell from a script's click, once one can."""
        self.when(_CAN_BE_CLICKED, f'[data-testid="{test_id}"]')
        self.call("POST", f"/element/{self.find(test_id)}/click")

    def type(self, test_id: str, text: str) -> None:
        """Type into a field."""
        self.call("POST", f"/element/{self.find(test_id)}/value", {"text": text})

    def fill(self, name: str, text: str) -> None:
        """Put a text into the field of this name, as the page would see it typed."""
        self.run(_FILL, name, text)

    def paste(self) -> str:
        """Return what a person pastes into a field, of whatever was copied last."""
        script = "const made = document.createElement('textarea'); made.dataset.testid = 'pasted';"
        self.run(f"{script} document.querySelector('main').append(made); made.focus()")
        self.type("pasted", "\ue009v\ue000")  # Control and v; then nothing is held down
        self.when("document.querySelector('[data-testid=pasted]').value")
        read = "const made = document.querySelector('[data-testid=pasted]'); made.remove();"
        found: str = self.run(f"{read} return made.value")
        return found

    def draw(self, test_id: str, points: Sequence[tuple[int, int]]) -> None:
        """Draw with a finger from point to point, in points from the element's middle."""
        element = {_ELEMENT: self.find(test_id)}
        self.run("arguments[0].scrollIntoView({ block: 'center' })", element)
        moves = [
            {"type": "pointerMove", "duration": 50, "origin": element, "x": x, "y": y}
            for x, y in points
        ]
        down, up = ({"type": each, "button": 0} for each in ("pointerDown", "pointerUp"))
        steps = [moves[0], down, *moves[1:], up]
        finger = {"pointerType": "touch" if self.name == "chromium" else "mouse"}
        source = {"type": "pointer", "id": "finger", "parameters": finger, "actions": steps}
        self.call("POST", "/actions", {"actions": [source]})

    def text(self, test_id: str) -> str:
        """Return an element's text as it is shown."""
        found: str = self.call("GET", f"/element/{self.find(test_id)}/text")
        return found

    def await_phase(self, *phases: str) -> str:
        """Wait until the page is in one of these phases, and return which."""
        phase = 'document.querySelector("main")?.dataset.phase'
        found: str = self.when(f"args.includes({phase}) && {phase}", *phases)
        return found

    def describe_page(self) -> str:
        """Return what the page shows now, for a test that fails."""
        script = "const m = document.querySelector('main');"
        script += "return [location.href, m?.dataset.phase, m?.innerText];"
        try:
            where, phase, text = self.run(script)
        except (BrowserError, httpx.HTTPError) as problem:
            return f"nothing: {problem!r}"
        return f"{where}\nphase {phase}\n{text}"

    def screenshot(self, place: Path) -> None:
        """Write what is seen as PNG."""
        place.parent.mkdir(parents=True, exist_ok=True)
        place.write_bytes(base64.b64decode(self.call("GET", "/screenshot")))

    def devtools(self, command: str, **params: Any) -> Any:
        """Chromium only: send a command of its own protocol."""
        return self.call("POST", "/goog/cdp/execute", {"cmd": command, "params": params})


def missing_requirement(name: str) -> str | None:
    """Return the requirement that this machine lacks to run a browser, or None."""
    wanted = {
        "chromium": {"chromium": "chromium", "chromedriver": "chromium-driver"},
        "webkit": {"WebKitWebDriver": "webkit2gtk-driver", "Xvfb": "xvfb"},
    }[name]
    packages = [package for program, package in wanted.items() if shutil.which(program) is None]
    return f"apt-get install --no-install-recommends {' '.join(packages)}" if packages else None


@contextlib.contextmanager
def running(
    name: str,
    folder: Path,
    screen: Screen = LARGE,
    host: str = "localhost",
    *,
    android: bool = False,
    simd: bool = True,
) -> Iterator[Browser]:
    """Run a browser with a new profile for the length of a block.

    Args:
        name: ``chromium`` or ``webkit``.
        folder: For its profile and logs.
        screen: The phone's.
        host: Chromium only: a name of this machine beside its own. What comes from there over
            plain HTTP is no secure context, which the loopback address always is.
        android: Chromium only: emulate a Pixel 8 instead of an iPhone.
        simd: WebKit only: whether its engine has WebAssembly SIMD.
    """
    folder.mkdir(parents=True, exist_ok=True)
    with contextlib.ExitStack() as stack:
        environment = {**os.environ, "HOME": str(folder), "XDG_RUNTIME_DIR": str(folder)}
        argv = ["chromedriver", "--port=0"]
        if name == "webkit":
            environment["DISPLAY"] = stack.enter_context(_display(folder))
            if not simd:
                environment |= {"JSC_useWasmSIMD": "0", "JSC_useWasmRelaxedSIMD": "0"}
            argv = ["WebKitWebDriver", f"--port={free_port()}"]
        address = _started(stack, argv, folder / f"{name}.log", environment)
        timeout = httpx.Timeout(DEADLINE_S + 10)
        http = stack.enter_context(httpx.Client(base_url=address, timeout=timeout))
        browser = Browser(name, http)
        wanted = _chromium(screen, folder, host) if name == "chromium" else _webkit()
        if android:
            hints = {"platform": "Android", "platformVersion": "15.0.0", "model": "Pixel 8"}
            emulation = wanted["goog:chromeOptions"]["mobileEmulation"]
            emulation.update(userAgent=ANDROID, clientHints={**hints, "mobile": True})
        answer = browser.call("POST", "/session", {"capabilities": {"alwaysMatch": wanted}})
        browser.session = f"/session/{answer['sessionId']}"
        stack.callback(_close, browser)
        limits = dict.fromkeys(("script", "pageLoad"), round(DEADLINE_S * 1000))
        browser.call("POST", "/timeouts", limits)
        if name == "webkit":
            browser.call("POST", "/window/rect", {"width": screen.width, "height": screen.height})
        elif not android:
            _become_iphone(browser)
        yield browser


def _close(browser: Browser) -> None:
    with contextlib.suppress(BrowserError, httpx.HTTPError):
        browser.call("DELETE", "")


def _chromium(screen: Screen, folder: Path, host: str) -> dict[str, Any]:
    metrics = {"width": screen.width, "height": screen.height, "pixelRatio": screen.ratio}
    arguments = [
        "--headless", "--no-sandbox", "--disable-gpu", "--disable-quic", "--no-first-run",
        "--disable-background-networking", "--disable-component-update", "--disable-sync",
        "--disable-dev-shm-usage", f"--user-data-dir={folder / 'profile'}",
        f"--host-resolver-rules=MAP {host} 127.0.0.1",
        # Rendering the browser's own address bar takes two thirds of its startup time.
        ("--disable-features=WebUIOmniboxPopup,WebUIOmniboxAimPopup,WebUIOmniboxFullPopup,"
         "PreloadTopChromeWebUI,InitialWebUI,WebUIReloadButton"),
    ]  # fmt: skip
    options = {
        "binary": shutil.which("chromium"),
        "args": arguments,
        "mobileEmulation": {"deviceMetrics": {**metrics, "touch": True}, "userAgent": IPHONE},
    }
    return {"browserName": "chrome", "acceptInsecureCerts": True, "goog:chromeOptions": options}


def _become_iphone(browser: Browser) -> None:
    """Take away what Safari has not: a page there cannot know the battery."""
    script = "delete Navigator.prototype.getBattery"
    browser.devtools("Page.addScriptToEvaluateOnNewDocument", source=script)


def _webkit() -> dict[str, Any]:
    (binary, *_) = sorted(Path("/").glob(MINI_BROWSERS.removeprefix("/")), reverse=True)
    options = {"binary": str(binary), "args": ["--automation"]}
    return {
        "browserName": "MiniBrowser",
        "acceptInsecureCerts": True,
        "webkitgtk:browserOptions": options,
    }


@contextlib.contextmanager
def _display(folder: Path) -> Iterator[str]:
    """Run a display in memory and yield its name; it chooses a number that is free."""
    read_end, write_end = os.pipe()
    argv = [
        "Xvfb",
        "-displayfd",
        str(write_end),
        "-screen",
        "0",
        "1024x1024x24",
        "-nolisten",
        "tcp",
    ]
    with (
        (folder / "xvfb.log").open("wb") as log,
        _process(argv, stdout=log, stderr=log, pass_fds=(write_end,)),
    ):
        os.close(write_end)
        with os.fdopen(read_end) as number:
            yield f":{number.readline().strip()}"


def _started(
    stack: contextlib.ExitStack, argv: list[str], log: Path, environment: dict[str, str]
) -> str:
    """Run a driver, and return its address.

    Chromium's takes a port that is free for IPv6, and ends if IPv4 has it in use.
    """
    for _ in range(4):
        with contextlib.suppress(PortTakenError):
            return stack.enter_context(_driver(argv, log, environment))
    return stack.enter_context(_driver(argv, log, environment))


@contextlib.contextmanager
def _driver(argv: list[str], log: Path, environment: dict[str, str]) -> Iterator[str]:
    """Run a driver until the block ends, and yield its address once it answers."""
    with log.open("w+b") as file, _process(argv, stdout=file, stderr=file, env=environment) as run:

        def find_address() -> str | None:
            if run.poll() is not None:
                log_text = log.read_text()
                kind = PortTakenError if "Address already in use" in log_text else BrowserError
                raise kind(f"{argv[0]} does not answer: {log_text}")
            port = argv[1].partition("=")[2]
            if port == "0":
                _, found, rest = log.read_text().partition("started successfully on port ")
                port = rest.partition(".")[0] if found else "0"
            address = f"http://127.0.0.1:{port}"
            return address if port != "0" and _answers(address) else None

        yield wait_until(find_address, f"{argv[0]} answers", details=log.read_text)


def _answers(address: str) -> bool:
    try:
        return bool(httpx.get(f"{address}/status", timeout=1).json()["value"]["ready"])
    except (httpx.HTTPError, ValueError):
        return False


@contextlib.contextmanager
def _process(argv: list[str], **options: Any) -> Iterator[Process[bytes]]:
    process = Process(argv, stdin=subprocess.DEVNULL, **options)
    try:
        yield process
    finally:
        process.terminate()
        try:
            process.wait(10)
        except subprocess.TimeoutExpired:
            process.kill()
            process.wait()
