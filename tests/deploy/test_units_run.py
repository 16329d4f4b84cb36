"""The units of deploy/systemd, run without systemd until a round is complete."""

from __future__ import annotations

import json
import os
import pwd
import shutil
import subprocess
import sys
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path

import pytest
from roost.site.broker_config.mosquitto import find_mosquitto

from tests.support.processes import Process
from tests.support.waiting import DEADLINE_S, wait_until

from . import units
from .compose import ROOT
from .machine import ENTER, may_make_containers

pytestmark = [pytest.mark.system, pytest.mark.slow]

PROPLETS = ("proplet-1", "proplet-2")
_FIRST_UID = 61184  # where systemd begins with dynamic users


@dataclass
class Host:
    """A machine whose /var/lib/roost is a folder of the test, with a loopback of its own."""

    folder: Path
    running: dict[str, Process[bytes]] = field(default_factory=dict)
    _count: int = 0

    @property
    def space(self) -> str:
        """Its network namespace."""
        return f"rd{os.getpid()}-host"

    @property
    def state(self) -> Path:
        """What is its /var/lib/roost."""
        return self.folder / "roost"

    def argv(
        self, words: list[str], uid: int, environment: dict[str, str], **more: bool
    ) -> list[str]:
        """A command line that runs `words` there as a user."""
        self._count += 1
        root, file = self.folder / f"root-{self._count}", self.folder / f"{self._count}.json"
        root.mkdir()
        base, venv = Path(sys.base_prefix), Path(sys.prefix)
        binds = [(base, base, True), (ROOT, ROOT, True), (venv, "/opt/roost", True)]
        binds += [(self.state, "/var/lib/roost", False)]
        spec = {
            "root": str(root), "uid": uid, "gid": uid, "folder": "/", "argv": words,
            "read_only": True, "tmpfs": ["/tmp"], "private_tmp": True, **more,
            "binds": [(str(source), str(target), ro) for source, target, ro in binds],
            "environment": {"PATH": "/opt/roost/bin:/usr/sbin:/usr/bin:/bin", **environment},
        }  # fmt: skip
        file.write_text(json.dumps(spec))
        inside = ["ip", "netns", "exec", self.space, "unshare", "--mount"]
        return [*inside, sys.executable, str(ENTER), str(file)]

    def roost(self, *words: str) -> str:
        """Run a `roost` command as root, as the deployment guide says."""
        line = ["python", "-m", "roost.cli", *words, "--state", "/var/lib/roost"]
        told = subprocess.run(
            self.argv(line, 0, {}), capture_output=True, text=True, check=False, timeout=DEADLINE_S
        )
        assert told.returncode == 0, told.stdout + told.stderr
        return told.stdout

    def start(self, unit: units.Unit) -> None:
        """What systemd does for `systemctl start`."""
        environment = dict(unit.environment)
        for file in unit.all("EnvironmentFile"):
            text = (self.state / Path(file).relative_to("/var/lib/roost")).read_text()
            environment |= dict(line.split("=", 1) for line in text.splitlines())
        user = unit.one("User")
        uid = _FIRST_UID + len(self.running) if user is None else pwd.getpwnam(user).pw_uid
        for folder in (each for words in unit.all("StateDirectory") for each in words.split()):
            place = self.state / Path(folder).relative_to("roost")
            place.mkdir(parents=True, exist_ok=True)
            for each in (place, *place.rglob("*")):
                os.chown(each, uid, uid)
        denied = unit.one("MemoryDenyWriteExecute") == "yes"
        argv = self.argv(unit.command, uid, environment, no_writable_code=denied)
        with (self.folder / f"{unit.name}.log").open("wb") as log:
            self.running[unit.name] = Process(argv, stdout=log, stderr=log)

    def await_online(self, proplet: str) -> None:
        """Wait until a proplet's presence is at the broker."""
        wait_until(
            lambda: self.roost("device", "list"),
            f"{proplet} is listed",
            accept=lambda listing: proplet in listing,
        )

    def await_said(self, name: str, words: str) -> None:
        """Wait until a unit logs something."""

        def read_log() -> str:
            text = (self.folder / f"{name}.log").read_text(errors="replace")
            assert words in text or self.running[name].poll() is None, text
            return text

        wait_until(read_log, f"{name} logs {words!r}", accept=lambda text: words in text)


@pytest.fixture
def host(tmp_path: Path) -> Iterator[Host]:
    """A machine as the deployment guide leaves it, before `systemctl start`."""
    if find_mosquitto() != "/usr/sbin/mosquitto" or not may_make_containers():
        pytest.skip("SKIPPED LOUDLY: needs /usr/sbin/mosquitto, and root, `ip` and `unshare`")
    host = Host(tmp_path)
    host.state.mkdir()
    shutil.copytree(ROOT / "workloads", host.state / "workloads")
    subprocess.run(["ip", "netns", "add", host.space], check=True)
    try:
        subprocess.run(["ip", "-n", host.space, "link", "set", "lo", "up"], check=True)
        yield host
    finally:
        for process in host.running.values():
            process.kill()
            process.wait(DEADLINE_S)
        subprocess.run(["ip", "netns", "delete", host.space], check=False)


def test_round_completes_with_the_unit_commands_and_restrictions(host: Host) -> None:
    host.roost("broker", "setup", "--listen", "0.0.0.0", "--host", "roost.example",
               "--host", "localhost", "--workloads", "/var/lib/roost/workloads")  # fmt: skip
    host.roost(
        "broker", "credentials", "--proplets", str(len(PROPLETS)), "--phones", "--host", "localhost"
    )
    host.roost("data", "digits", "--proplets", str(len(PROPLETS)))
    for unit in units.all_units(PROPLETS):
        host.start(unit)
    host.await_said("roost-model-server", "broker.connected")
    host.roost("model", "init", "--arch", "mlp", "--layers", "64,32,10")
    host.await_said("roost-operator", "image.offered")
    for name in PROPLETS:  # connected before it says so: a round asks for none that was never seen
        host.await_online(name)
    host.roost("round", "start", "--on", ",".join(PROPLETS))
    for name, process in reversed(host.running.items()):
        process.terminate()
        expected = -15 if name == "roost-operator" else 0
        assert process.wait(DEADLINE_S) == expected, name
