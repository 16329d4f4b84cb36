"""Fixtures for all tests: a real mosquitto on a free loopback port, and a registry of images."""

import gc
import os
import shutil
import signal
import socket
import subprocess
import sys
from collections.abc import Callable, Generator, Iterator
from dataclasses import dataclass, field
from functools import cache
from pathlib import Path

import pytest
from roost.chassis.quick_imports import quick_imports

from tests.ports import free_port
from tests.properties import choose_examples
from tests.registry import FakeRegistry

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

# Each `roost up` of the tests would start a dashboard; those that look at it ask for one.
os.environ.setdefault("ROOST_DASHBOARD_PORT", "off")

choose_examples()

#: Files that take longest, longest first. They begin first: one that begins last is what everybody
#: waits for in the end, because all tests of a file run in one process.
LONGEST = (
    "cli/test_smoke.py",
    "readme/test_readme.py",
    "examples/test_guests.py",
    "faults/test_kill_matrix.py",
    "examples/test_edge_fog_cloud.py",
    "cli/test_demo.py",
    "faults/test_sums.py",
    "hostile/test_fuzz.py",
    "client_wasm/test_package.py",
    "simulation/test_simulation.py",
    "security/test_two_hosts.py",
    "hostile/test_storm.py",
    "cli/test_phone.py",
    "cli/test_tasks.py",
    "cli/test_trouble.py",
    "operating/test_operating.py",
    "cli/test_backup_running.py",
    "deploy/test_containers.py",
    "browser/test_phone.py",
    "recovery/test_task_side.py",
    "architecture/test_manager_alone.py",
    "architecture/test_verbatim.py",
    "browser/test_dashboard_newcomer.py",
    "install/test_other_systems.py",
    "cli/test_api_generated.py",
    "security/test_board_update.py",
    "train/test_pytorch.py",
    "train/test_private.py",
    "train/test_examples.py",
    "upgrade/test_neighbours.py",
    "upgrade/test_upgrade.py",
    "security/test_vouched_sums.py",
    "web/test_build.py",
    "security/test_board.py",
    "deploy/test_units_run.py",
    "ios_bridge/test_night.py",
    "hostile/test_clock.py",
    "manager/test_histories.py",
    "wire/test_json.py",
    "coordinator/test_properties.py",
    "specs/test_generated.py",
)

#: What `make test` leaves out beside slow tests and those with real processes: it does not install
#: what these import, such as pandas and scikit-learn.
WANT_MORE = (
    "architecture/test_registration.py",
    "cli/test_client.py",
    "cli/test_exporting.py",
    "streaming",
    "tables/test_row_numbers.py",
    "tables/test_workbook.py",
    "train/test_examples.py",
    "train/test_finetuning.py",
    "train/test_going_on.py",
    "train/test_models.py",
    "train/test_one_block.py",
    "train/test_owners.py",
    "train/test_pytorch.py",
    "train/test_seeds.py",
    "train/test_tied.py",
    "upgrade/test_public_api.py",
)

#: What it leaves out to end within five minutes: these start many processes, wait for deadlines,
#: or draw many examples, and others go through the same parts.
TAKE_LONG = (
    "architecture/test_manager_alone.py",
    "architecture/test_members.py",
    "architecture/test_verbatim.py",
    "chassis/test_migrations.py",
    "chassis/test_service.py",
    "cli/test_broker.py",
    "cli/test_doctor.py",
    "cli/test_seat.py",
    "cli/test_site_learning.py",
    "cli/test_sites.py",
    "client_wasm/test_private.py",
    "coordinator/test_non_trainable.py",
    "dashboard/test_inviting.py",
    "hostile/test_decoders.py",
    "hostile/test_restored.py",
    "ios_bridge/test_strangers.py",
    "ios_bridge/test_web.py",
    "manager/test_scale.py",
    "operating",
    "proplet/test_guest_memory.py",
    "proplet/test_modules.py",
    "proplet/test_old_kernel.py",
    "security/test_authority.py",
    "security/test_cards.py",
    "security/test_join_server.py",
    "simulation",
    "tables/test_wide.py",
    "train/test_ahead.py",
    "train/test_joining.py",
    "train/test_private.py",
    "train/test_script.py",
    "train/test_trees.py",
    "upgrade/test_shapes.py",
)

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

# Property tests make many objects that go by themselves, without a search for garbage.
gc.set_threshold(10_000)

# A shell starts its background jobs with SIGINT ignored, and all their children inherit that.
signal.signal(signal.SIGINT, signal.default_int_handler)


def pytest_addoption(parser: pytest.Parser) -> None:
    """Divide the tests in two."""
    parts = "quick: what `make test` runs; rest: all others"
    parser.addoption("--part", choices=["quick", "rest"], help=parts)


@pytest.hookimpl(wrapper=True)
def pytest_collection() -> Generator[None, object, object]:
    """Tests stay as long as the process, as modules do."""
    with quick_imports():
        return (yield)


@cache
def is_left_out(path: Path) -> bool:
    """Whether `make test` does not even read a file or folder."""
    here = path.relative_to(Path(__file__).parent)
    return any(here.is_relative_to(each) for each in (*WANT_MORE, *TAKE_LONG))


def pytest_ignore_collect(collection_path: Path, config: pytest.Config) -> bool | None:
    """Let `make test` import nothing that it leaves out: packages may be missing."""
    return (config.getoption("--part") == "quick" and is_left_out(collection_path)) or None


def is_quick(item: pytest.Item) -> bool:
    """Whether `make test` runs it."""
    marks = {mark.name for mark in item.iter_markers()}
    return "smoke" in marks or not (marks & {"extra", "slow", "system"} or is_left_out(item.path))


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    """Take one part; begin with the files that take longest, and keep the others' order."""
    if part := config.getoption("--part"):
        others = [item for item in items if is_quick(item) != (part == "quick")]
        config.hook.pytest_deselected(items=others)
        items[:] = [item for item in items if is_quick(item) == (part == "quick")]
    here = Path(__file__).parent
    rank = {here / name: place for place, name in enumerate(LONGEST)}
    missing = [name for name in (*LONGEST, *WANT_MORE, *TAKE_LONG) if not (here / name).exists()]
    if missing:
        raise pytest.UsageError(f"tests/conftest.py names what is not there: {missing}")
    items.sort(key=lambda item: rank.get(item.path, len(rank)))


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
