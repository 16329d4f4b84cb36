"""Fixtures for all tests: a real mosquitto on a free loopback port, and a registry of images."""

import gc
import os
import shutil
import signal
import sys
from collections.abc import Callable, Generator, Iterator
from dataclasses import dataclass, field
from pathlib import Path

import pytest
from roost.chassis.import_gc import gc_paused_for_imports
from roost.chassis.logs import set_level

from tests.support.entropy import ENTROPY
from tests.support.environment import CPU_SETTINGS
from tests.support.hypothesis_settings import choose_examples
from tests.support.ports import free_port, is_open
from tests.support.processes import Process
from tests.support.registry import FakeRegistry
from tests.support.waiting import DEADLINE_S, wait_until

CONFIG = """\
listener {port} 127.0.0.1
allow_anonymous true
persistence {persistence}
persistence_location {folder}/
max_packet_size 4194304
max_queued_messages 1000000
set_tcp_nodelay true
"""

# Each `roost up` of the tests would start a dashboard; those that look at it ask for one.
os.environ.setdefault("ROOST_DASHBOARD_PORT", "off")
# A test owns the proplets that it starts. Those of tests/support/enrolled_devices.py have no trust.
os.environ.setdefault("ROOST_TRUST_SITE", "true")
# A task that always fails is retried twice, and the default pauses would add 25 s to its test.
os.environ.setdefault("ROOST_RETRY_PAUSE_S", "0.05")

choose_examples()

# Directories import the fixtures of these modules in their conftest.py.
pytest.register_assert_rewrite("tests.support.cli", "tests.support.secured_broker")

# The S3 library never looks for credentials at a cloud's metadata addresses.
os.environ["AWS_EC2_METADATA_DISABLED"] = "true"
os.environ.pop("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI", None)
os.environ.pop("AWS_CONTAINER_CREDENTIALS_FULL_URI", None)

# The frameworks under test send no usage data, and JAX looks for no cloud accelerator.
os.environ["MLFLOW_DISABLE_TELEMETRY"] = "true"
os.environ["HF_HUB_DISABLE_TELEMETRY"] = "1"
os.environ["JAX_PLATFORMS"] = "cpu"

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

os.environ.update(CPU_SETTINGS)

# Property tests make many objects that go by themselves, without a search for garbage.
gc.set_threshold(10_000)

# A shell starts its background jobs with SIGINT ignored, and all their children inherit that.
signal.signal(signal.SIGINT, signal.default_int_handler)


@pytest.hookimpl(wrapper=True)
def pytest_collection() -> Generator[None, object, object]:
    """Collect without garbage collection, because tests live as long as the process."""
    with gc_paused_for_imports():
        return (yield)


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item: pytest.Item) -> None:
    """Seed the fixtures' noise by the file, because any of its tests may set up a shared one."""
    ENTROPY.seed(item.path.name)


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_call(item: pytest.Item) -> None:
    """Seed a test's noise by its name, so that the noise does not depend on earlier tests."""
    ENTROPY.seed(item.name)


@pytest.fixture(scope="session", autouse=True)
def _shared_compiled_guests(tmp_path_factory: pytest.TempPathFactory) -> None:
    """Compile each guest once for all proplets that this worker starts."""
    os.environ["ROOST_COMPILED_DIR"] = str(tmp_path_factory.mktemp("compiled"))


@pytest.fixture(scope="module", autouse=True)
def _client_log_level() -> None:
    """Start each file at the client's log level, even if an earlier file has lowered it."""
    set_level("error")


def mosquitto_path() -> str | None:
    """Return Mosquitto's path, which on Debian is not on an ordinary user's PATH."""
    return shutil.which("mosquitto") or shutil.which("mosquitto", path="/usr/sbin:/usr/local/sbin")


@dataclass
class Mosquitto:
    """A real broker of one test; ``kill`` and ``start`` lose and bring it back."""

    folder: Path
    port: int = field(default_factory=free_port)
    persistence: bool = False
    process: Process[bytes] | None = None

    @property
    def url(self) -> str:
        """The broker's URL."""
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
            self.process = Process([path, "-c", config], stdout=log, stderr=log)
        self._await_listening()

    def _await_listening(self) -> None:
        log = self.folder / "mosquitto.log"

        def is_listening() -> bool:
            assert self.process is not None
            assert self.process.poll() is None, log.read_text()
            return is_open("127.0.0.1", self.port)

        wait_until(is_listening, "Mosquitto listens", details=log.read_text, max_pause_s=0.02)

    def kill(self) -> None:
        """Kill the process with SIGKILL."""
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
