"""`roost work` on emulated Windows, with a server on emulated macOS."""

import asyncio
import json
import os
import shlex
import signal
import sys
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import psutil
import pytest
from roost.chassis.files import write_atomic
from roost.cli.device import foreground_proplet
from roost.client import RoostError, aio, connect
from roost.client.deployment import Roost as Client
from roost.client.state.watch import subscribe_task, task_changes
from roost.client.tasks import parse_task
from roost.protocol.task.state import TaskState, TaskStatus
from roost.protocol.task.topics import LAUNCH
from roost.simulation.digits_data import partition_digits
from roost.site.broker_config.mosquitto import find_mosquitto
from roost.site.device.program_availability import is_advertised
from roost.site.device_enrollment import DeviceFolder, enroll
from roost.site.invitations import InvitationUrl
from roost.site.state_dir import StateDir

from tests.support.cli import Roost
from tests.support.enrolled_devices import json_result
from tests.support.platform_commands import BackgroundCommand, run_on, running_on
from tests.support.platform_emulation import LAPTOP
from tests.support.ports import free_port
from tests.support.waiting import DEADLINE_S

ROUND_TIMEOUT_S = 180.0
#: Prints in letters that no code page has all of, or a number that only a sum may tell.
SCRIPT = """
import json, os, pathlib, subprocess, sys, time
args = json.loads(pathlib.Path(os.environ["ROOST_TASK"]).read_bytes())["args"]
if args == ["hang"]:
    helper = subprocess.Popen(["sleep", "3600"])
    print(json.dumps({"pids": [os.getpid(), helper.pid]}), flush=True)
    time.sleep(3600)
elif args == ["count"]:
    print(pathlib.Path(os.environ["ROOST_DATA"], "ward/count").read_text())
else:
    print("żółw 亀", [name for name in os.environ if "PASSWORD" in name])
"""
with_a_site = [
    pytest.mark.system,
    pytest.mark.slow,
    pytest.mark.skipif(find_mosquitto() is None, reason="SKIPPED LOUDLY: mosquitto is missing"),
]


def site_test(test: Any) -> Any:
    """Mark a test that has the Mac and the PC."""
    for mark in with_a_site:
        test = mark(test)
    return test


@dataclass
class House:
    """The Mac's Roost, and the PC that works for it."""

    state: StateDir
    roost: Client
    desk: Path
    line: str
    pc: BackgroundCommand

    @property
    def data(self) -> Path:
        """The PC's data folder."""
        return self.desk / "roost/data"

    def laptop(self, **feels: object) -> None:
        """Say how the PC is."""
        write_atomic(self.desk / "laptop.json", json.dumps(feels).encode())

    def run(self, image: str, task_id: str | None = None, **request: object) -> TaskState:
        """Run a task on the PC to its end."""
        request = {"proplet": "pc", "deadline_s": 60, **request}
        task = self.roost.tasks.launch(image, task_id, **request)
        return list(self.roost.tasks.watch(task.task_id))[-1]

    def await_program(self, name: str) -> None:
        """Wait until the PC may run a program."""
        with self.roost.wire() as wire:
            assert is_advertised(wire, name, ["pc"], DEADLINE_S)


@pytest.fixture(scope="module")
def house(tmp_path_factory: pytest.TempPathFactory) -> Iterator[House]:
    """The PC joins with an invitation, in a folder as people name them, under a code page."""
    state = StateDir.at(tmp_path_factory.mktemp("mac") / "state")
    desk = tmp_path_factory.mktemp("pc") / "Jörg's Dateien (alt)"
    desk.mkdir()
    (desk / "turtle_count.py").write_text(SCRIPT, encoding="utf-8")
    (desk / "laptop.json").write_text("{}")
    partition_digits(state, ["proplet-1", "proplet-2", "pc"], 0)
    (desk / "roost").mkdir()
    (state.proplet("pc") / "data").rename(desk / "roost/data")
    state.proplet("pc").rmdir()
    at = ("--state", state.root)
    listen = ("--listen", f"0.0.0.0:{free_port(others=2)}", "--host", "127.0.0.1")
    how = ("--proplets", 2, "--port", free_port(), "--dashboard-port", "off", *listen)
    with running_on("darwin", "up", *at, *how, cwd=state.root.parent) as mac:
        assert not mac.await_line(lambda said: said.get("event") == "ready")["missing"]
        invited = run_on("darwin", "device", "invite", "pc", "--json", *at)
        line = json.loads(invited.stdout)["line"]
        words = (line, "--dir", "roost", "--no-sandbox", "--set", "keepalive_s=5")
        command = ("--", sys.executable, "turtle_count.py")
        windows = {LAPTOP: str(desk / "laptop.json"), "PYTHONIOENCODING": "cp1252"}
        with running_on("win32", "work", *words, *command, cwd=desk, **windows) as pc:
            pc.await_note("runs with your permissions")
            pc.await_note("pc is waiting for tasks at mqtts://127.0.0.1")
            made = House(state, connect(state=state.root), desk, line, pc)
            made.await_program("turtle_count")
            yield made


