"""Reproduce each fault in the troubleshooting guide, and check the message that it quotes."""

from __future__ import annotations

import os
import re
import select
import shutil
import signal
import socket
import sqlite3
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass
from pathlib import Path

import pytest
from roost.client.mqtt.connection import BrokerConnection
from roost.protocol.task.presence import Presence, PresenceStatus
from roost.protocol.task.topics import PRESENCE, STATE
from roost.site.broker_config.mosquitto import find_mosquitto

from tests.support.broker_failures import LOOKING
from tests.support.cli import SLEEPER, Roost, kill_and_wait, start, wasm
from tests.support.fault_injection import (
    BOTH,
    FaultSite,
    limit_files,
    run_round,
    running_fault_site,
)
from tests.support.ports import free_port, wait_open
from tests.support.processes import Process
from tests.support.waiting import DEADLINE_S, wait_until

COMMAND_TIMEOUT_S = 60.0
PAGE = Path(__file__).parents[3] / "docs/guides/operations/troubleshooting.md"
ROW = re.compile(r"^\| `([^`]+)`(?: \(log\))? \| ([^|]+) \|$", re.MULTILINE)
TRAPS = '(module (memory (export "memory") 1) (func (export "_start") unreachable))'
#: About two seconds of training.
LONG = '{"epochs":1500,"lr":0.01,"batch_size":16}'
LIFTED = 1 << 40


@dataclass(frozen=True)
class Case:
    """What a scenario has to work with."""

    place: FaultSite
    roost: Roost
    tmp: Path


Scenario = Callable[[Case], str]
SCENARIOS: dict[str, Scenario] = {}


def says(words: str) -> Callable[[Scenario], Scenario]:
    """Register what makes the page's words come."""

    def register(scenario: Scenario) -> Scenario:
        SCENARIOS[words] = scenario
        return scenario

    return register


def rows() -> list[str]:
    """The first column of the page's tables."""
    return [words for words, _ in ROW.findall(PAGE.read_text())]


def has(text: str, words: str) -> bool:
    """Whether the parts between … come in this order."""
    parts = (re.escape(part.strip()) for part in words.split("…"))
    return re.search(".*".join(parts), text, re.DOTALL) is not None


@pytest.fixture(scope="module")
def place(tmp_path_factory: pytest.TempPathFactory) -> Iterator[FaultSite]:
    """A running Roost, which every scenario leaves running."""
    with running_fault_site(tmp_path_factory.mktemp("trouble")) as opened:
        yield opened


@pytest.mark.slow
@pytest.mark.system
@pytest.mark.parametrize("words", [each for each in rows() if each not in LOOKING])
def test_fault_prints_the_documented_message_and_next_round_completes(
    words: str, place: FaultSite, roost: Roost, tmp_path: Path
) -> None:
    said = SCENARIOS[words](Case(place, roost, tmp_path))
    assert has(said, words), said
    assert "completed" in run_round(place, roost)


@pytest.mark.parametrize("words", LOOKING)
def test_discovery_failure_prints_the_documented_message(words: str, tmp_path: Path) -> None:
    """Discovery responses are simulated (BROKER-031)."""
    said = LOOKING[words](tmp_path)
    assert has(said, words), said


def test_scenarios_match_the_rows_of_the_guide() -> None:
    assert sorted(rows()) == sorted([*SCENARIOS, *LOOKING])


COMMANDS = (("round", "start"), ("task", "run"), ("up",))
"""Whose options the page names."""


def test_suggested_commands_and_options_exist(roost: Roost) -> None:
    text = PAGE.read_text()
    for command in set(re.findall(r"`roost ([a-z ]+)`", text)):
        assert roost(*command.split(), "--help").code == 0, command
    offered = "".join(roost(*each, "--help").out for each in COMMANDS)
    for option in set(re.findall(r"`(--?[a-z-]+)`", text)):
        assert option in offered, option


@says("nothing answers at mqtt://")
def _(case: Case) -> str:
    return run_round(case.place, case.roost, "--broker", f"mqtt://127.0.0.1:{free_port()}")


