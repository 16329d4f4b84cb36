"""The serving tutorial over several nights, with a subscriber to all of the central broker."""

import json
import re
from contextlib import ExitStack

import pytest
from roost.client import connect
from roost.site.mosquitto import find_mosquitto

from tests.support.ports import free_port
from tests.support.tutorial import Page, Tutorial
from tests.system.faults.processes import ticks

pytestmark = [pytest.mark.extra, pytest.mark.system, pytest.mark.slow, pytest.mark.thorough]
SCHEDULE = "--at 02:00 --rounds 365 --detach"


class _Plant:
    def __init__(self, learner, stack, is_scheduled):
        self.user, self.stack, self.is_scheduled = learner, stack, is_scheduled
        self.port, self.ports, self.nights = free_port(), {}, 0
        typed = {
            "1884": "",  # First, since the other ports may contain these digits.
            "listen 127.0.0.1": f"listen 127.0.0.1:{free_port(others=2)} --port {self.port}",
            "mosquitto -p": f"{find_mosquitto()} -p",
            "set -a;": "set -a; ROOST_TELEMETRY_S=1;",
            SCHEDULE: "--at '* * * * *' --rounds 365 --detach" if is_scheduled else "--rounds 1",
        }
        self.tutorial = stack.enter_context(Tutorial(Page("serving.md"), learner, typed))
        learner.run("roost examples")
        self.server = stack.enter_context(ExitStack())
        self.server.enter_context(self.tutorial.running("server", "round start"))
        self.central = self.subscribe(self.port, "#")
        self.client = connect(f"mqtt://127.0.0.1:{self.port}")
        self.jobs = {}

    def subscribe(self, port, topic):
        command = f"mosquitto_sub -p {port} -q 1 -t '{topic}' -t '$SYS/broker/version' -F %x"
        return self.stack.enter_context(self.user.running(command, "\n"))

    def on(self, device):
        port = self.ports.setdefault(device, free_port())
        self.tutorial.replacements |= {"north": device, "1884": str(port)}
        return self.tutorial

    def start(self, device):
        self.jobs[device] = self.stack.enter_context(ExitStack())
        self.jobs[device].enter_context(self.on(device).running_jobs("start"))

    def add(self, device):
        self.on(device).run("enroll")
        self.start(device)
        self.on(device).run("collect")

    def replay(self, device, total, step="replay"):
        self.on(device).run(step)
        status = f"roost data collect --dataset shuttle --dir {device} --json"
        assert any(json.loads(self.user.run(status))["stored"] == total for _ in ticks(120))
        presence = f"mosquitto_sub -p {self.port} -t proplets/{device}/presence -C 1"
        assert any("shuttle" in json.loads(self.user.run(presence))["mounts"] for _ in ticks())

    def night(self):
        """Run a night, or wait for the next scheduled one, and return its decision."""
        self.nights += 1
        name = "nightly" if self.is_scheduled else f"night-{self.nights}"
        if self.nights == 1 or not self.is_scheduled:
            self.tutorial.replacements["nightly"] = name
            self.tutorial.run("train", *["serve"] * (self.nights == 1))
        decisions = (self.client.experiments(name).state().promotion for _ in ticks(240))
        return next(d for d in decisions if d and d.candidate.endswith(f"_v{self.nights}"))

    def wait_until_all_serve(self, version):
        def served():
            devices = self.client.models.serving("shuttle")
            return {item.device: item.version for item in devices}

        assert any(served() == dict.fromkeys(self.ports, version) for _ in ticks(120))

    def ask(self, device):
        """Return the version that answers, retrying while the service starts."""
        outputs = (self.user.run(self.on(device).command("ask"), code=None) for _ in ticks(120))
        answer = json.loads(next(output for output in outputs if output.startswith("{")))
        assert answer["predicted state"] == "fault"
        return int(answer["model"].rpartition("_v")[2])


def payloads(log):
    return b"\n".join(map(bytes.fromhex, log.read_text().split("\n")[:-1]))


@pytest.mark.parametrize("is_scheduled", [False, True])
def test_only_versions_that_pass_the_test_are_served(learner, is_scheduled):
    """TASK-313, EXP-070. Without the schedule, each night is a separate experiment."""
    with ExitStack() as stack:
        plant = _Plant(learner, stack, is_scheduled)
        for device in ("north", "bench"):
            plant.add(device)
            plant.replay(device, 200)
        assert plant.night().outcome == "promoted"
        plant.wait_until_all_serve(1)
        assert plant.ask("north") == 1
        plant.on("north").run("ask")

        plant.tutorial.replacements["--day 1"] = "--day 2"
        plant.replay("north", 400)
        evidence = plant.night().evidence
        assert evidence.candidate.value > evidence.incumbent.value
        plant.wait_until_all_serve(2)

        plant.replay("north", 1000, "miswire")
        assert plant.night().outcome == "rejected"
        plant.add("south")
        plant.replay("south", 200)
        assert plant.night().outcome == "rejected"
        assert plant.client.models()["shuttle"][-1].parent == 2
        assert [plant.ask(device) for device in plant.ports] == [2, 2, 2]
        plant.wait_until_all_serve(2)
        assert re.search(r" 2 +1 +bench, north, south +experiment", plant.tutorial.run("status"))

        plant.on("north").run("drop")
        assert "400 rows" in learner.run("roost data list --dir north")

        central = payloads(plant.central)
        assert re.search(rb'"south": ?"accepted"', central)
        assert not re.search(rb'"sensor1\\?": ?\d|predicted state', central)
        served = {*re.findall(rb'"followed_sha256":"(\w+)"', central)}
        assert served == {p.sha256.encode() for p in plant.client.models.promotions("shuttle")}
        assert len(served) == 2

        plant.server.close()
        plant.jobs["north"].close()
        plant.start("north")
        assert plant.ask("north") == 2
