"""The serving tutorial over several nights, with a subscriber to all of the central broker."""

import json
import os
import re
import runpy
from contextlib import ExitStack
from dataclasses import replace

import pytest
from roost.client import connect
from roost.site.broker_config.mosquitto import find_mosquitto
from sklearn.linear_model import LogisticRegression
from sklearn.neural_network import MLPClassifier
from sklearn.pipeline import make_pipeline
from sklearn.preprocessing import StandardScaler

from tests.support.ports import free_port
from tests.support.tutorial import Page, Tutorial
from tests.support.uv import ROOT
from tests.support.waiting import DEADLINE_S, wait_until

pytestmark = [pytest.mark.extra, pytest.mark.system, pytest.mark.slow, pytest.mark.thorough]
FEEDS_GUIDE = Page("../guides/training/sensor-feeds.md")
SCHEDULE = "--at 02:00 --rounds 365 --detach"
EVENING, WEEK = {"north": 110, "south": 109, "bench": 110}, 1920
"""Each device's rows on Wednesday, and from Thursday to Sunday."""
TRAINERS = ("north", "south")
FOLLOWING_WEEK = os.environ.get("OCCUPANCY_DATATEST2")
"""The path of UCI's `datatest2.txt`, which no wheel contains. With it, that week is scored too."""


