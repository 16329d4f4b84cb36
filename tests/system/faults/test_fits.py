"""A fit of boosted trees on a real site survives kills, and leaves little behind."""

import json
import os
import signal
from contextlib import ExitStack, suppress

import numpy as np
import pytest
from roost.client import RoostError, connect
from roost.protocol.round.messages import ExperimentState, RoundComplete
from roost.site.broker_config.mosquitto import find_mosquitto
from roost.site.state_dir import lock_holder_pid

from tests.support.enrolled_devices import await_online, command, supervised_proplet
from tests.support.loopback_site import SERVICES, machine
from tests.support.ports import free_port
from tests.support.waiting import DEADLINE_S, wait_until

pytestmark = [
    pytest.mark.system,
    pytest.mark.thorough,
    pytest.mark.timeout(900),
    pytest.mark.skipif(find_mosquitto() is None, reason="SKIPPED LOUDLY: mosquitto is missing"),
]
DEVICES = ["east", "north", "south"]
TREES = 24


class Site:
    """A server with three enrolled devices that have the table `patients`."""

    def __init__(self, home, stack):
        self.home = home
        options = "--listen", f"127.0.0.1:{free_port(others=2)}", "--port", free_port()
        up = machine(home / ".roost", {"ROOST_MDNS": "off"}, "up", "--proplets", 0, *options)
        self.server = stack.enter_context(up)
        self.server.wait_for("ready")
        rng = np.random.default_rng(0)
        for name in DEVICES:
            url = self.run("device", "invite", name, "--url").split()[-1]
            self.run("device", "join", "--trust-site", "--dir", name, url)
            x = rng.normal(size=(400, 4))
            y = x[:, 0] * x[:, 1] + rng.normal(size=400) / 4 > 0
            rows = (
                f"{a:.3f},{b:.3f},{c:.3f},{d:.3f},{'ny'[int(e)]}" for a, b, c, d, e in np.c_[x, y]
            )
            (home / f"{name}.csv").write_text("\n".join(["a,b,c,d,sick", *rows, ""]))
            data = "--dataset", "patients", "--data-dir", f"{name}/data"
            self.run("data", "import", f"{name}.csv", "--label", "sick", *data)
            stack.enter_context(supervised_proplet(home / name / "proplet.env"))
        for name in DEVICES:
            await_online(name, *self.server.at)

    def run(self, *args):
        """Run a command that must succeed, and return its output."""
        with command(*args, cwd=self.home) as process:
            out, _ = process.communicate(timeout=DEADLINE_S)
        assert process.returncode == 0, out
        return out

    def start(self, name):
        """Start an experiment that trains a model of the same name."""
        sample = "--table", "east.csv", "--label", "sick"
        self.run("model", "init", "--model", name, "--arch", "trees", *sample)
        settings = json.dumps({"trees": TREES, "depth": 3, "patience": 0})
        trees = "--dataset", "patients", "--arch", "trees", "--hyperparams", settings
        self.run("experiment", "start", "--id", name, "--model", name, "--detach", *trees)

    def retained(self, topic_filter):
        """Return the retained messages by topic."""
        with connect(state=self.home).wire() as wire:
            return {message.topic: message.payload for message in wire.collect(topic_filter)}

    def wait_for(self, name, condition):
        """Wait until an experiment's state meets a condition, and return it."""

        def read():
            with suppress(RoostError):  # The broker may be restarting.
                for payload in self.retained(f"fl/experiments/{name}/state").values():
                    state = ExperimentState.decode(payload)
                    assert state.state != "failed", state.message
                    return state if condition(state) else None
            return None

        return wait_until(read)

    def finish(self, name):
        """Wait until an experiment has evaluated its model, and return the outcome of its fit."""
        state = self.wait_for(
            name, lambda state: state.state == "completed" and not state.measuring
        )
        assert state.result.best.topic == f"fl/models/{name}_v1"
        topic = f"fl/rounds/{state.current_round.removesuffix('.last')}/complete"
        return RoundComplete.decode(self.retained(topic)[topic])

    def kill(self, name):
        """Kill a device, a service or the broker. Its supervisor restarts it."""
        started = [event for event in self.server.events("started") if event["service"] == name]
        pid = started[-1]["pid"] if started else lock_holder_pid(self.home / name / "state")
        os.kill(pid, signal.SIGKILL)


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    with pytest.MonkeyPatch.context() as patch, ExitStack() as stack:
        patch.setenv("ROOST_MDNS", "off")
        yield Site(tmp_path_factory.mktemp("fits"), stack)


@pytest.fixture(scope="module")
def undisturbed(site):
    site.start("calm")
    return site.finish("calm")


def test_fit_leaves_a_bounded_number_of_topics_and_files(site, undisturbed):
    """FIT-020, FIT-022, BIND-040, SUM-100."""
    assert undisturbed.fit.sums > 3 * TREES
    topics = [topic for topic in site.retained("#") if "calm:0001:" in topic]
    assert len({topic.split("calm:0001:")[1].split("-")[0] for topic in topics}) == 3
    assert not site.retained("blobs/coordinator/#")
    assert not list(site.server.state.glob("**/spool/calm:0001/*"))
    with command("round", "verify", "calm:0001", cwd=site.home) as process:
        assert "it fitted boosted trees" in process.communicate(timeout=DEADLINE_S)[0]


def test_kills_and_a_resume_do_not_change_the_model(site, undisturbed):
    """FIT-010, FIT-018."""
    site.start("rough")
    for trees, victim in enumerate([*SERVICES, "broker", "north", "coordinator"], 1):
        site.wait_for("rough", lambda state, n=trees: state.fit and state.fit.trees >= n)
        site.kill(victim)
    site.wait_for("rough", lambda state: state.fit.trees > 8)
    site.run("experiment", "stop", "rough", "--now")
    site.wait_for("rough", lambda state: state.state == "stopped")
    site.run("experiment", "resume", "rough", "--detach")
    outcome = site.finish("rough")
    assert (outcome.model_digest, outcome.fit) == (undisturbed.model_digest, undisturbed.fit)
    assert [notice.text for notice in outcome.notices if notice.code == "resumed"]
