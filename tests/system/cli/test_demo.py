"""`roost demo`, then `roost up` on what it left: with each broker, as a user would."""

from __future__ import annotations

import io
import json
import os
import re
import shlex
import shutil
import signal
import socket
import subprocess
import urllib.request
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import numpy as np
import pytest
from roost.cli.output import CommandOutput
from roost.cli.simulation import demo as demo_run
from roost.cli.simulation.demo import choose_port
from roost.cli.simulation.demo_progress import DemoProgress
from roost.client.digits import load_digits
from roost.client.formatting.quantities import format_percent
from roost.client.models import create_model
from roost.client.mqtt.broker_discovery import LocalInstance
from roost.client.mqtt.connection import BrokerConnection
from roost.client.mqtt.reachability import is_port_open
from roost.modeling.architectures import accuracy
from roost.protocol.round.formats.model import encode_model, parse_model
from roost.protocol.round.messages import (
    ExperimentState,
    ExperimentStatus,
    ModelIndex,
    ModelLine,
    ModelVersion,
    RoundComplete,
    RoundStart,
    RoundStatus,
)
from roost.protocol.round.topics import EXPERIMENT_STATE, MODEL_INDEX, ROUND_COMPLETE
from roost.site.broker import BrokerLaunchPlan
from roost.site.broker_config.mosquitto import find_mosquitto
from roost.site.state_dir import StateDir
from roost.supervisor.startup_hints import format_model_adoption_hints, format_next_steps

from tests.support.cli import BROKERS, CommandResult, start, up
from tests.support.parts import sample_for_ci
from tests.support.ports import free_port
from tests.support.processes import Process
from tests.support.waiting import DEADLINE_S

pytestmark = [pytest.mark.system]

ROUNDS = 15
SUBSCRIBER = ("stdbuf", "-o0", "mosquitto_sub", "-v")
"""Unbuffered, as on a terminal."""


@dataclass(frozen=True)
class Demo:
    """A finished demo."""

    broker: str
    state: StateDir
    code: int
    events: list[dict[str, Any]]
    said: str

    def of(self, kind: str) -> list[dict[str, Any]]:
        """Its events of one kind."""
        return [event for event in self.events if event.get("event") == kind]


