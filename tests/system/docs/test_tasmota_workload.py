"""The workload guide's Tasmota example, run as printed on a site with authentication."""

import os
import shlex
import subprocess
from pathlib import Path

import pytest
from roost.site.state_dir import StateDir

from tests.manager.client import Client
from tests.support.cli import roost, up  # noqa: F401 - a fixture
from tests.support.ports import free_port
from tests.support.tutorial import Page
from tests.support.waiting import DEADLINE_S

pytestmark = pytest.mark.system
GUIDE = Page("../guides/tasks/workloads.md")
PLUG = "tasmota_9CF9D1"


def test_guide_launches_a_program_for_each_reading(roost, tmp_path):  # noqa: F811
    """BIND-050, BIND-051, BIND-054, BIND-060, BIND-063."""
    port, tls_port = free_port(), free_port(others=2)
    listen = ("--listen", f"127.0.0.1:{tls_port}", "--host", "127.0.0.1")

    def run(step):
        for line in GUIDE.commands[step].splitlines():
            if os.geteuid() == 0:  # Nobody else may read pytest's folders.
                line = line.replace(" -- ", " --user root -- ")  # noqa: PLW2901
            result = roost(*shlex.split(line, comments=True)[1:])
            assert result.code == 0, result

    def publish_as_plug(device, watts):
        (file,) = Path(".roost/broker").rglob(f"{PLUG}.env")
        settings = file.read_text().splitlines()
        password = dict(line.split("=", 1) for line in settings if "=" in line)["ROOST_PASSWORD"]
        command = (
            f"mosquitto_pub -V 311 -h 127.0.0.1 -p {tls_port} --cafile .roost/broker/ca.pem "
            f"-u {PLUG} -P {password} --will-topic tele/{PLUG}/LWT --will-payload Offline "
            f"""-q 1 -r -t tele/{device}/SENSOR -m '{{"ENERGY":{{"Power":{watts}}}}}'"""
        )
        subprocess.run(shlex.split(command), check=True, timeout=DEADLINE_S)

    with up(StateDir.at(tmp_path / ".roost"), "--proplets", 1, "--port", port, *listen):
        for name, text in GUIDE.files.items():
            Path(name).parent.mkdir(exist_ok=True)
            Path(name).write_text(text)
        run("tasmota setup")
        script = GUIDE.commands["tasmota reading"].replace("1883", str(port))
        printed = subprocess.check_output(["bash", "-ec", script], text=True, timeout=DEADLINE_S)
        GUIDE.check("tasmota reading", printed)
        run("tasmota user")
        with Client(port) as client:
            client.subscribe("power/#")
            for device, watts in (("neighbor", 9), (PLUG, 0), (PLUG, 0)):
                publish_as_plug(device, watts)
            verdicts = [message.json for message in client.wait_count(2)]
        assert verdicts == [{"plug": PLUG, "watts": 0, "running": False}] * 2
        listed = roost("task", "list").out
        assert (listed.count(f"power-{PLUG}:"), "neighbor" in listed) == (3, False)
