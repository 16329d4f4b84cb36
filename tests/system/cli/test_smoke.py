"""The main job for real, quickly: one site that the demo started, and what people do on it next."""

import json
import os
import re
import signal
import urllib.request
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import psutil
import pytest
from roost.client.mqtt.connection import BrokerConnection
from roost.protocol.round.messages import RoundState
from roost.protocol.round.topics import ROUND_STATE
from roost.site.state_dir import StateDir

from tests.proplet.programs import user_for_entry
from tests.support.cli import Roost, kill_and_wait, start
from tests.support.platforms import SANDBOX_CONSENT
from tests.support.ports import free_port
from tests.support.waiting import DEADLINE_S

pytestmark = [pytest.mark.smoke, pytest.mark.system]

FRUIT = """\
weight,redness,kind
0.9,0.1,pear
1.0,0.2,pear
0.2,0.9,apple
0.3,0.8,apple
"""


@dataclass(frozen=True)
class Site:
    """A demo whose rounds are over, and which stays."""

    state: StateDir
    said: str

    @property
    def at(self) -> list[object]:
        """Options that lead commands to it."""
        return ["--state", self.state.root]

    @property
    def allowing(self) -> list[object]:
        """Options with which it may run a program here."""
        return [
            *self.at,
            *SANDBOX_CONSENT,
            *(f"--{name}={value}" for name, value in user_for_entry().items()),
        ]

    def pid(self, word: str) -> int:
        """Return the process of a service with this word in its command line or environment."""
        up = self.state.running_pid()
        assert up is not None
        (found,) = [child.pid for child in psutil.Process(up).children() if word in _words(child)]
        return found


def _words(process: psutil.Process) -> list[str]:
    return [*process.cmdline(), *map("=".join, process.environ().items())]


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Site]:
    """The demo of three rounds."""
    state = StateDir.at(tmp_path_factory.mktemp("smoke") / "state")
    broker = ("--broker", "embedded", "--port", free_port())
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("ROOST_DASHBOARD_PORT", str(free_port()))
        process = start("demo", "--rounds", 3, "--stay", *broker, "--state", state.root)
    with process:
        try:
            assert process.stdout is not None
            said = ""
            while "Ctrl-C to stop it." not in said:
                line = process.stdout.readline()
                assert line, (said, process.communicate())
                said += line
            yield Site(state, said)
        finally:
            process.send_signal(signal.SIGINT)
            process.communicate(timeout=DEADLINE_S)


def test_demo_improves_accuracy_with_all_five_devices(site: Site) -> None:
    scores = re.findall(r"round +(\d) of 3 +5 of 5 updates .* accuracy ([\d.]+) ", site.said)
    assert [number for number, _ in scores] == ["1", "2", "3"]
    assert float(scores[-1][1]) > max(0.8, float(scores[0][1]))


def test_the_demo_prints_one_line_about_the_broker(site: Site) -> None:
    (line,) = [line for line in site.said.splitlines() if "embedded" in line]
    assert "embedded broker on port" in line


def test_device_runs_an_allowed_program_and_output_is_shown(site: Site, roost: Roost) -> None:
    allowed = roost("program", "allow", "greet", *site.allowing, "--", "echo", "good morning")
    assert allowed.code == 0, allowed
    ran = roost("task", "run", "program:greet", "--on", "proplet-1", *site.at)
    assert ran.code == 0, ran
    assert "good morning" in ran.out


def test_secure_sum_totals_word_counts_of_five_devices(site: Site, roost: Roost) -> None:
    counts = ("--", "sh", "-c", "echo one two three | wc -w")
    allowed = roost("program", "allow", "count", *site.allowing, *counts)
    assert allowed.code == 0, allowed
    ran = roost("task", "run", "program:count", "--all", "--sum-of", 5, *site.at)
    assert ran.code == 0, ran
    assert "sum of 5 devices: 15 (mean 3)" in ran.out
    assert "are not certified" in ran.err


