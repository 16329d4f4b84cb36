"""Why a round waits: ten reasons, each made on a real proplet or a phone's page, in one site.

The manager and the dashboard speak version 2 of the task protocol here, so that there can be a
proplet that is too old for them; the others speak 1, which works.
"""

import errno
import json
import os
import subprocess
import sys
import threading
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from random import Random
from time import monotonic, time
from typing import Any

import pytest
from roost.chassis.clock import SteadyClock
from roost.chassis.mqtt.session import Session
from roost.chassis.settings import BrokerSettings
from roost.client.state.read_model import ReadModel as Known
from roost.client_wasm import guest_path
from roost.dashboard.adapters.live_read_model import LiveReadModel
from roost.dashboard.core.device_history import build_history
from roost.dashboard.core.overview import build_overview
from roost.protocol.task import protocol_versions
from roost.tables import import_table

from tests.conftest import mosquitto_path
from tests.proplet import guests
from tests.proplet.test_noexec import IN_A_SPACE
from tests.support.processes import Process
from tests.support.waiting import DEADLINE_S

from . import deployment as sites
from .conftest import Phone
from .deployment import LINUX, Deployment
from .webdriver import missing_requirement, running

pytestmark = [pytest.mark.system, pytest.mark.thorough]
PHONE = "bert"
SPEAKING = (
    "import runpy, sys; from roost.protocol.task import protocol_versions as versions; "
    "versions.VERSION = int(sys.argv.pop()); runpy.run_module(sys.argv.pop(), run_name='__main__')"
)


class Fleet:
    """A site, and what a dashboard knows of it."""

    def __init__(self, site: Deployment, stack: ExitStack) -> None:
        self.site, self._stack = site, stack
        session = Session(BrokerSettings(broker=site.broker.url), "look", rng=Random(1), clean=True)
        self._watch, self._news = LiveReadModel(session, time, Known()), threading.Event()
        self._watch.add_change_listener(self._news.set)
        session.start()
        stack.callback(session.stop)

    def start(self, name: str, *before: str, version: int = 1, **settings: str) -> Process[bytes]:
        """Run one more proplet, with data, until it is online."""
        folder = self.site.folder / name
        import_table(self.site.csv, folder / "data" / "train", "side")
        environment = {
            **os.environ, "ROOST_BROKER": self.site.broker.url, "ROOST_PROPLET_ID": name,
            "ROOST_FILE_IMAGES": str(guest_path().parent), "ROOST_DATA_DIR": str(folder / "data"),
            "ROOST_STATE_DIR": str(folder / "state"), "ROOST_TELEMETRY_S": "0.3", **settings,
        }  # fmt: skip
        process = self._stack.enter_context(
            speaking("proplet", version, environment, folder / "log", *before)
        )
        self.until(lambda known: known.presence(name))
        return process

    def until(self, find: Callable[[Known], Any]) -> Any:
        """Return what is found in what the dashboard knows, as soon as there is something."""
        ends = monotonic() + DEADLINE_S
        while True:
            self._news.clear()
            with self._watch.lock_for_reading() as known:
                if found := find(known):
                    return found
                assert monotonic() < ends, build_overview(known, connected=True).model_dump_json(
                    indent=1
                )
            self._news.wait(1.0)

    def says(self, round_id: str, name: str, text: str) -> Any:
        """Wait until the bar of a device in a round says this; return its wait reason."""

        def find(known: Known) -> Any:
            now = build_overview(known, connected=True)
            bars = now.at_work[round_id].devices if round_id in now.at_work else ()
            return next((bar for bar in bars if (bar.proplet, bar.text) == (name, text)), None)

        return self.until(find).waits

    def waits_for(self, name: str, text: str) -> Any:
        """Start a round that needs a device, and see that a person is told why it waits."""
        self.site.start_round(f"with-{name}", [name])
        return self.says(f"with-{name}", name, text)


@contextmanager
def speaking(
    module: str, version: int, environment: dict[str, str], log: Path, *before: str
) -> Iterator[Process[bytes]]:
    """Run a service of a Roost that has this version of the task protocol."""
    words = [*before, sys.executable, "-c", SPEAKING, f"roost.{module}", str(version)]
    with log.open("wb") as file, Process(words, env=environment, stderr=file) as process:
        try:
            yield process
        finally:
            process.kill()


@pytest.fixture(scope="module")
def fleet(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Fleet]:
    """Run the site."""
    if mosquitto_path() is None:
        pytest.skip("SKIPPED LOUDLY: mosquitto is not installed (Debian: apt install mosquitto)")
    usual = sites.running_service

    def newer_manager(folder: Path, name: str, settings: dict[str, str]) -> Any:
        if name != "manager":
            return usual(folder, name, settings)
        environment = {**os.environ, **settings, "ROOST_STATE_DIR": str(folder / name)}
        # The system clock has been set forward by an hour since the manager first started.
        (folder / name).mkdir(exist_ok=True)
        SteadyClock(folder / name, wall=lambda: time() - 3600)
        return speaking(name, 2, environment, folder / "manager.log")

    with pytest.MonkeyPatch.context() as patch, ExitStack() as stack:
        patch.setattr(sites, "running_service", newer_manager)
        patch.setattr(protocol_versions, "VERSION", 2)
        yield Fleet(stack.enter_context(sites.running_site(tmp_path_factory.mktemp("site"))), stack)