class _Plant:
    def __init__(self, learner, stack, is_scheduled):
        self.user, self.stack, self.is_scheduled = learner, stack, is_scheduled
        self.port, self.ports, self.nights = free_port(), {}, 0
        typed = {
            "1884": "",  # First, since the other ports may contain these digits.
            "listen 127.0.0.1": f"listen 127.0.0.1:{free_port(others=2)} --port {self.port}",
            "mosquitto -c": f"{find_mosquitto()} -c",
            "set -a;": "set -a; TZ=UTC; ROOST_TELEMETRY_S=1;",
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
        self.on(device).replacements["replay.py east"] = "replay.py south"
        self.tutorial.run(step)
        status = f"roost data collect --dataset office --dir {device} --json"
        wait_until(lambda: json.loads(self.user.run(status))["stored"] == total)
        presence = f"mosquitto_sub -p {self.port} -t proplets/{device}/presence -C 1"
        wait_until(lambda: "office" in json.loads(self.user.run(presence))["mounts"])

    def night(self):
        """Run a night, or wait for the next scheduled one, and return its decision."""
        self.nights += 1
        name = "nightly" if self.is_scheduled else f"night-{self.nights}"
        is_new = self.nights == 1 or not self.is_scheduled
        if is_new:
            self.tutorial.replacements["nightly"] = name
            self.tutorial.run("train", *["serve"] * (self.nights == 1))
        experiment = self.client.experiments(name)
        earlier = None if is_new else experiment.state().promotion
        return wait_until(
            lambda: experiment.state().promotion,
            "a new promotion decision is made",
            accept=lambda decision: decision and decision != earlier,
            deadline_s=2 * DEADLINE_S,
        )

    def production(self):
        return self.client.models.promotions("office")[-1].version

    def wait_until_all_serve(self, version):
        def served():
            devices = self.client.models.serving("office")
            return {item.device: item.version for item in devices}

        wait_until(
            served,
            f"all devices serve version {version}",
            accept=lambda versions: versions == dict.fromkeys(self.ports, version),
        )

    def first_answer(self, device):
        """Repeat the tutorial's question until the service has started and answers."""
        answer = wait_until(
            lambda: self.user.run(self.on(device).command("ask"), code=None),
            f"{device} answers",
            accept=lambda output: output.startswith("{"),
        )
        return json.loads(answer)

    def ask(self, device):
        """Check the answer to the tutorial's question, and return the version that gave it."""
        answer = self.first_answer(device)
        assert answer["predicted state"] == "occupied", answer
        return int(answer["model"].rpartition("_v")[2])

    def compare_with_scikit_learn(self, period, path=None):
        """Check north's answers against scikit-learn's best model of the pooled rows."""
        replay = runpy.run_path(str(ROOT / "examples/sensors/replay.py"))
        cache, port = self.user.home / "downloads", self.ports["north"]

        def read(devices, days, path=None):
            rows = [row for device in devices for row in replay["read"](device, days, cache, path)]
            x = [[float(row[name]) for name in replay["SENSORS"]] for row in rows]
            return x, [row["Occupancy"] == "1" for row in rows], [row["date"] for row in rows]

        x, y, _ = read(TRAINERS, ("wed", "thu", "fri", "sat", "sun"))
        days = replay["DAYS"] if path else ("mon", "tue")
        test_x, test_y, times = read(["all"], days, path)
        assert f"{times[0]} to {times[-1]}" == period
        references = (LogisticRegression(), MLPClassifier(max_iter=1000, random_state=0))
        pipelines = (make_pipeline(StandardScaler(), model).fit(x, y) for model in references)
        reference = max(pipeline.score(test_x, test_y) for pipeline in pipelines)

        log = self.subscribe(port, "office/predictions")
        options = f"--port {port} --file {path}" if path else f"--port {port}"
        replace(self.user, timeout_s=2 * DEADLINE_S).run(
            f"python examples/sensors/replay.py all {' '.join(days)} {options}"
        )
        ids = [f"{time.replace(' ', 'T')}Z" for time in times]
        wait_until(lambda: ids[-1].encode() in payloads(log), deadline_s=2 * DEADLINE_S)
        answers = [json.loads(line) for line in payloads(log).splitlines() if line[:1] == b"{"]
        occupied = {answer["id"]: answer["predicted state"] == "occupied" for answer in answers}
        hits = [occupied[id_] == label for id_, label in zip(ids, test_y, strict=True)]
        accuracy = sum(hits) / len(hits)
        print(f"{period}: served {accuracy:.4f}, scikit-learn {reference:.4f}")
        assert accuracy >= reference - 0.02


def payloads(log):
    return b"\n".join(map(bytes.fromhex, log.read_text().split("\n")[:-1]))


@pytest.mark.parametrize("is_scheduled", [False, True])
def test_only_versions_that_pass_the_test_are_served(learner, is_scheduled):
    """TASK-313, EXP-070, TABLE-052. Without the schedule, each night is a separate experiment."""
    with ExitStack() as stack:
        plant = _Plant(learner, stack, is_scheduled)
        for device, rows in EVENING.items():
            plant.add(device)
            plant.replay(device, rows)
        FEEDS_GUIDE.check("status", plant.on("north").run("declaration"))
        assert plant.night().outcome == "single_class"

        for device, rows in EVENING.items():
            plant.replay(device, rows + WEEK, "week")
        # A scheduled night may also have run during the replay.
        outcome = plant.night().outcome
        if is_scheduled and outcome == "untested_class":  # It was tested before bench's replay.
            outcome = plant.night().outcome
        assert outcome == "promoted" or is_scheduled
        version = plant.production()
        plant.wait_until_all_serve(version)
        assert plant.ask("north") == version
        plant.on("north").run("ask")

        for device in TRAINERS:
            plant.replay(device, EVENING[device] + 2 * WEEK, "miswire")
        # A scheduled night may have started before the wrong rows arrived.
        assert any(plant.night().outcome == "rejected" for _ in range(1 + is_scheduled))
        version = plant.production()
        plant.add("east")
        plant.replay("east", EVENING["south"])
        assert plant.night().outcome == "rejected"
        assert plant.client.models()["office"][-1].parent == version
        assert [plant.ask(device) for device in plant.ports] == [version] * 4
        plant.wait_until_all_serve(version)
        assert re.search(
            rf" {version} .* bench, east, north, south +experiment", plant.tutorial.run("status")
        )

        if is_scheduled:
            plant.client.experiments("nightly").stop()
        for device in TRAINERS:
            plant.on(device).run("drop")
        assert re.search("2,?030 rows", learner.run("roost data list --dir north"))
        plant.compare_with_scikit_learn("2015-02-09 00:00:00 to 2015-02-10 09:33:00")

        central = payloads(plant.central)
        assert re.search(rb'"model_version": ?%d,.*"updates": ?2,' % version, central)
        assert re.search(rb'"east": ?"accepted"', central)
        assert not re.search(rb'"co2\\?": ?\d|predicted state', central)
        served = {*re.findall(rb'"followed_sha256":"(\w+)"', central)}
        assert served == {p.sha256.encode() for p in plant.client.models.promotions("office")}
        assert len(served) == 1 or is_scheduled

        plant.server.close()
        plant.jobs["north"].close()
        plant.start("north")
        # The restarted broker has no sessions, so it drops readings until the device subscribes.
        plant.first_answer("north")
        # The question relies on Sunday's last readings, which the replay has replaced.
        for sensor, value in (("temperature", 19.5), ("humidity", 27.1)):
            message = f"-t office/{sensor} -m '{json.dumps({'value': value})}'"
            learner.run(f"mosquitto_pub -p {plant.ports['north']} -q 1 {message}")
        assert plant.ask("north") == version
        if FOLLOWING_WEEK:
            period = "2015-02-11 14:48:00 to 2015-02-18 09:19:00"
            plant.compare_with_scikit_learn(period, FOLLOWING_WEEK)
