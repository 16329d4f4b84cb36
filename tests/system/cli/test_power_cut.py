"""After `kill -9` of the server and its Mosquitto, nothing goes back to the broker's last save."""

import os
import signal
import sys
from contextlib import ExitStack, closing, contextmanager, suppress
from hashlib import sha256
from pathlib import Path

import psutil
import pytest
from roost.client import connect
from roost.client.mqtt.connection import BrokerConnection, get_retained
from roost.protocol.task.state import TaskState
from roost.protocol.task.topics import STATE
from roost.site.broker.retained_topics import find_retained_topics
from roost.site.broker_config.mosquitto import find_mosquitto

from tests.support.enrolled_devices import command, json_result, proplet
from tests.support.package_index import write_files
from tests.support.ports import free_port
from tests.support.releases import LAST_RELEASE, export_release
from tests.support.waiting import wait_until

pytestmark = [
    pytest.mark.system,
    pytest.mark.slow,
    pytest.mark.skipif(find_mosquitto() is None, reason="mosquitto is not installed"),
]
ALARM = """
[[service]]
name = "alarm"
[service.task]
image = "program:alarm"
proplet = "north"
env = { API_TOKEN = "marked-secret" }
inputs = [{ name = "limits.json", topic = "config/alarm", follow = true }]
update = { monitor_s = 1 }
"""
PROJECT = {
    "pyproject.toml": '[project]\nname = "study"\nversion = "1"\n'
    '[tool.roost]\nlarge_files = ["table.dat"]\n',
    "table.dat": "7" * 600_000,
    "fit.py": "import numpy as np, roost.train as fl\n"
    'model = {"w": np.zeros(1, np.float32)}\n'
    "for _ in fl.rounds(model, samples=10):\n"
    '    model["w"] += len(open("table.dat").read())\n',
}


@contextmanager
def server(options, folder):
    """Run `roost up` in a folder, yield its Mosquitto, and kill all its processes at the end."""
    with command("up", "--json", *options, cwd=folder) as process:
        try:
            assert any('"ready"' in line for line in process.stdout)
            children = psutil.Process(process.pid).children(recursive=True)
            yield next(child for child in children if child.name() == "mosquitto")
        finally:
            children = psutil.Process(process.pid).children(recursive=True)
            everything = [psutil.Process(process.pid), *children]
            for number in (signal.SIGSTOP, signal.SIGKILL):  # No process sees another one exit.
                for child in everything:
                    with suppress(psutil.NoSuchProcess):
                        child.send_signal(number)
            psutil.wait_procs(children, 2)


def readable_by_others(folder):
    """Yield the files in a folder that any user can read."""
    for path in folder.iterdir():
        if path.is_dir() and not path.is_symlink() and path.stat().st_mode & 0o001:
            yield from readable_by_others(path)
        elif path.is_file() and path.stat().st_mode & 0o004:
            yield path