@says("is not running, and its port … is held by")
def _(case: Case) -> str:
    state = ("--state", case.tmp / "stopped")
    with socket.create_server(("127.0.0.1", 0)) as other:
        ports = (
            "--listen",
            f"127.0.0.1:{free_port(others=2)}",
            "--loopback",
            other.getsockname()[1],
        )
        case.roost("broker", "setup", *ports, *state)
        return case.roost("device", "list", *state).err


@says("no service answered about round")
def _(case: Case) -> str:
    with case.place.paused("roost.coordinator"):
        said = run_round(case.place, case.roost, "--id", "r-nobody", "--timeout", 2)
    watched = case.roost(
        "round", "watch", "r-nobody", "--timeout", COMMAND_TIMEOUT_S, *case.place.at
    )
    assert "completed" in watched.out, watched
    return said


@says("unknown model fl/models/…; latest versions:")
def _(case: Case) -> str:
    return run_round(case.place, case.roost, "--model", "fl/models/none_v0", "--round-time", 1)


@says("unknown proplets: …; known proplets:")
def _(case: Case) -> str:
    return run_round(case.place, case.roost, "--on", "proplet-1,proplet-9")


@says("k_of_n is …, but only … are invited")
def _(case: Case) -> str:
    return run_round(case.place, case.roost, "-k", 3)


@says("failed: launch_task (202):")
def _(case: Case) -> str:
    return run_round(case.place, case.roost, "--hyperparams", '{"dataset":"no/mount"}')


@says("failed: not JSON:")
def _(case: Case) -> str:
    published(case, b'{"round_id": "r-json", k_of_n: 1}')
    return shown(case, "r-json", "failed")


@says("the last refusal: malformed")
def _(case: Case) -> str:
    published(case, b'{"rund_id": "r-typo"}')
    return wait_until(
        lambda: case.roost("round", "list", *case.place.at).err,
        "the rejection is reported",
        accept=lambda output: "refusal" in output,
    )


@says("produced by rounds unknown to this coordinator")
def _(case: Case) -> str:
    run_round(case.place, case.roost)
    pid = case.place.pid("roost.coordinator")
    os.kill(pid, signal.SIGSTOP)
    shutil.rmtree(case.place.state.root / "coordinator")
    kill_and_wait(pid)
    said = run_round(case.place, case.roost)
    adopted = case.roost("model", "adopt", *case.place.at)
    assert "rounds can start from it now" in adopted.out, adopted
    return said


@says("round_reused")
def _(case: Case) -> str:
    said = run_round(case.place, case.roost, "--id", "r-once")
    assert "completed" in said
    published(case, b'{"round_id":"r-once"}')
    return shown(case, "r-once", "round_reused")


@says("image_unavailable: … was not found on the broker")
def _(case: Case) -> str:
    # A board that has looked for 2 s; the others would look until their round is almost over.
    with board(case, "board-brief", fetch_timeout_s=2):
        image = f"blob:operator/{'0' * 64}"
        return run_round(case.place, case.roost, "--on", "board-brief", "--image", image)


@says("image_unavailable: the manager cannot resolve the digest of")
def _(case: Case) -> str:
    return run_round(case.place, case.roost, "--image", f"oci://127.0.0.1:{free_port()}/x:y")


@says("no data at /data/")
def _(case: Case) -> str:
    return run_round(case.place, case.roost, "--hyperparams", '{"dataset":"none"}')


@says("cannot run program:")
def _(case: Case) -> str:
    return run_round(case.place, case.roost, "--image", "program:nobody")


@says("trap: it trapped:")
def _(case: Case) -> str:
    return run_round(case.place, case.roost, "--image", pushed(case, TRAPS))


@says("time_limit: timed out after")
def _(case: Case) -> str:
    image = pushed(case, SLEEPER)
    return run_round(case.place, case.roost, "--image", image, "--guest-time", 1)


@says("missing: its task is running")
def _(case: Case) -> str:
    image, said = pushed(case, SLEEPER), ""
    for time_s in (6, 60):  # a busy machine takes more than six seconds until both tasks run
        said = run_round(case.place, case.roost, "--image", image, "--round-time", time_s)
        if "its task is running" in said:
            break
    return said


