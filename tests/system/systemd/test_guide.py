"""The systemd guide, run as printed on a stock Debian with systemd as PID 1.

The tests share one machine, which is the server and, as an ordinary user, an enrolled device.
"""

import json
import os
import re
import shlex
from collections.abc import Iterator

import pytest
from safetensors.numpy import load_file

from tests.support.programs import find_program
from tests.support.uv import ROOT

from .debian import CLONE, USER, Debian

pytestmark = [pytest.mark.system, pytest.mark.slow, pytest.mark.thorough, pytest.mark.timeout(1800)]
PAGE = (ROOT / "docs/guides/operations/deployment.md").read_text("utf-8")
SECTION = PAGE.partition("\n## systemd\n")[2].partition("\n## ")[0]
BLOCKS = re.findall(r"```sh\n(.*?)```", SECTION, re.DOTALL)
(EXPORT,) = re.findall(r"export ROOST_STATE=.*\n", BLOCKS[0])
DEVICE = "attic"
TRAIN = """\
import time
import numpy as np
import roost.train as fl

model = {"weight": np.zeros(1, np.float32)}
with fl.round(model, samples=1):
    time.sleep(5)
    model["weight"] += 1
"""
ROUNDS = 4
UNREAD_SETTINGS = "[Service]\nEnvironmentFile=\n"


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Debian]:
    """A machine on which the guide's commands have run."""
    if os.geteuid() != 0 or not all(map(find_program, ("debootstrap", "systemd-nspawn"))):
        pytest.skip("SKIPPED LOUDLY: needs root, debootstrap and systemd-container")
    machine = Debian(tmp_path_factory.mktemp("debian"))
    try:
        machine.boot()
        machine.await_output("ss -ltnp", r":1883 .*mosquitto")
        machine.run(f"cd {CLONE}\nexport UV_OFFLINE=1 UV_FIND_LINKS=/srv/wheels\n{BLOCKS[0]}")
        machine.await_output(f"{EXPORT}roost device list", r"proplet-1 +online")
        yield machine
    finally:
        machine.power_off()
        machine.delete()


@pytest.fixture(scope="module")
def site(server: Debian) -> Debian:
    """The server, with a device that an ordinary user has enrolled and installed as a service."""
    advice = server.run(f"{EXPORT}roost device invite spare 2>&1")
    server.run(EXPORT + re.findall(r"`(systemd-run .*)`", advice)[0])
    server.await_output("ss -ltn", ":8885 ")
    invitation = server.run(f"{EXPORT}roost device invite {DEVICE} --url").strip()
    server.run(f"python3 -m venv .venv && .venv/bin/pip install {CLONE}/deploy/board", USER)
    joined = server.run(f".venv/bin/roost device join {shlex.quote(invitation)}", USER)
    server.run(re.findall(r"as a service: (.*)", joined)[0], USER)
    server.await_output(f"{EXPORT}roost device list", rf"{DEVICE} +online")
    return server


def diagnose(machine: Debian) -> dict[str, str]:
    """Return the doctor's warnings and problems, by subject."""
    lines = machine.attempt(f"{EXPORT}roost doctor --json").stdout.splitlines()
    findings = (json.loads(line) for line in lines if line.startswith("{"))
    return {row["what"]: row["found"] for row in findings if row["level"] != "ok"}


def test_a_program_that_root_allows_in_its_home_runs(server: Debian) -> None:
    server.run(f"{EXPORT}roost program allow hello -- /bin/echo greetings")
    server.await_output(f"{EXPORT}roost device list --json", "hello")
    assert "greetings" in server.run(f"{EXPORT}roost task run program:hello --on proplet-1")


def test_the_doctors_commands_repair_a_stopped_service(server: Debian) -> None:
    assert "is supervised by systemd" in server.run(f"{EXPORT}roost doctor")
    server.run("systemctl stop roost-coordinator")
    restart, show_log = re.findall(r"`(.+?)`", diagnose(server)["coordinator"])
    assert "service.stopped" in server.run(show_log)
    server.run(restart)
    server.await_output(f"{EXPORT}roost doctor && echo HEALTHY", "HEALTHY")


def test_an_idle_device_logs_an_outage_and_no_command_uses_debians_broker(site: Debian) -> None:
    journal = "journalctl --unit roost-proplet --output cat"
    site.run("systemctl stop roost-broker")
    site.await_output(journal, r"broker\.unreachable .*roost\.example:8883.*refused")
    assert "`sudo systemctl restart roost-broker`" in diagnose(site)["broker"]
    site.run("systemctl start mosquitto; systemctl start roost-broker")
    refusal = site.attempt(f"{EXPORT}roost device list").stdout
    site.run(re.findall(r"`(.+?)`", refusal)[0])
    site.await_output(journal, r"broker\.unreachable(?s:.*)broker\.recovered")
    site.await_output(f"{EXPORT}roost device list", rf"{DEVICE} +online")


def test_a_device_is_upgraded_over_the_air(site: Debian) -> None:
    """From here on, systemd does not read the device's settings, as under SELinux."""
    site.write("/etc/systemd/system/roost-proplet.service.d/unread.conf", UNREAD_SETTINGS)
    site.run("systemctl daemon-reload")
    site.run(f"{EXPORT}roost device update")
    show = "cat /proc/$(systemctl show --value --property MainPID roost-proplet)/maps"
    assert f"/home/{USER}/.roost/board/updates/releases/" in site.run(show)
    site.await_output(f"{EXPORT}roost device list", rf"{DEVICE} +online")


def test_a_reviewed_project_finishes_its_experiment_after_a_reboot(site: Debian) -> None:
    site.write("/root/study/train.py", TRAIN)
    site.write("/root/study/requirements.txt", "numpy\n")
    start = f"roost experiment start ./study --rounds {ROUNDS} --on {DEVICE},proplet-1 --id study"
    site.run(f"{EXPORT}setsid --fork {start} > study.log 2>&1")
    for roost, user in ((".venv/bin/roost", USER), (f"{EXPORT}roost", "root")):
        site.await_output(f"{roost} program review", r"time\.sleep\(5\)", user)
        # The server's unit blocks bubblewrap, and the test's container may do so for the device.
        site.run(f"{roost} program approve --no-sandbox", user)
    site.await_output("cat study.log", "from 2 updates")
    site.reboot()
    site.await_output(f"{EXPORT}roost experiment list", r"study .*completed")
    assert "round.completed" in site.run("journalctl --boot --unit roost-coordinator")
    site.run(f"{EXPORT}roost model pull latest --model study -o study.safetensors")
    assert load_file(site.path("/root/study.safetensors"))["weight"].item() == ROUNDS
    site.await_output(f"{EXPORT}roost doctor && echo HEALTHY", "HEALTHY")


def test_the_phone_bridge_opens_its_port_only_on_request(server: Debian) -> None:
    assert ":8470 " not in server.run("ss -ltn")
    server.run(EXPORT + BLOCKS[1])
    server.await_output("ss -ltn", ":8470 ")
    server.run(f"{EXPORT}{BLOCKS[1]}systemctl restart roost-ios-bridge")
    server.await_output("ss -ltn", ":8470 ")
    server.run(
        f"{EXPORT}systemd-run -u phones --setenv=ROOST_STATE $(which roost) phone simulate 1"
    )
    server.await_output(f"{EXPORT}roost device phone list", "awake")
    assert "card.refused" not in server.run("journalctl --unit roost-ios-bridge")
    server.run("systemctl stop phones")
