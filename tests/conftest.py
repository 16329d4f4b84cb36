"""Fixtures for all tests: a real mosquitto on a free loopback port, and a registry of images."""

import gc
import math
import os
import re
import shutil
import signal
import socket
import stat
import subprocess
import sys
from collections.abc import Callable, Generator, Iterator
from contextlib import ExitStack
from dataclasses import dataclass, field
from functools import cache
from pathlib import Path

import pytest
from roost.chassis.import_gc import gc_paused_for_imports

from tests.support.assertion_cache import cache_rewritten
from tests.support.environment import CACHE_VARIABLE, shared_cache
from tests.support.hypothesis_settings import choose_examples
from tests.support.ports import free_port
from tests.support.registry import FakeRegistry

CONFIG = """\
listener {port} 127.0.0.1
allow_anonymous true
persistence {persistence}
persistence_location {folder}/
max_packet_size 4194304
max_queued_messages 1000000
set_tcp_nodelay true
"""
DEADLINE_S = 60.0

EXCLUDING_MARKS = re.compile(
    r"^pytestmark = (?:\[\n(?: .*\n)*)?.*\bmark\.(?:extra|not_quick)\b", re.MULTILINE
)
"""Matches the source of a test file that is marked `extra` or `not_quick` as a whole."""

# Each `roost up` of the tests would start a dashboard; those that look at it ask for one.
os.environ.setdefault("ROOST_DASHBOARD_PORT", "off")

choose_examples()

# Directories import the fixtures of these modules in their conftest.py.
pytest.register_assert_rewrite("tests.support.cli", "tests.support.secured_broker")

# The S3 library never looks for credentials at a cloud's metadata addresses.
os.environ["AWS_EC2_METADATA_DISABLED"] = "true"
os.environ.pop("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI", None)
os.environ.pop("AWS_CONTAINER_CREDENTIALS_FULL_URI", None)

# Multicast DNS stays on this machine.
os.environ["ROOST_MDNS"] = "127.0.0.1"

# As in bootstrap.py: each process would compile everything that it imports anew.
os.environ.pop("PYTHONDONTWRITEBYTECODE", None)
sys.dont_write_bytecode = False

# Processes run as they do at users', who have no rich: a tool of development brings it, and
# structlog would load it into each of them, for a quarter of the time that they take to start.
os.environ["PYTHONPATH"] = os.pathsep.join(
    [str(Path(__file__).with_name("as_installed")), os.environ.get("PYTHONPATH", "")]
).rstrip(os.pathsep)

# Idle threads of NumPy and PyTorch sleep at once. They would spin, on cores that other tests want:
# for a tenth of a second in each process that only imports NumPy.
os.environ.setdefault("OPENBLAS_THREAD_TIMEOUT", "4")
os.environ.setdefault("OMP_WAIT_POLICY", "passive")

# pydantic would search all installed packages for plugins in every process; there are none.
os.environ["PYDANTIC_DISABLE_PLUGINS"] = "__all__"

# Property tests make many objects that go by themselves, without a search for garbage.
gc.set_threshold(10_000)

# A shell starts its background jobs with SIGINT ignored, and all their children inherit that.
signal.signal(signal.SIGINT, signal.default_int_handler)


def skip_fsync(file: int, fsync: Callable[[int], None] = os.fsync) -> None:
    """Replace `os.fsync` for files and directories; invalid arguments still fail."""
    mode = os.fstat(file).st_mode if isinstance(file, int) else 0
    if not (stat.S_ISREG(mode) or stat.S_ISDIR(mode)):
        fsync(file)


# No test can observe a flush of the disk's cache, only the call. Subprocesses still flush.
os.fsync = skip_fsync


def pytest_addoption(parser: pytest.Parser) -> None:
    """Divide the tests in two."""
    parts = "quick: what `make test` runs; rest: all others"
    parser.addoption("--part", choices=["quick", "rest"], help=parts)


def pytest_configure(config: pytest.Config) -> None:
    """Create the cache that all processes of this run share. Workers inherit it."""
    if CACHE_VARIABLE not in os.environ:
        stack = ExitStack()
        stack.enter_context(shared_cache())
        config.add_cleanup(stack.close)


@pytest.hookimpl(wrapper=True)
def pytest_collection(session: pytest.Session) -> Generator[None, object, object]:
    """Collect without garbage collection, because tests live as long as the process."""
    with gc_paused_for_imports():
        cache_rewritten(files_to_precompile(session.config), session.config)
        return (yield)