@says("the device has not answered the request")
def _(case: Case) -> str:
    output = ""
    with board(case, "board-frozen") as process:
        process.send_signal(signal.SIGSTOP)
        try:
            for time_s in (4, 20):  # On a busy machine, the start may not be overdue by then.
                who = ("--on", "board-frozen")
                output = run_round(case.place, case.roost, *who, "--round-time", time_s)
                if "has not answered" in output:
                    break
        finally:
            process.send_signal(signal.SIGCONT)
    return output


@says("offline: …; the round cannot reach")
def _(case: Case) -> str:
    with board(case, "board-gone"):
        pass
    wait_until(lambda: status(case, "board-gone") == "offline", "board-gone is offline")
    who = ["--on", "proplet-1,board-gone"]
    said = run_round(case.place, case.roost, *who, "--round-time", 3)
    assert "offline: board-gone" in said
    assert "completed" in run_round(case.place, case.roost, *who, "-k", 1)
    return said


def guarded_round(case: Case, name: str, image: str) -> str:
    """Run a round with a device that lets one image read its data, and write only to x/#."""
    data = case.tmp / "data"
    shutil.copytree(case.place.state.proplet("proplet-1") / "data", data)
    rules = f'[[allow]]\nmount = "train"\nimages = ["{image}"]\ntopics = ["x/#"]\n'
    (data / "mounts.toml").write_text(rules)
    with board(case, name, data):
        return run_round(case.place, case.roost, "--on", f"proplet-1,{name}")


@says("data_refused (209):")
def _(case: Case) -> str:
    return guarded_round(case, "board-guarded", "*")


@says("cannot take part: the owner's policy does not allow")
def _(case: Case) -> str:
    return guarded_round(case, "board-strict", f"sha256:{'0' * 64}")


@says("is being drained and takes no new task")
def _(case: Case) -> str:
    drain = ["device", "drain", "proplet-2", *case.place.at]
    assert case.roost(*drain).code == 0
    try:
        return waiting(case, "t-drained", "proplet-2")
    finally:
        assert case.roost(*drain, "--undo").code == 0


@says("protocol_version (210): proplet")
def _(case: Case) -> str:
    card = Presence(
        proplet_id="future", status=PresenceStatus.ONLINE, boot_id="b", protocols={"task": 9}
    )
    topic = PRESENCE.format(proplet_id="future")
    with BrokerConnection.connect(f"mqtt://127.0.0.1:{case.place.port}") as wire:
        wire.publish(topic, card, retain=True, expiry_s=None)
        try:
            return waiting(case, "t-future", "future")
        finally:
            wire.publish(topic, b"", retain=True, expiry_s=None)


@says("is not running … For the reason, run")
def _(case: Case) -> str:
    supervisor = case.place.process
    supervisor.send_signal(signal.SIGSTOP)  # else the coordinator would be back too soon
    try:
        case.place.kill("roost.coordinator")
        answer = case.roost("doctor", *case.place.at)
    finally:
        supervisor.send_signal(signal.SIGCONT)
    assert answer.code == 1
    return answer.out


@says("restarting it in")
def _(case: Case) -> str:
    since = len(case.place.read_output())
    case.place.kill("roost.coordinator")
    return case.place.await_output(lambda text: "restarting it" in text, since)


@says("broker.disconnected … connection lost")
def _(case: Case) -> str:
    if find_mosquitto() is None:
        pytest.skip("SKIPPED LOUDLY: mosquitto is not installed; the embedded broker forgets all")
    since = len(case.place.read_output())
    args = ["--id", "r-broker", "--hyperparams", LONG, *BOTH, *case.place.at]
    with start("round", "start", *args) as watching:
        case.place.await_output(lambda text: "task.accepted" in text, since)
        case.place.kill("mosquitto")
        assert watching.stdout is not None
        told = watching.stdout.read()
    assert "completed" in told, told
    return case.place.read_output()[since:]