def test_configuration_and_waiting_project_outlive_the_brokers_store(roost, tmp_path):  # noqa: C901, PLR0915 - one site
    """TASK-314, TASK-315, TASK-317, WIRE-090, WIRE-091, BROKER-099, UPKEEP-013.

    The client, and the device that is away for longest, run the previous release.
    """
    first, second = tmp_path / "first", tmp_path / "second"
    port, state = free_port(), first / ".roost"
    options = f"--proplets 0 --port {port} --dashboard-port {free_port()} --host 127.0.0.1".split()
    options += ["--listen", f"127.0.0.1:{free_port(others=2)}"]
    write_files(first, {"workloads/alarm.toml": ALARM})
    write_files(Path("study"), PROJECT)
    (tmp_path / "release").mkdir()
    released = export_release(tmp_path / "release", release=LAST_RELEASE)

    def run(*args):
        result = roost(*args)
        assert result.code == 0, result
        return result

    def broker():
        return BrokerConnection.connect(f"mqtt://127.0.0.1:{port}")

    def configure(limit):
        with broker() as connection:
            connection.publish("config/alarm", limit.encode(), retain=True, expiry_s=None)
        wait_until(lambda: running_version()[0] == sha256(limit.encode()).hexdigest())

    def running_version():
        """Return the digest of the configuration that the device runs, and its number of starts."""
        with broker() as connection:
            task = get_retained(connection, STATE, TaskState, task_id="alarm")
        if task.state != "running" or (task.update and task.update.state != "completed"):
            return None, None
        return task.followed_inputs[0].followed_sha256, task.attempt

    def topics():
        with broker() as connection:
            names = {item.topic for item in find_retained_topics(connection)}
        # Offline devices republish when they return, and a restart deletes the unused copy.
        gone = ("proplets/south", "proplets/west", f"blobs/manager/{sha256(b'20').hexdigest()}")
        return {name for name in names if not name.startswith(gone)}

    def configuration():
        with broker() as connection:
            return getattr(connection.retained("config/alarm"), "payload", None)

    with ExitStack() as north:
        with server(options, first) as mosquitto:
            for name in ("north", "south", "west", "gone"):
                at = ("--dir", tmp_path / name)
                line = run("device", "invite", "--json", name, "--state", state).json
                run("device", "join", line[-1]["line"], *at)
                write_files(tmp_path / name, {"data/scans/site.txt": name})
                run("program", "trust", "site", "--python", sys.prefix, *at)
            programs = tmp_path / "north/data/programs.toml"
            run("program", "allow", "alarm", "--file", programs, "--", "sleep", "600")
            with (tmp_path / "west/proplet.env").open("a") as settings:
                settings.write(f"PYTHONPATH={released}\n")
            north.enter_context(proplet(tmp_path / "north/proplet.env"))
            with ExitStack() as others:
                for name in ("south", "west", "gone"):
                    others.enter_context(proplet(tmp_path / name / "proplet.env"))
                configure("10")
                wait_until(lambda: len(run("device", "list", "--json", "--state", state).json) == 4)
            run("schedule", "add", "old", "0 3 1 1 *", "program:alarm", "--state", state)
            (store,) = state.glob("broker/store")
            mosquitto.send_signal(signal.SIGUSR1)
            wait_until((store / "mosquitto.db").exists)
            saved = (store / "mosquitto.db").stat().st_mtime_ns
            run("device", "remove", "--kind", "proplet", "gone", "--state", state)
            wait_until(lambda: (store / "mosquitto.db").stat().st_mtime_ns != saved)

            # The broker saves none of this.
            configure("20")
            configure("30")
            run("schedule", "remove", "old", "--state", state)
            start = "experiment start ./study --dataset scans --on north,south,west --rounds 1"
            env = os.environ | {"PYTHONPATH": released}
            name = json_result(*start.split(), "--detach", "--state", state, env=env)[
                "experiment_id"
            ]
            wait_until(lambda: len(list(state.glob("manager/task-blobs/*.json"))) >= 2)
            before, newest = topics(), running_version()

        with server(options, first), ExitStack() as south:
            wait_until(configuration, accept=lambda value: value == b"30")
            wait_until(lambda: before - topics(), accept=lambda missing: not missing)
            wait_until(
                lambda: [t for t in topics() if "/gone/" in t or "/old/" in t],
                accept=lambda left: not left,
            )
            assert "config/alarm: stale_input" in roost("doctor", "--state", state).out
            south.enter_context(proplet(tmp_path / "south/proplet.env"))
            with closing(connect(state=state).experiments(name).watch()) as states:
                next(item for item in states if item.waiting.devices == {"west": "offline"})
            assert running_version() == newest
            run("backup", "site.backup", "--state", state)
            for folder in (state, tmp_path / "north"):
                files = readable_by_others(folder)
                assert [file for file in files if b"marked-secret" in file.read_bytes()] == []

        second.mkdir()
        with command("restore", tmp_path / "site.backup", cwd=second) as restore:
            assert "return to the backup's version of config/" in restore.communicate()[0]
        assert restore.returncode == 0
        with server(options, second), ExitStack() as others:
            for device in ("south", "west"):
                others.enter_context(proplet(tmp_path / device / "proplet.env"))
            *_, outcome = connect(state=second / ".roost").experiments(name).watch()
            assert outcome.state == "completed", outcome
            wait_until(configuration, accept=lambda value: value == b"30")
            assert running_version() == newest
            configure("10")