@site_test
@pytest.mark.parametrize("task_id", ["aux", "Dot."])
def test_command_runs_with_task_ids_that_are_invalid_windows_file_names(
    house: House, task_id: str
) -> None:
    """The command does not inherit the device's password."""
    ended = house.run("program:turtle_count", task_id)
    assert (ended.state, ended.stdout_tail) == (TaskStatus.SUCCEEDED, "żółw 亀 []"), ended
    assert house.pc.await_line(lambda said: said.get("task_id") == task_id)["state"] == "done"


@site_test
def test_cancel_terminates_the_command_and_its_children(house: House) -> None:
    task = house.roost.tasks.launch("program:turtle_count", proplet="pc", args=["hang"])
    told = next(each.progress for each in house.roost.tasks.watch(task.task_id) if each.progress)
    processes = [psutil.Process(pid) for pid in told["pids"]]
    house.roost.tasks.cancel(task.task_id)
    assert psutil.wait_procs(processes, DEADLINE_S)[1] == []


@site_test
def test_device_on_battery_pauses_until_plugged_in(house: House) -> None:
    house.laptop(battery=80, plugged=False)
    house.pc.await_note("paused until it is plugged in")
    late = house.run("program:turtle_count", deadline_s=3)
    task = house.roost.tasks.launch("program:turtle_count", proplet="pc")
    house.laptop(battery=80, plugged=True)
    assert (late.state, late.durations.running_s) == (TaskStatus.EXPIRED, 0), late
    assert list(house.roost.tasks.watch(task.task_id))[-1].state is TaskStatus.SUCCEEDED


@site_test
def test_sum_only_data_policy_is_enforced(house: House) -> None:
    """Task-supplied scripts, which could bypass the policy, do not run."""
    (house.data / "ward").mkdir()
    (house.data / "ward/count").write_text("40")
    rule = ("--dataset", "ward", "--image", "program:turtle_count", "--sum-of", 3)
    script = ("--script", "--no-sandbox", "--file", house.data / "programs.toml", "--", "sh")
    for words in (
        ("data", "allow", *rule, "--file", house.data / "mounts.toml"),
        ("program", "allow", "script", *script),
    ):
        done = run_on("win32", *words, cwd=house.desk)
        assert done.returncode == 0, done.stderr
    house.await_program("script")
    fields = {"image": "program:turtle_count", "args": ["count"], "mounts": ["ward"]}
    request = parse_task({**fields, "proplet": "pc", "deadline_s": 60})
    with house.roost.wire() as wire:  # `launch` would reject it before the device could.
        subscribe_task(wire, request.task_id)
        wire.publish(LAUNCH.template, request)
        *_, alone = task_changes(wire, request.task_id, DEADLINE_S)
    assert "only in a secure sum" in (alone.message or ""), alone
    assert "no sandbox on this device isolates" in (house.run("program:script").message or "")
    at = ("--state", house.state.root)
    run_on("darwin", "program", "allow", "turtle_count", "--no-sandbox", *at, "--", "echo", 1)
    add = ("program:turtle_count", "--all", "--sum-of", 3, "--dataset", "ward?", "--json", *at)
    added = run_on("linux", "task", "run", *add, "--", "count")
    assert json.loads(added.stdout.splitlines()[-1]).get("sum") == [42.0], added
    assert (house.data / "ward/count").exists(), "the link to it was taken for a folder"


@site_test
@pytest.mark.thorough
def test_device_suspended_mid_round_joins_the_next_round(house: House) -> None:
    """The broker drops the connection, and the device's clock advances by an hour."""
    init = ("model", "init", "--arch", "mlp", "--layers", "64,16,10", "--state", house.state.root)
    assert run_on("linux", *init).returncode == 0
    rounds, everyone = house.roost.rounds, ["proplet-1", "pc"]
    slow = {"hyperparams": {"epochs": 1000}, "timeout_s": 40, "on_timeout": "aggregate"}
    rounds.start("closed", participants=everyone, min_updates=1, **slow)
    states = house.roost.tasks.watch("closed:pc")
    assert any(each.state is TaskStatus.RUNNING for each in states)
    pc = psutil.Process(house.pc.process.pid)
    pc.suspend()
    for each in (frozen := pc.children(recursive=True)):
        each.suspend()
    assert list(rounds.watch("closed"))[-1].verdicts["pc"] != "accepted"
    assert not next(each for each in house.roost.proplets() if each.name == "pc").online
    house.laptop(slept_s=3600)
    for each in (*frozen, pc):
        os.kill(each.pid, signal.SIGCONT)
    rounds.start("opened", participants=everyone, timeout_s=ROUND_TIMEOUT_S)
    assert list(rounds.watch("opened"))[-1].verdicts == dict.fromkeys(everyone, "accepted")


