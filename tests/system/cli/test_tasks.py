"""Images and tasks on a running Roost, and what a killed broker does to them."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from roost.client.mqtt.connection import BrokerConnection
from roost.protocol.round.topics import MODEL_INDEX
from roost.protocol.task.topics import PRESENCE, PRINTED, STATE
from roost.simulation.digits_data import partition_digits
from roost.site.broker_config.mosquitto import find_mosquitto
from roost.site.state_dir import StateDir
from roost.wire.blob import BLOB_MANIFEST

from tests.support.cli import (
    BROKERS,
    GREETER,
    PROPLETS,
    SLEEPER,
    Roost,
    RunningRoost,
    kill_and_wait,
    up,
    wasm,
)
from tests.support.ports import free_port, wait_open
from tests.support.waiting import DEADLINE_S

pytestmark = pytest.mark.system


def test_pushed_image_runs_and_publishes_its_output(
    running: RunningRoost, roost: Roost, tmp_path: Path
) -> None:
    image = roost("image", "push", wasm(tmp_path, GREETER.replace("CODE", "0")), *running.at)
    assert image.code == 0
    reference = image.out.strip()
    instance = running.state.read_instance()
    assert instance is not None
    with BrokerConnection.connect(instance.broker) as wire:
        wire.subscribe("greetings/#")
        on = ["--on", "proplet-2", "--out", "text=greetings/one", "--id", "t-hi"]
        done = roost("task", "run", reference, *on, *running.at)
        assert done.code == 0, done
        received = wire.next(DEADLINE_S)
    assert received is not None
    assert (received.topic, received.payload) == ("greetings/one", b"hi\n")
    shown = roost("task", "show", "t-hi", "--json", *running.at).json[0]
    assert (shown["state"], shown["proplet"]) == ("succeeded", "proplet-2")
    rows = roost("task", "list", "--json", *running.at).json
    assert ("t-hi", reference) in [(row["task"], row["image"]) for row in rows]
    told = roost("task", "show", "t-hi", *running.at).out
    assert f"image blob:operator/{reference[14:22]}…\n" in told
    again = roost("task", "run", reference, "--id", "t-hi", *running.at)
    assert again.code == 1
    assert "was launched before (succeeded)" in again.err
    kept = [file.read_bytes() for file in running.state.images.glob("app-*.wasm")]
    assert kept.count((tmp_path / "app.wasm").read_bytes()) == 1


def test_failed_task_exits_with_1_and_reports_the_guest_exit_code(
    running: RunningRoost, roost: Roost, tmp_path: Path
) -> None:
    image = roost("image", "push", wasm(tmp_path, GREETER.replace("CODE", "3")), *running.at)
    answer = roost("task", "run", image.out.strip(), "--on", "proplet-1", *running.at)
    assert answer.code == 1
    assert "exit_code" in answer.out
    assert "3" in answer.out


def test_endless_task_can_be_cancelled(running: RunningRoost, roost: Roost, tmp_path: Path) -> None:
    image = roost("image", "push", wasm(tmp_path, SLEEPER), *running.at).out.strip()
    on = ["--on", "proplet-1", "--id", "t-loop", "--detach"]
    assert roost("task", "run", image, *on, *running.at).code == 0
    cancelled = roost("task", "stop", "t-loop", "--json", *running.at)
    assert cancelled.code == 0, cancelled
    assert cancelled.json[0]["state"] == "cancelled"
    assert roost("task", "stop", "t-nobody", *running.at).code == 1


def test_streaming_task_processes_messages_as_they_arrive(
    running: RunningRoost, roost: Roost
) -> None:
    """STREAM-001, STREAM-002."""
    instance = running.state.read_instance()
    assert instance is not None
    command = ["grep", "--line-buffered", "^[3-9][0-9]"]
    assert roost("program", "allow", "hot", *running.at, "--", *command).code == 0
    task = ["program:hot", "--read", "sensors/+/temperature", "--publish", "alarms/heat"]
    half = roost("task", "run", *task[:3], *running.at)
    assert (half.code, "both --read and --publish" in half.err) == (2, True)
    with BrokerConnection.connect(instance.broker) as wire:
        wire.subscribe("alarms/heat", STATE.format(task_id="t-heat"))
        done = roost("task", "run", *task, "--id", "t-heat", "--detach", *running.at)
        assert done.code == 0, done
        wire.await_message(
            lambda found: b'"running"' in found.payload, DEADLINE_S, "it does not run"
        )
        for reading in ("12", "31.5"):
            wire.publish("sensors/attic/temperature", reading.encode())
        alarm = wire.await_message(
            lambda found: found.topic == "alarms/heat", DEADLINE_S, "no alarm"
        )
        assert alarm.payload == b"31.5"
    assert roost("task", "stop", "t-heat", *running.at).code == 0


@pytest.mark.parametrize("devices", [(), ("proplet-1", "proplet-2")])
def test_follow_streams_output_with_a_prefix_for_multiple_devices(
    running: RunningRoost, roost: Roost, devices: tuple[str, ...]
) -> None:
    """TASK-180."""
    name = f"t-talks-{len(devices)}"
    where = [word for each in devices for word in ("--on", each)]
    talks = ["sh", "-c", "echo hello; read -r line"]
    assert roost("program", "allow", "talks", *running.at, "--", *talks).code == 0
    ends = ["--read", "talks/end", "--publish", "talks/said", "--id", name, "--detach"]
    launched = roost("task", "run", "program:talks", *ends, *where, *running.at)
    assert launched.code == 0, launched
    instance = running.state.read_instance()
    assert instance is not None
    with BrokerConnection.connect(instance.broker) as wire, ThreadPoolExecutor(1) as other:
        wire.subscribe(PRINTED.filter)

        def end_once_followed() -> None:
            for _ in devices or (None,):
                wire.await_message(lambda _: True, DEADLINE_S, "nobody follows")
            wire.publish("talks/end", b"now")

        ended = other.submit(end_once_followed)
        followed = roost("task", "logs", "--follow", name, *running.at)
        ended.result()
    assert followed.code == 0, followed
    *lines, _ = followed.out.partition(f"task {name} succeeded")[0].split("\n")
    assert sorted(lines) == ([f"{each}: hello" for each in devices] or ["hello"])


@pytest.mark.parametrize("broker", BROKERS)
def test_killed_broker_restarts_and_retained_state_is_republished(
    broker: str, roost: Roost, state: StateDir, tmp_path: Path
) -> None:
    if broker == "mosquitto" and find_mosquitto() is None:
        pytest.skip("mosquitto is not installed: only the embedded broker is killed")
    at = ["--state", state.root]
    partition_digits(state, list(PROPLETS), 0)
    with up(state, "--proplets", 2, "--port", free_port(), "--broker", broker) as ready:
        init = ["model", "init", "--arch", "mlp", "--layers", "64,16,10"]
        assert roost(*init, *at).code == 0
        image = roost("image", "push", wasm(tmp_path, GREETER.replace("CODE", "0")), *at)
        kill_and_wait(ready["pids"]["broker"])
        instance = state.read_instance()
        assert instance is not None
        assert wait_open("127.0.0.1", instance.port, DEADLINE_S)
        with BrokerConnection.connect(instance.broker) as wire:
            # The manifest comes last; proplets fetch it by this topic.
            sha256 = image.out.strip().rpartition("/")[2]
            manifest = BLOB_MANIFEST.format(owner="operator", sha256=sha256)
            wire.subscribe(manifest, MODEL_INDEX.template, PRESENCE.filter)
            # A round that names nobody is for those who are online.
            boards = {PRESENCE.format(proplet_id=name) for name in PROPLETS}
            missing = {manifest, MODEL_INDEX.template, *boards}
            while missing:
                awaited = wire.await_message(
                    lambda _: True, DEADLINE_S, f"not published again: {missing}"
                )
                is_there = awaited.topic not in boards or b'"online"' in awaited.payload
                missing -= {awaited.topic} if is_there else set()
        done = roost("round", "start", "--hyperparams", '{"lr":0.05}', "--timeout", 60, *at)
        assert done.code == 0, done
        task = ["task", "run", image.out.strip(), "--on", "proplet-1", "--timeout", 60]
        assert roost(*task, *at).code == 0


def test_schedule_can_be_added_changed_paused_and_removed(
    running: RunningRoost, roost: Roost
) -> None:
    new_year = ("nightly", "0 0 1 1 *", "program:backup", "--zone", "Asia/Tokyo", *running.at)
    assert "runs next at" in roost("schedule", "add", *new_year, "--on", "proplet-1").out
    refused = roost("schedule", "add", "nightly", "0 0 30 2 *", "program:backup", *running.at)
    assert (refused.code, "choose another day" in refused.err) == (1, True)
    assert "is paused, on proplet-1" in roost("schedule", "pause", "nightly", *running.at).out
    row = roost("schedule", "list", "--json", *running.at).json[0]
    assert (row["schedule"], row["zone"], row["next"]) == ("nightly", "Asia/Tokyo", "paused")
    assert (row["on"], row["image"]) == ("proplet-1", "program:backup")
    told = roost("schedule", "show", "nightly", *running.at).out
    assert "image program:backup, cron '0 0 1 1 *'" in told
    assert roost("schedule", "pause", "nightly", "--off", *running.at).code == 0
    shown = roost("schedule", "show", "nightly", "--json", *running.at).json[0]
    assert (shown["proplet"], shown["next_run"][4:]) == ("proplet-1", "-01-01T00:00:00+09:00")
    assert roost("schedule", "remove", "nightly", *running.at).code == 0
    assert "unknown schedule nightly" in roost("schedule", "show", "nightly", *running.at).err


@pytest.mark.parametrize("where", [("--on", "proplet-2"), ("--all",)])
def test_schedule_run_triggers_the_task_immediately(
    running: RunningRoost, roost: Roost, where: tuple[str, ...]
) -> None:
    """TASK-127."""
    assert roost("program", "allow", "hello", *running.at, "--", "echo", "good night").code == 0
    add = ("schedule", "add", "hello", "0 0 1 1 *", "program:hello", *where, *running.at)
    assert roost(*add).code == 0
    tried = roost("schedule", "run", "hello", *running.at)
    assert (tried.code, "good night" in tried.out) == (0, True), tried
    assert roost("schedule", "remove", "hello", *running.at).code == 0


def test_dependent_task_reads_earlier_output_and_respects_run_if(
    running: RunningRoost, roost: Roost, tmp_path: Path
) -> None:
    greeter = roost("image", "push", wasm(tmp_path, GREETER.replace("CODE", "0")), *running.at)
    launch = ("task", "run", greeter.out.strip(), "--on", "proplet-1", *running.at)
    assert roost(*launch, "--id", "first", "--out", "text=kept/first", "--keep", "60").code == 0
    after = ("--after", "first", "--in", "text=topic:kept/first")
    assert roost(*launch, "--id", "second", *after).code == 0
    alarm = roost(*launch, "--id", "alarm", "--after", "second", "--run-if", "failed")
    assert (alarm.code, "runs only after a failure" in alarm.out) == (1, True)
    unknown = roost(*launch, "--after", "nothing")
    assert "depends on unknown task 'nothing'" in unknown.err


def test_crashing_service_restarts_until_cancelled(
    running: RunningRoost, roost: Roost, tmp_path: Path
) -> None:
    """The ID can be reused after the cancellation (TASK-170, TASK-174)."""
    crasher = roost("image", "push", wasm(tmp_path, GREETER.replace("CODE", "3")), *running.at)
    instance = running.state.read_instance()
    assert instance is not None
    with BrokerConnection.connect(instance.broker) as wire:
        wire.subscribe("tasks/svc/state")
        stays_up = ("--on", "proplet-1", "--restart", "always", "--id", "svc", *running.at)
        started = roost("task", "run", crasher.out.strip(), *stays_up)
        assert (started.code, "roost task show svc" in started.err) == (0, True), started
        wire.await_message(lambda r: b"restarted 2 s after" in r.payload, DEADLINE_S, "no restart")
        there = roost("task", "run", crasher.out.strip(), *stays_up)
        assert "(running); replace it with --update, or choose" in there.err
        assert roost("task", "stop", "svc", *running.at).code == 0
        again = roost("task", "run", crasher.out.strip(), *stays_up)
        assert (again.code, "cancelled" in again.out) == (0, False), again
        wire.await_message(
            lambda r: b"restarted 1 s after" in r.payload, DEADLINE_S, "no second life"
        )
    assert roost("task", "stop", "svc", *running.at).code == 0


@pytest.mark.parametrize("devices", [("proplet-1",), ("proplet-1", "proplet-2")])
def test_restart_works_for_services_and_rejects_one_off_tasks(
    running: RunningRoost, roost: Roost, devices: tuple[str, ...]
) -> None:
    assert roost("program", "allow", "clock", *running.at, "--", "sleep", "600").code == 0
    name = f"clock-{len(devices)}"
    where = [word for each in devices for word in ("--on", each)]
    run = ("task", "run", "program:clock", *where, *running.at)
    assert roost(*run, "--id", name, "--restart", "always").code == 0
    instance = running.state.read_instance()
    assert instance is not None
    with BrokerConnection.connect(instance.broker) as wire:
        runs = f"tasks/{name}" + (f":{devices[0]}" if len(devices) > 1 else "") + "/state"
        wire.subscribe(runs)
        for attempt in (2, 3):
            wire.await_message(lambda r: b'"service"' in r.payload, DEADLINE_S, "it does not run")
            if attempt == 3:  # an ended one comes back as well
                assert roost("task", "stop", name, *running.at).code == 0
            restarted = roost("service", "restart", name, *running.at)
            assert (restarted.code, "cancelled" in restarted.out) == (0, False), restarted
            again = f'"attempt":{attempt}'.encode()
            wire.await_message(lambda r, said=again: said in r.payload, DEADLINE_S, "no restart")
    assert roost("task", "stop", name, *running.at).code == 0
    assert roost(*run, "--id", f"once-{name}", "--detach").code == 0
    refused = roost("service", "restart", f"once-{name}", *running.at)
    assert (refused.code, "is not a service" in refused.err) == (1, True), refused
    assert roost("task", "stop", f"once-{name}", *running.at).code == 0


def test_service_update_rolls_out_or_rolls_back_on_failure(
    running: RunningRoost, roost: Roost
) -> None:
    """TASK-200, TASK-202."""
    script = 'case "$(cat "$ROOST_TASK")" in *bad*) exit 3;; esac; exec sleep 600'
    allow = ["program", "allow", "display", *running.at, "--", "/bin/sh", "-c", script]
    assert roost(*allow).code == 0
    places = ("--id", "display", "--on", "proplet-1", "--on", "proplet-2", *running.at)
    run = ("task", "run", "program:display", *places)
    assert roost(*run, "--restart", "always").code == 0
    good = roost(*run, "--env", "V=good", "--update", "--monitor", "0")
    assert (good.code, "2 of 2 devices have the new version" in good.out) == (0, True), good
    bad = roost(*run, "--env", "V=bad", "--update", "--monitor", "60")
    assert (bad.code, "proplet-1: exit_code: it ended with exit code 3" in bad.out) == (1, True), (
        bad
    )
    assert roost("task", "stop", "display", *running.at).code == 0