@says("no task was launched for it; is the manager running?")
def _(case: Case) -> str:
    with case.place.paused("roost.manager"):
        return run_round(case.place, case.roost, "--round-time", 2)


@says("waiting for the model server to list the model")
def _(case: Case) -> str:
    with case.place.paused("roost.model_server"):
        args = ["--id", "r-publish", "--detach", *BOTH, *case.place.at]
        assert case.roost("round", "start", *args).code == 0
        said = shown(case, "r-publish", "waiting for the model server")
    watched = case.roost("round", "watch", "r-publish", *case.place.at)
    assert "completed" in watched.out, watched
    return said


@says("cannot write to …: free up disk space")
def _(case: Case) -> str:
    site, said = case.place.state, ""
    for name, program, folder in (
        ("coordinator", "roost.coordinator", site.service("coordinator")),
        ("manager", "roost.manager", site.service("manager")),
        ("model-server", "roost.model_server", site.service("model-server")),
        ("proplet-2", "ROOST_PROPLET_ID=proplet-2", site.proplet("proplet-2") / "state"),
    ):
        pid = case.place.pid(program)
        # As full as it can be: not another byte for its journal.
        limit_files(pid, 0)
        with start(
            "round", "start", *BOTH, "--timeout", COMMAND_TIMEOUT_S, *case.place.at
        ) as command:
            assert command.stderr is not None
            assert command.stdout is not None
            told = next((line for line in command.stderr if "free up disk space" in line), "")
            limit_files(pid, LIFTED)
            assert "completed" in command.stdout.read()
        assert told.startswith(f"{name} on {socket.gethostname()} cannot write to {folder} "), told
        said += told
    return said


@says("is used by process")
def _(case: Case) -> str:
    log = case.tmp / "second.log"
    folder = case.place.state.service("coordinator")
    with case.place.extra_service("coordinator", log, state_dir=folder) as second:
        assert second.wait(DEADLINE_S) == 2
    return log.read_text()


@says("another process connected with this client id")
def _(case: Case) -> str:
    since, log = len(case.place.read_output()), case.tmp / "second.log"
    with case.place.extra_service("coordinator", log, state_dir=case.tmp / "other"):
        return case.place.await_output(lambda text: "another process connected" in text, since, log)


@says("which is not in this state directory")
def _(case: Case) -> str:
    log = case.tmp / "other.log"
    with case.place.paused("roost.model_server"):
        # The real one comes back after the other one has ended, and tells everything again.
        with case.place.extra_service("model_server", log, state_dir=case.tmp / "other") as second:
            assert second.wait(DEADLINE_S) == 1
        return log.read_text()


@says("state.sqlite cannot be read")
def _(case: Case) -> str:
    folder, log = case.tmp / "damaged", case.tmp / "damaged.log"
    folder.mkdir()
    (folder / "state.sqlite").write_bytes(b"this is no database" * 100)
    with case.place.extra_service("coordinator", log, state_dir=folder) as second:
        assert second.wait(DEADLINE_S) == 2
    return log.read_text()


@says("was written by a newer Roost")
def _(case: Case) -> str:
    folder, log = case.tmp / "newer", case.tmp / "newer.log"
    folder.mkdir()
    with closing(sqlite3.connect(folder / "state.sqlite")) as database:
        database.execute("PRAGMA user_version=99")
    with case.place.extra_service("coordinator", log, state_dir=folder) as second:
        assert second.wait(DEADLINE_S) == 2
    return log.read_text()


@says("service … did not respond")
def _(case: Case) -> str:
    return case.roost("site", "log-level", "nobody", "debug", "--timeout", 1, *case.place.at).err