# In CI, the job `bare` runs the demo with the embedded broker.
@pytest.fixture(scope="module", params=sample_for_ci(BROKERS, 2))
def demo(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Demo:
    """The whole demo, run once with each broker."""
    if request.param == "mosquitto" and find_mosquitto() is None:
        pytest.skip("mosquitto is not installed: the demo is tested with the embedded broker only")
    state = StateDir.at(tmp_path_factory.mktemp(f"demo-{request.param}") / "state")
    process = start("demo", "--json", "--state", state.root, "--broker", request.param)
    out, stderr = process.communicate(timeout=2 * DEADLINE_S)
    events = [json.loads(line) for line in out.splitlines()]
    return Demo(request.param, state, process.returncode, events, stderr)


def test_demo_reaches_95_percent_accuracy(demo: Demo) -> None:
    assert demo.code == 0, (demo.events, demo.said)
    rounds = demo.of("round")
    assert [event["round"] for event in rounds] == list(range(1, ROUNDS + 1))
    assert {event["updates"] for event in rounds} == {5}
    assert all(event["seconds"] > 0 for event in rounds)
    assert [e["model"] for e in rounds] == [f"fl/models/global_model_v{n}" for n in range(1, 16)]
    assert rounds[-1]["accuracy"] >= 0.95
    assert rounds[0]["accuracy"] < rounds[-1]["accuracy"]
    assert demo.of("finished")[0]["accuracy"] == rounds[-1]["accuracy"]


def test_the_test_split_is_in_no_proplets_folder(demo: Demo) -> None:
    """The dataset has no duplicate images, so samples can be compared by value."""
    assert len(demo.state.proplet_names()) == 5
    held_back = {x.tobytes() for x in np.load(demo.state.held_out_dir("digits-test") / "x.npy")}
    assert len(held_back) == 359
    parts = [np.load(demo.state.mount(p, "train") / "x.npy") for p in demo.state.proplet_names()]
    assert sum(map(len, parts)) == 1797 - 359
    assert not any(x.tobytes() in held_back for part in parts for x in part)


def test_finished_demo_stops_its_broker_and_releases_the_lock(demo: Demo) -> None:
    instance = demo.state.read_instance()
    assert instance is not None
    assert not is_port_open("127.0.0.1", instance.port)
    assert demo.state.running_pid() is None


def test_up_continues_from_the_final_demo_model(
    demo: Demo, roost: Callable[..., CommandResult], tmp_path: Path
) -> None:
    at = ["--state", demo.state.root]
    with up(demo.state) as ready:
        assert ready["missing"] == []
        assert ready["model"] == "fl/models/global_model_v15"
        pulled = roost("model", "pull", "15", "-o", tmp_path / "m.safetensors", *at)
        assert pulled.code == 0, pulled
        model = parse_model((tmp_path / "m.safetensors").read_bytes())
        test = demo.state.held_out_dir("digits-test")
        measured = accuracy(model.tensors, np.load(test / "x.npy"), np.load(test / "y.npy"))
        assert measured == demo.of("finished")[0]["accuracy"]

        first = roost("round", "start", "--id", "r-0001", "--json", *at)
        assert first.code == 0, first
        assert first.json[-1]["model_topic"] == "fl/models/global_model_v16"
        again = roost("round", "start", "--id", "r-0001", *at)
        assert again.code == 0
        assert "was started before; showing its outcome" in again.err
        assert "fl/models/global_model_v16" in again.out


def test_second_demo_continues_training_and_stay_keeps_the_dashboard_up(
    demo: Demo, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("ROOST_DASHBOARD_PORT", str(free_port()))
    options = ["--rounds", 1, "--stay", "--state", demo.state.root, "--broker", demo.broker]
    process = start("demo", *options)
    try:
        out = ""
        assert process.stdout is not None
        while "Ctrl-C to stop it." not in out:
            line = process.stdout.readline()
            assert line, (out, process.communicate())
            out += line
        assert "training continues from there" in out
        assert "round  1 of 1" in out
        (page,) = set(re.findall(r"http://\S+", out))
        with urllib.request.urlopen(f"{page}/api/v1/now", timeout=DEADLINE_S) as answer:
            assert json.load(answer)["counts"]["proplets_online"] == 5
        process.send_signal(signal.SIGINT)
        out, stderr = process.communicate(timeout=DEADLINE_S)
        assert process.returncode == 0, (out, stderr)
        assert "The state is saved." in out
    finally:  # a red test would leave it running for ever
        process.terminate()


def pub_sub(port: int) -> list[str]:
    """Options of mosquitto_pub and mosquitto_sub, as `roost up` prints them."""
    return ["-h", "127.0.0.1", "-p", str(port)]


def read_until(process: Process[bytes], wanted: bytes) -> bytes:
    """What a process prints up to `wanted`."""
    assert process.stdout is not None
    said = b""
    while wanted not in said:
        chunk = os.read(process.stdout.fileno(), 65_536)
        assert chunk, said
        said += chunk
    return said


def read_lines(options: list[str], wanted: list[bytes]) -> dict[bytes, bytes]:
    """The first line that begins with each of these, as a client prints them that comes now."""
    with Process([*SUBSCRIBER, *options], stdout=subprocess.PIPE) as client:
        assert client.stdout is not None
        found: dict[bytes, bytes] = {}
        for line in client.stdout:
            found |= {each: line for each in wanted if line.startswith(each)}
            if found.keys() == set(wanted):
                break
        client.terminate()
    return found


@pytest.mark.parametrize("broker", BROKERS)
def test_round_can_be_run_with_plain_mosquitto_clients(
    broker: str, roost: Callable[..., CommandResult], state: StateDir
) -> None:
    if shutil.which("mosquitto_pub") is None or (broker == "mosquitto" and not find_mosquitto()):
        pytest.skip("mosquitto or its clients are not installed")
    port, at = free_port(), ["--state", state.root]
    assert roost("data", "digits", "--proplets", 3, *at).code == 0
    with up(state, "--proplets", 3, "--broker", broker, "--port", port) as ready:
        model = ["model", "init", "--arch", "mlp", "--layers", "64,32,10"]
        assert roost(*model, *at).code == 0
        options = pub_sub(port)
        watcher = Process([*SUBSCRIBER, *options, "-t", "fl/#"], stdout=subprocess.PIPE)
        story = read_until(watcher, b"fl/models/global_model_v0 ")
        message = {
            "round_id": "r-0001",
            "model_uri": "fl/models/global_model_v0",
            "task_wasm_image": ready["image"],
            "participants": ["proplet-1", "proplet-2", "proplet-3"],
            "hyperparams": {"epochs": 1, "lr": 0.01, "batch_size": 16},
            "k_of_n": 3,
            "timeout_s": 120,
        }
        order = ["-q", "1", "-t", "fl/rounds/start", "-m", json.dumps(message)]
        subprocess.run(["mosquitto_pub", *options, *order], check=True)
        # Nobody answered that order: it may take a while to be known.
        assert roost("round", "watch", "r-0001", "--timeout", 60, *at).code == 0
        story += read_until(watcher, b"fl/rounds/r-0001/complete {")
        watcher.terminate()
        story += watcher.communicate()[0]

        retained = [b"fl/models/global_model_v1 ", b"fl/rounds/r-0001/complete "]
        late = read_lines([*options, "-t", "fl/#"], retained)
    for line in (
        b"fl/rounds/start {",
        b"fl/rounds/r-0001/state {",
        b"fl/rounds/r-0001/updates/proplet-3 ",
        b"fl/models/global_model_v1 ",
        b"fl/rounds/r-0001/complete {",
    ):
        assert b"\n" + line in b"\n" + story
    outcome = json.loads(late[b"fl/rounds/r-0001/complete "].partition(b" ")[2])
    assert outcome["outcome"] == "completed"
    assert outcome["model_topic"] == "fl/models/global_model_v1"
    assert outcome["verdicts"] == dict.fromkeys(message["participants"], "accepted")


def test_demo_does_not_overwrite_imported_data(
    roost: Callable[..., CommandResult], state: StateDir, tmp_path: Path
) -> None:
    (tmp_path / "own.csv").write_text("a,y\n1,0\n")
    own = ["--label", "y", "--on", "proplet-2", "--state", state.root]
    assert roost("data", "import", "own.csv", *own).code == 0
    answer = roost("demo", "--state", state.root)
    assert answer.code == 2
    assert "proplet-2" in answer.err
    assert np.load(state.mount("proplet-2", "train") / "x.npy").shape == (1, 1)


def test_ctrl_c_stops_all_demo_processes_and_next_demo_resumes(state: StateDir) -> None:
    process = start("demo", "--json", "--state", state.root)
    with process:
        assert process.stdout is not None
        for line in process.stdout:
            if json.loads(line).get("round") == 3:
                break
        process.send_signal(signal.SIGINT)
        assert process.wait(DEADLINE_S) == 130
    instance = state.read_instance()
    assert instance is not None
    assert not is_port_open("127.0.0.1", instance.port)
    with pytest.raises(ProcessLookupError):
        os.kill(instance.pid, 0)
    process = start("demo", "--state", state.root)
    out, stderr = process.communicate(timeout=2 * DEADLINE_S)
    assert process.returncode == 0, (out, stderr)
    assert "Continuing the demo that was interrupted." in out
    assert "round  3 of 15" not in out
    assert "round 15 of 15" in out


def test_resumed_demo_reports_rounds_that_already_finished(
    broker: BrokerLaunchPlan, state: StateDir
) -> None:
    """Regression: the demo started over if its experiment had already completed."""
    model, out = create_model("mlp", [64, 10], 0), io.StringIO()
    name, topic = "demo-v0", "fl/models/global_model_v3"
    end = {"state": ExperimentStatus.COMPLETED, "rounds": 3, "rounds_completed": 3}
    ended = ExperimentState(experiment_id=name, model_topic=topic, **end)  # type: ignore[arg-type]
    DemoProgress(state).save(name, 1)
    with BrokerConnection.connect(broker.url) as wire:
        wire.publish(topic, encode_model(model), retain=True)
        version = ModelVersion(
            version=3, topic=topic, digest="0" * 64, sha256="0" * 64, size=1, form="safetensors",
            publish_id=f"{name}:0003",
        )  # fmt: skip
        index = ModelIndex(models={"global_model": ModelLine(latest=3, versions=(version,))})
        wire.publish(MODEL_INDEX.template, index, retain=True)
        wire.publish(EXPERIMENT_STATE.format(experiment_id=name), ended, retain=True)
        for number in (1, 2, 3):
            id_ = f"{name}:{number:04d}"
            done = RoundComplete(round_id=id_, outcome=RoundStatus.COMPLETED, model_topic=topic)
            wire.publish(ROUND_COMPLETE.format(round_id=id_), done, retain=True)
        measured = RoundComplete(round_id=f"{name}:0003.last", outcome=RoundStatus.COMPLETED)
        wire.publish(ROUND_COMPLETE.format(round_id=measured.round_id), measured, retain=True)
        said, told = CommandOutput(out=out), DemoProgress.load(state)
        course = demo_run._resume_or_plan(said, wire, 3, {}, told)
        assert demo_run._train(said, wire, load_digits(), course, told)[1] == topic
    first, *rounds = out.getvalue().splitlines()
    assert first == "Continuing the demo that was interrupted."
    assert [line[:13] for line in rounds] == ["round  2 of 3", "round  3 of 3"]
    assert DemoProgress.load(state) == DemoProgress(state)


def test_next_steps_include_a_non_default_state_folder(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    plan = BrokerLaunchPlan("embedded", "mqtt://127.0.0.1:1", "127.0.0.1", 1, (), "")
    found = {"image": "blob:a/b", "proplets": ["proplet-1"], "model": None, "round_id": "r-1"}
    for folder, option in (("my own", " --state 'my own'"), (".roost", "")):
        text = "\n".join(format_next_steps(plan, found, StateDir.at(folder)))
        assert f"round start{option}\n" in text
        assert f"data digits --proplets 1{option}\n" in text
        assert "There is no global_model yet" in text, "others there may be"
        assert "-R -v -t 'fl/rounds/+/state' -t 'fl/rounds/+/complete'\n" in text


def test_next_steps_omit_data_setup_without_local_proplets(tmp_path: Path) -> None:
    plan = BrokerLaunchPlan("embedded", "mqtt://127.0.0.1:1", "127.0.0.1", 1, (), "")
    found = {"image": "blob:a/b", "proplets": [], "model": None, "round_id": "r-1"}
    text = "\n".join(format_next_steps(plan, found, StateDir.at(tmp_path)))
    assert "data digits" not in text
    assert "model init --arch mlp" in text
    assert "each round_id" not in text


def test_printed_round_request_is_valid_and_omitted_without_proplets(tmp_path: Path) -> None:
    plan = BrokerLaunchPlan("embedded", "mqtt://127.0.0.1:1", "127.0.0.1", 1, (), "")
    found = {"image": "blob:a/" + "0" * 64, "model": "fl/models/m_v7", "round_id": "r-1"}
    for proplets in ([], ["p1", "p2"]):
        told = {**found, "proplets": proplets}
        lines = format_next_steps(plan, told, StateDir.at(tmp_path))
        printed = [shlex.split(line)[-1] for line in lines if "fl/rounds/start" in line]
        orders = [RoundStart.decode(each.encode()).participants for each in printed]
        assert orders == ([tuple(proplets)] if proplets else [])
        assert any("round start" in line for line in lines)


def test_next_steps_suggest_adopting_models_unknown_to_the_coordinator(tmp_path: Path) -> None:
    plan = BrokerLaunchPlan("embedded", "mqtt://127.0.0.1:1", "127.0.0.1", 1, (), "")
    found = {"image": "blob:a/b", "proplets": ["p"], "model": "fl/models/m_v7", "round_id": "r-1"}
    state = StateDir.at(tmp_path)
    lost = "\n".join(format_next_steps(plan, {**found, "unadopted": ["m", "other"]}, state))
    assert f"model adopt m --state {tmp_path}\n" in lost
    assert f"model adopt other --state {tmp_path}\n" in lost
    assert "did not create" not in "\n".join(
        format_next_steps(plan, {**found, "unadopted": []}, state)
    )
    assert "\n".join(format_model_adoption_hints(["m", "other"], state)) in lost  # told later, too


def test_busy_port_is_reported_with_its_pid_and_the_fallback_port(
    tmp_path: Path, capfd: pytest.CaptureFixture[str]
) -> None:
    with socket.create_server(("127.0.0.1", 0)) as taken:
        port = taken.getsockname()[1]
        state = StateDir.at(tmp_path)
        state.write_instance(LocalInstance(1, f"mqtt://127.0.0.1:{port}", "mosquitto", port, 5))
        chosen = choose_port(CommandOutput(), state)
    said = capfd.readouterr().err
    assert chosen != port
    assert f"Port {port} is in use by pid {os.getpid()}" in said
    assert f"this demo uses {chosen}, and `roost up` will too" in said


def test_accuracy_is_not_rounded_up_to_the_target() -> None:
    assert [format_percent(share) for share in (0.9499, 0.95, 1.0)] == [
        "94.9%", "95.0%", "100.0%",
    ]  # fmt: skip