@site_test
def test_async_client_verifies_tls_by_site_name_and_viewer_cannot_launch(
    house: House, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The certificate does not list the address that the client uses."""
    added = json_result("user", "add", "eve", "--role", "viewer", "--state", house.state.root)
    for line in Path(added["settings"]).read_text().splitlines():
        name, _, value = line.partition("=")
        monkeypatch.setenv(name, "".join(shlex.split(value)))
    known = DeviceFolder(house.desk / "roost").read_settings()
    monkeypatch.setenv("ROOST_SITE", known["ROOST_SITE"])

    async def main() -> None:
        roost = await aio.connect(known["ROOST_BROKER"].replace("127.0.0.1", "127.0.0.2"))
        assert "pc" in [each.name for each in await roost.proplets()]
        with pytest.raises(RoostError, match="eve may not publish tasks/launch"):
            await roost.tasks.launch("program:turtle_count")

    asyncio.run(main())


@site_test
def test_second_work_with_the_same_invitation_leaves_the_first_intact(house: House) -> None:
    again = run_on("win32", "work", house.line, "--dir", "roost", cwd=house.desk)
    assert f"(pid {house.pc.process.pid})" in again.stderr
    assert "turtle_count" in (house.desk / "roost/work.toml").read_text("utf-8")


@site_test
def test_new_invitation_reenrolls_only_a_revoked_device(house: House, tmp_path: Path) -> None:
    at = ("--state", house.state.root)

    def invited() -> str:
        return str(json_result("device", "invite", "laptop", *at)["line"])

    enroll(DeviceFolder(tmp_path), InvitationUrl.parse(invited()))
    json_result("device", "remove", "--kind", "proplet", "laptop", *at)
    line = f"'{invited()}'"  # cmd.exe hands single quotes on
    for news in ("enrolling again", "already enrolled"):
        with running_on("win32", "work", line, "--dir", tmp_path, cwd=tmp_path) as laptop:
            laptop.await_note(news)
            laptop.await_note("laptop is waiting for tasks")


def test_rerun_without_broker_option_uses_the_saved_broker(
    roost: Roost, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(os, "environ", os.environ.copy())
    monkeypatch.setattr(foreground_proplet, "run_proplet", lambda _out, _program: 0)
    for words in (("--broker", "mqtt://attic.invalid"), ()):
        os.environ.pop("ROOST_BROKER", None)
        assert roost("work", "--dir", "here", "--node", "pc", *words).code == 0
        assert os.environ["ROOST_BROKER"] == "mqtt://attic.invalid"


@pytest.mark.parametrize("words", [("work", "--node", "pc"), ("program", "allow", "x")])
def test_missing_sandbox_requires_the_no_sandbox_flag(
    words: tuple[str, ...], tmp_path: Path
) -> None:
    where = ("--dir", "roost") if words[0] == "work" else ("--file", "programs.toml")
    ended = run_on("darwin", *words, *where, "--", "true", cwd=tmp_path)
    assert ended.returncode == 2
    assert "all your files" in ended.stderr
    assert "--no-sandbox" in ended.stderr
    assert list(tmp_path.iterdir()) == []


@pytest.mark.parametrize(
    ("words", "fix"),
    [
        ((), "roost work INVITATION"),
        (("--broker", "mqtt://127.0.0.1"), "--node NAME"),
        (("--node", "pc", "--set", "slot=2"), "unknown proplet setting"),
        (("--node", "pc", "--program", "x"), "put it after --"),
        (("--node", "pc", "--", "no-such-program"), "not found: 'no-such-program'"),
        (("--node", "pc", "--", sys.executable, "trian.py"), "no script 'trian.py'"),
        (("--node", "pc", "--broker", "127.0.0.1:1883"), "write it as mqtt://"),
        (("roost-join://x", "--node", "pc"), "omit --node"),
    ],
)
def test_invalid_arguments_suggest_a_fix_and_write_nothing(
    roost: Roost, words: tuple[str, ...], fix: str
) -> None:
    ended = roost("work", "--dir", "here", *words)
    assert (ended.code, fix in ended.err) == (2, True), ended
    assert not Path("here").exists()