@says("denied access by tcpd")
def _(case: Case) -> str:
    program = find_mosquitto()
    if program is None:
        pytest.skip("SKIPPED LOUDLY: mosquitto is not installed; these are its words")
    port, log = free_port(), case.tmp / "broker.log"
    config = case.tmp / "mosquitto.conf"
    config.write_text(f"listener {port} 127.0.0.1\nallow_anonymous true\nlog_dest stdout\n")
    few = 'ulimit -n 32; exec "$0" -c "$1"'
    with log.open("wb") as out:
        broker = Process(["sh", "-c", few, program, str(config)], stdout=out, stderr=out)
    try:
        assert wait_open("127.0.0.1", port, DEADLINE_S)
        with ExitStack() as many:
            clients = [
                many.enter_context(socket.create_connection(("127.0.0.1", port), DEADLINE_S))
                for _ in range(40)
            ]
            turned_away, _, _ = select.select(clients, [], [], DEADLINE_S)
            assert turned_away
    finally:
        broker.terminate()
        broker.wait(DEADLINE_S)
    return log.read_text()


@says("waits for task")
def _(case: Case) -> str:
    image = pushed(case, SLEEPER)
    run = ["task", "run", image, "--on", "nobody-yet", "--detach", *case.place.at]
    assert case.roost(*run, "--id", "t-first").code == 0
    assert case.roost(*run, "--id", "t-second", "--after", "t-first").code == 0
    said = case.roost("task", "show", "t-second", *case.place.at).out
    for name in ("t-second", "t-first"):
        assert case.roost("task", "stop", name, *case.place.at).code == 0
    return said


@says("its image or inputs are still on their way to the device")
def _(case: Case) -> str:
    topic = STATE.format(task_id="t-slow")
    with (
        socket.create_server(("127.0.0.1", 0)) as silent,
        BrokerConnection.connect(f"mqtt://127.0.0.1:{case.place.port}") as wire,
    ):
        image = f"oci://127.0.0.1:{silent.getsockname()[1]}/app@sha256:{'0' * 64}"
        wire.subscribe(topic)
        run = ["task", "run", image, "--on", "proplet-1", "--id", "t-slow", "--detach"]
        assert case.roost(*run, *case.place.at).code == 0
        wire.await_message(
            lambda each: b"on their way" in each.payload, DEADLINE_S, "it is not slow"
        )
        said = case.roost("task", "show", "t-slow", *case.place.at).out
        assert case.roost("task", "stop", "t-slow", *case.place.at).code == 0
    return said


def waiting(case: Case, task_id: str, proplet: str) -> str:
    """What `roost task show` prints of a task that waits for a proplet; it is cancelled then."""
    order = ["task", "run", pushed(case, SLEEPER), "--id", task_id, "--on", proplet]
    assert case.roost(*order, "--deadline", 3600, "--detach", *case.place.at).code == 0
    said = case.roost("task", "show", task_id, *case.place.at).out
    assert case.roost("task", "stop", task_id, *case.place.at).code == 0
    return said


def published(case: Case, order: bytes) -> None:
    """Start a round by hand."""
    with BrokerConnection.connect(f"mqtt://127.0.0.1:{case.place.port}") as wire:
        wire.publish("fl/rounds/start", order)


def pushed(case: Case, text: str) -> str:
    """The reference of a guest that is offered."""
    push = ["image", "push", wasm(case.tmp, text), *case.place.at]
    return case.roost(*push).out.strip()


def shown(case: Case, round_id: str, words: str) -> str:
    """What `roost round show` prints as soon as it has these words."""
    return wait_until(
        lambda: case.roost("round", "show", round_id, *case.place.at).out,
        f"{words!r} is shown",
        accept=lambda output: words in output,
    )


def status(case: Case, proplet: str) -> str | None:
    """Return a proplet's row of `roost device list`."""
    listed = case.roost("device", "list", "--json", *case.place.at).json
    return next((row["status"] for row in listed if row["proplet"] == proplet), None)


@contextmanager
def board(
    case: Case, name: str, data: Path | None = None, **more: object
) -> Iterator[Process[bytes]]:
    """Run a proplet by hand, by default with proplet-1's digits, and wait until it is online."""
    data = data or case.place.state.proplet("proplet-1") / "data"
    settings = {"proplet_id": name, "state_dir": case.tmp / name, "data_dir": data, **more}
    with case.place.extra_service("proplet", case.tmp / f"{name}.log", **settings) as process:
        wait_until(lambda: status(case, name) == "online", f"{name} is online")
        yield process
