"""A board is taken down while everything runs: `roost device drain`."""

from __future__ import annotations

import time
from types import SimpleNamespace
from typing import Any

import pytest
from roost.chassis.received_message import ReceivedMessage
from roost.chassis.settings import BrokerSettings
from roost.client.errors import WaitTimeoutError
from roost.client.mqtt.connection import BrokerConnection
from roost.protocol.task import topics
from roost.protocol.task.presence import Presence, PresenceStatus, RunningTask
from roost.site.fleet import draining

from tests.support.cli import SLEEPER, Roost, RunningRoost, kill_and_wait, start, wasm
from tests.support.processes import Process
from tests.support.waiting import DEADLINE_S, wait_until

pytestmark = pytest.mark.system

COMMAND_TIMEOUT_S = 60.0


def row(roost: Roost, running: RunningRoost, name: str) -> dict[str, Any]:
    """Return one proplet's row of `roost device list`."""
    rows = roost("device", "list", "--json", *running.at).json
    return next(each for each in rows if each["proplet"] == name)


def ended(process: Process[str]) -> str:
    """What a command printed, once it has ended well."""
    out, err = process.communicate(timeout=DEADLINE_S)
    assert process.returncode == 0, out + err
    return out + err


@pytest.mark.slow
def test_drained_proplet_finishes_tasks_and_accepts_none_until_undone(
    roost: Roost, running: RunningRoost, tmp_path: Any
) -> None:
    """The drain survives process restarts (TASK-090, TASK-094)."""
    image = f"{roost('image', 'push', wasm(tmp_path, SLEEPER), *running.at).out.strip()}"
    on_it = ["--on", "proplet-2", "--detach", *running.at]
    assert roost("task", "run", image, "--id", "drain-old", *on_it).code == 0
    await_running(running, "proplet-2", ["drain-old"])
    with start("device", "drain", "proplet-2", *running.at) as waiting:
        assert waiting.stderr is not None
        assert "1 task still running" in waiting.stderr.readline()
        for killed in ("proplet-2", "manager"):
            kill_and_wait(running.ready["pids"][killed])
        patient = ("--timeout", COMMAND_TIMEOUT_S)  # the manager is only starting
        assert roost("task", "run", image, "--id", "drain-new", *patient, *on_it).code == 0
        (state,) = roost("task", "show", "drain-new", "--json", *running.at).json
        assert (state["state"], state["attempt"]) == ("queued", 0)
        await_running(running, "proplet-2", ["drain-old"], draining=True)
        # The proplet is shown as offline until its manager, which was killed too, sees it again.
        wait_until(lambda: row(roost, running, "proplet-2")["drain"] == "draining")
        started = roost("task", "run", image, "--id", "drain-any", "--detach", *running.at)
        assert started.code == 0
        assert roost("task", "stop", "drain-old", *running.at).code == 0
        assert "drained" in ended(waiting)
    assert row(roost, running, "proplet-2")["drain"] == "drained"
    await_running(running, "proplet-1", ["drain-any"])
    undone = roost("device", "drain", "proplet-2", "--undo", "--json", *running.at)
    assert undone.json == [{"proplet": "proplet-2", "draining": False, "running": 0}]
    await_running(running, "proplet-2", ["drain-new"])
    for task in ("drain-any", "drain-new"):
        assert roost("task", "stop", task, *running.at).code == 0


def test_drain_status_lists_remaining_tasks_and_counts_services_separately() -> None:
    """TASK-092."""

    def told(*running: RunningTask) -> str:
        card = Presence(
            proplet_id="attic", status=PresenceStatus.ONLINE, boot_id="b", draining=True,
            running=running,
        )  # fmt: skip
        return draining.format_drain_status(card)

    backup = RunningTask(task_id="backup", attempt=1)
    display = RunningTask(task_id="display", attempt=1, service=True)
    assert told(backup, display) == (
        "attic accepts no new tasks; 1 task still running: backup; "
        "`roost task stop backup` stops it now"
    )
    assert "can be switched off; 1 service will restart" in told(display)
    assert "nothing runs on it" in told()


def test_drain_timeout_for_an_offline_device_notes_that_the_request_is_queued() -> None:
    off = Presence(proplet_id="attic", status=PresenceStatus.OFFLINE, boot_id="b")
    came = [ReceivedMessage(topics.PRESENCE.format(proplet_id="attic"), off.encode())]
    wire: Any = SimpleNamespace(
        subscribe=lambda _topic: None,
        publish=lambda _topic, _order: None,
        next=lambda _timeout_s: came.pop() if came else None,
    )
    with pytest.raises(WaitTimeoutError, match="when it reconnects"):
        draining.request_drain(wire, "attic", 0.05, drain=True)


def test_draining_an_unknown_proplet_fails_quickly(roost: Roost, running: RunningRoost) -> None:
    """Regression: reporting a misspelled name took 30 seconds (TASK-090)."""
    begun = time.monotonic()
    answer = roost("device", "drain", "nobody", *running.at)
    assert answer.code == 4
    assert "nobody has never connected" in answer.err
    assert time.monotonic() - begun < 20


def await_running(
    running: RunningRoost, name: str, tasks: list[str], *, draining: bool | None = None
) -> None:
    """Wait until a proplet's presence lists exactly these tasks."""
    instance = running.state.read_instance()
    assert instance is not None
    with BrokerConnection.connect_as(BrokerSettings(broker=instance.broker)) as wire:
        wire.subscribe(topics.PRESENCE.format(proplet_id=name))

        def wanted(received: Any) -> bool:
            found = Presence.decode(received.payload)
            listed = [each.task_id for each in found.running]
            alive = found.status.value == "online"
            return alive and listed == tasks and (draining is None or found.draining is draining)

        wire.await_message(wanted, DEADLINE_S, f"{name} does not run {tasks}")