def test_sum_only_policy_is_enforced_and_egress_is_logged(site: Site, roost: Roost) -> None:
    for number in range(1, 6):
        wards = site.state.mount(f"proplet-{number}", "wards")
        wards.mkdir(parents=True)
        (wards / "beds").write_text(f"{number}0\n")
        only = ("--image", "program:beds", "--sum-of", 5)
        mount = ("--on", f"proplet-{number}", "--dataset", "wards")
        allowed = roost("data", "allow", *mount, *only, *site.at)
        assert allowed.code == 0, allowed
    counts = ("--dataset", "wards", "--", "sh", "-c", 'cat "$ROOST_DATA/wards/beds"')
    assert roost("program", "allow", "beds", *site.allowing, *counts).code == 0
    refused = roost("task", "run", "program:beds", "--on", "proplet-1", *site.at)
    assert refused.code == 1
    assert "--sum-of 5" in refused.out
    ran = roost("task", "run", "program:beds", "--all", "--sum-of", 5, *site.at)
    assert "sum of 5 devices: 150 (mean 30)" in ran.out, ran
    left = roost("data", "sent", "--on", "proplet-1", "--json", *site.at).json
    mine = [each for each in left if each["program"] == "program:beds"]
    assert [(each["what"], each["devices"]) for each in mine] == [("part of a sum", 5)]


def test_model_trained_on_an_imported_table_predicts_its_labels(
    site: Site, roost: Roost, tmp_path: Path
) -> None:
    header, rows = FRUIT.split("\n", 1)
    (tmp_path / "attic.csv").write_text(f"{header}\n{rows * 3}")  # A class needs five rows.
    fruit = ["--label", "kind", "--on", "proplet-1", "--dataset", "fruit"]
    imported = roost("data", "import", "attic.csv", *fruit, *site.at)
    assert imported.code == 0, imported
    learn = ["--rounds", 2, "--hyperparams", '{"epochs": 20, "batch_size": 2, "seed": 0}']
    who = ["--dataset", "fruit", "--on", "proplet-1"]
    learned = roost("experiment", "start", *who, *learn, *site.at)
    assert learned.code == 0, learned
    answered = roost("model", "predict", "attic.csv", "--model", "fruit", *site.at)
    assert answered.code == 0, answered
    assert (
        re.findall(r"(pear|apple),(pear|apple),", answered.out)
        == [*[("pear", "pear")] * 2, *[("apple", "apple")] * 2] * 3
    )


def test_rest_request_starts_a_round(site: Site, roost: Roost) -> None:
    (page,) = set(re.findall(r"http://\S+", site.said))
    order = json.dumps({"round_id": "by-rest", "participants": ["proplet-1"], "k_of_n": 1})
    headers = {"Content-Type": "application/json"}
    request = urllib.request.Request(f"{page}/api/v1/rounds", order.encode(), headers)
    with urllib.request.urlopen(request, timeout=DEADLINE_S) as answer:
        assert json.load(answer)["round_id"] == "by-rest"
    shown = roost("round", "watch", "by-rest", *site.at)
    assert shown.code == 0, shown


def test_secure_aggregation_round_is_accurate_and_verifiable(site: Site, roost: Roost) -> None:
    ran = roost("round", "start", "--update-type", "sum", *site.at)
    assert ran.code == 0, ran
    assert "4 of the 5 devices must be online at the end to unmask the sum" in ran.err
    assert "compact encoding" not in ran.out
    told = re.search(r"from 5 updates .* accuracy ([\d.]+)", ran.out)
    assert told is not None, ran
    assert float(told[1]) > 0.8
    (round_id,) = re.findall(r"^round (\S+) completed", ran.out, re.MULTILINE)
    verified = roost("round", "verify", round_id, *site.at)
    assert verified.code == 0, verified
    assert "the sum of 5 devices' masked inputs" in verified.out


def test_a_killed_coordinator_finishes_its_round(site: Site, roost: Roost) -> None:
    """One device is suspended so that the kill happens between two updates."""
    instance = site.state.read_instance()
    assert instance is not None
    held = site.pid("ROOST_PROPLET_ID=proplet-2")
    os.kill(held, signal.SIGSTOP)
    try:
        both = ["--on", "proplet-1,proplet-2", "-k", 2, "--id", "killed"]
        started = roost("round", "start", *both, "--detach", *site.at)
        assert started.code == 0, started
        with BrokerConnection.connect(instance.broker) as wire:
            wire.subscribe(ROUND_STATE.format(round_id="killed"))
            wire.await_message(
                lambda m: RoundState.decode(m.payload).updates == 1, DEADLINE_S, "no update"
            )
        kill_and_wait(site.pid("roost.coordinator"))
    finally:
        os.kill(held, signal.SIGCONT)
    ended = roost("round", "watch", "killed", *site.at)
    assert ended.code == 0, ended
    assert "2 updates" in ended.out