def test_round_reports_charger_heat_battery_and_sleep_as_wait_reasons(
    fleet: Fleet, tmp_path: Path
) -> None:
    if (lacking := missing_requirement("chromium")) is not None:
        pytest.skip(f"SKIPPED LOUDLY: no chromium: {lacking}")
    with running("chromium", tmp_path) as browser:
        phone, round_id = Phone(browser, fleet.site, PHONE), f"with-{PHONE}"
        phone.pair()
        phone.use_csv()
        fleet.waits_for(PHONE, "is waiting for its charger")
        phone.report_status(thermal="serious")
        assert "cooled" in fleet.says(round_id, PHONE, "is paused because it is too warm").cure
        phone.report_status(thermal="nominal", battery=10)
        assert "25%" in fleet.says(round_id, PHONE, "is paused because its battery is low").cure
        browser.click("pause")
        assert "tap Start" in fleet.says(round_id, PHONE, "is asleep").cure
        phone.report_status(battery=80)
        browser.click("start")
        outcome = fleet.site.operator.wait(f"fl/rounds/{round_id}/complete")
        assert outcome["verdicts"] == {PHONE: "accepted"}
        told = fleet.until(lambda known: build_history(known, PHONE))
        assert "is asleep" in [each.text for each in told.events]


def test_egress_summary_distinguishes_secure_aggregation_from_plain_rounds(fleet: Fleet) -> None:
    fleet.start("third")
    three = [*LINUX, "third"]

    def leaves_after(round_id: str, **order: Any) -> str:
        fleet.site.start_round(round_id, three, **order)
        assert fleet.site.operator.wait(f"fl/rounds/{round_id}/complete")["updates"] == 3
        fleet.until(lambda known: known.task(f"{round_id}:third").outputs)
        return str(fleet.until(lambda known: build_history(known, "third")).leaves.leaves)

    said = leaves_after("masked", update_type="sum")
    assert "secure aggregation over at least 3 devices" in said
    assert "Model updates: new" not in said
    assert fleet.until(lambda known: known.task("masked:third")).progress is None
    assert "new parameters (in 1 round, recently " in leaves_after("plain")


def test_busy_device_is_reported(fleet: Fleet) -> None:
    fleet.start("one-slot", ROOST_SLOTS="1")
    image = fleet.site.publish_image(guests.SLEEPS)
    launch = {"task_id": "long", "image": image, "proplet": "one-slot"}
    fleet.site.operator.publish("tasks/launch", json.dumps(launch).encode())
    fleet.site.operator.wait("tasks/long/state", lambda said: said["state"] == "running")
    fleet.site.start_round("behind", ["one-slot"])
    assert fleet.says("behind", "one-slot", "is busy with 1 other task").reason == "busy"


def test_drained_device_is_reported_with_the_undo_command(fleet: Fleet) -> None:
    fleet.site.operator.publish("proplets/proplet-2/drain", b'{"drain": true}')
    fleet.site.operator.wait("proplets/proplet-2/presence", lambda said: said.get("draining"))
    assert "drain proplet-2 --undo" in fleet.waits_for("proplet-2", "is drained").cure


def test_offline_device_is_reported_with_its_disconnect_time(fleet: Fleet) -> None:
    process, before = fleet.start("gone"), time()
    process.kill()
    fleet.site.operator.wait("proplets/gone/state", lambda said: said["status"] == "offline")
    assert before - 1 <= fleet.waits_for("gone", "is offline").since <= time()


def test_outdated_protocol_version_is_reported(fleet: Fleet) -> None:
    fleet.start("old", version=0)
    fleet.site.start_round("with-old", ["old"], timeout_s=3600)  # A shorter round fails at once.
    text = "uses version 0 of the task protocol, but the server uses version 2"
    fleet.says("with-old", "old", text)
    fleet.until(lambda known: "protocol_version" in (known.task("with-old:old").message or ""))


def test_data_refusal_is_reported_in_the_round_and_device_history(fleet: Fleet) -> None:
    rules = fleet.site.folder / "rules.toml"
    rules.write_text('[[allow]]\nmount = "train"\nimages = ["program:count"]\ntopics = ["a"]\n')
    fleet.start("shy", ROOST_MOUNT_RULES=str(rules))
    fleet.start("absent").kill()  # The round stays open for this proplet.
    fleet.site.start_round("with-shy", ["shy", "absent"], k_of_n=1)
    fleet.says("with-shy", "shy", "denies this task access to its data")
    (part,) = fleet.until(lambda known: build_history(known, "shy")).rounds
    assert (part.text, part.counted) == ("denies this task access to its data", False)


def test_full_disk_is_reported_with_the_fix(fleet: Fleet, tmp_path: Path) -> None:
    mount = f"mount -t tmpfs -o size=8m tmpfs '{tmp_path}'"
    if subprocess.run([*IN_A_SPACE, mount], capture_output=True, check=False).returncode != 0:
        pytest.skip("SKIPPED LOUDLY: nothing may be mounted here")
    inside = [*IN_A_SPACE, f'{mount} && exec "$0" "$@"']
    process = fleet.start("full", *inside, ROOST_STATE_DIR=str(tmp_path / "state"))
    with pytest.raises(OSError, check=lambda error: error.errno == errno.ENOSPC):
        Path(f"/proc/{process.pid}/root{tmp_path}/filler").write_bytes(bytes(9 * 2**20))
    assert "free up disk space" in fleet.waits_for("full", "has a full disk").cure