def files_to_precompile(config: pytest.Config) -> list[Path]:
    """Return this worker's share of the test files of `make test`; none in other runs."""
    worker = getattr(config, "workerinput", None)
    if worker is None or config.getoption("--part") != "quick" or config.getoption("file_or_dir"):
        return []
    files = sorted(Path(__file__).parent.rglob("test_*.py"))
    share = files[int(worker["workerid"].removeprefix("gw")) :: worker["workercount"]]
    return [file for file in share if not is_excluded_from_quick(file)]


@cache
def is_excluded_from_quick(path: Path) -> bool:
    """Return whether `pytestmark` excludes a test file, or every test file of a directory.

    Reads the source instead of importing it, because its imports may not be installed.
    """
    if path.is_dir():
        return all(map(is_excluded_from_quick, path.rglob("test_*.py")))
    return path.match("test_*.py") and bool(EXCLUDING_MARKS.search(path.read_text("utf-8")))


def pytest_ignore_collect(collection_path: Path, config: pytest.Config) -> bool | None:
    """Keep `make test` from importing the files that it excludes, and their `conftest.py`."""
    is_quick_run = config.getoption("--part") == "quick"
    return (is_quick_run and is_excluded_from_quick(collection_path)) or None


def is_quick(item: pytest.Item) -> bool:
    """Return whether `make test` runs a test."""
    marks = {mark.name for mark in item.iter_markers()}
    return "smoke" in marks or not marks & {"extra", "not_quick", "slow", "system"}


def start_rank(item: pytest.Item) -> float:
    """Return the rank of a test's `run_first` marker, or infinity if it has none."""
    mark = item.get_closest_marker("run_first")
    return mark.args[0] if mark else math.inf


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    """Select the tests of `--part`, and move the longest files to the front.

    All tests of a file run in one worker, so a long file that starts last delays the whole run.
    """
    if part := config.getoption("--part"):
        others = [item for item in items if is_quick(item) != (part == "quick")]
        config.hook.pytest_deselected(items=others)
        items[:] = [item for item in items if is_quick(item) == (part == "quick")]
    items.sort(key=start_rank)


def mosquitto_path() -> str | None:
    """Return where mosquitto is; Debian's place is not on an ordinary user's PATH."""
    return shutil.which("mosquitto") or shutil.which("mosquitto", path="/usr/sbin:/usr/local/sbin")


@dataclass
class Mosquitto:
    """A real broker of one test; ``kill`` and ``start`` lose and bring it back."""

    folder: Path
    port: int = field(default_factory=free_port)
    persistence: bool = False
    process: subprocess.Popen[bytes] | None = None

    @property
    def url(self) -> str:
        """Where it listens."""
        return f"mqtt://127.0.0.1:{self.port}"

    def start(self) -> None:
        """Start it and wait until it listens."""
        path = mosquitto_path()
        assert path is not None
        config = self.folder / "mosquitto.conf"
        config.write_text(
            CONFIG.format(
                port=self.port, persistence=str(self.persistence).lower(), folder=self.folder
            )
        )
        with (self.folder / "mosquitto.log").open("ab") as log:
            self.process = subprocess.Popen([path, "-c", config], stdout=log, stderr=log)
        self._await_listening()

    def _await_listening(self) -> None:
        for _ in range(int(DEADLINE_S * 100)):
            with socket.socket() as probe:
                probe.settimeout(DEADLINE_S)
                if probe.connect_ex(("127.0.0.1", self.port)) == 0:
                    return
            try:
                assert self.process is not None
                self.process.wait(0.01)
            except subprocess.TimeoutExpired:
                continue
            raise AssertionError((self.folder / "mosquitto.log").read_text())
        raise AssertionError("mosquitto does not listen")

    def kill(self) -> None:
        """End it as ``kill -9`` does."""
        if self.process is not None:
            self.process.kill()
            self.process.wait(DEADLINE_S)
            self.process = None


@pytest.fixture
def make_broker(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Callable[[], Mosquitto]]:
    """Start real brokers, each on a free port, and end them after the test."""
    if mosquitto_path() is None:
        pytest.skip("SKIPPED LOUDLY: mosquitto is not installed (Debian: apt install mosquitto)")
    started: list[Mosquitto] = []

    def make(*, persistence: bool = False) -> Mosquitto:
        broker = Mosquitto(tmp_path_factory.mktemp("broker"), persistence=persistence)
        started.append(broker)
        broker.start()
        return broker

    yield make
    for broker in started:
        broker.kill()


@pytest.fixture
def broker(make_broker: Callable[[], Mosquitto]) -> Mosquitto:
    """Return one real broker."""
    return make_broker()


@pytest.fixture
def registry() -> Iterator[FakeRegistry]:
    """Return a registry of images in this process."""
    fake = FakeRegistry()
    yield fake
    fake.close()
