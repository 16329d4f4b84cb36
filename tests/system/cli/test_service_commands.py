"""`roost service` and `roost device show` against a running site."""

import pytest
from roost.client.mqtt.connection import BrokerConnection

from tests.support.cli import Roost, RunningRoost
from tests.support.tutorial import Page
from tests.support.waiting import DEADLINE_S, wait_until

pytestmark = [pytest.mark.system, pytest.mark.thorough]
GUIDE = Page("../guides/tasks/services.md")


@pytest.mark.parametrize("devices", ["proplet-1", "proplet-1 --on proplet-2"])
def test_a_service_is_started_listed_shown_and_stopped(
    running: RunningRoost, roost: Roost, devices: str
) -> None:
    name, at = f"display-{len(devices.split())}", running.at
    assert roost("program", "allow", "display", *at, "--", "sleep", "600").code == 0
    start = next(line for line in GUIDE.text.splitlines() if "service start" in line)
    start = start.replace("attic-1 --on attic-2", devices).replace("--id display", f"--id {name}")

    def listed(*options: str) -> list[str]:
        return [row["service"] for row in roost("service", "list", "--json", *options, *at).json]

    instance = running.state.read_instance()
    assert instance is not None
    with BrokerConnection.connect(instance.broker) as connection:
        connection.subscribe(f"tasks/{name}{':proplet-1' if ' ' in devices else ''}/state")
        started = roost(*start.split()[1:], *at, merge=True)
        assert started.code == 0
        connection.await_message(
            lambda state: b'"service"' in state.payload, DEADLINE_S, "not started"
        )
    once = ("task", "run", "program:display", "--id", f"once-{name}", "--detach", *at)
    assert roost(*once).code == 0
    assert listed() == [name]
    assert name in roost("service", "list", *at).out

    def transcript() -> str:
        output = started.out + roost("service", "list", *at).out
        return output.replace(name, "display").replace(f" --state {at[1]}", "")

    if " " in devices:  # The second device may still be starting the service.
        wait_until(
            transcript,
            "the service is listed as in the guide",
            accept=lambda output: GUIDE.shows("start", output),
        )
    assert roost("service", "show", name, "--json", *at).json[0]["task_id"] == name
    assert roost("service", "logs", name, *at).code == 0
    assert roost("service", "stop", name, *at).code == 0
    assert listed() == []
    assert name in listed("--all")
    assert "cancelled" in roost("service", "logs", "-f", name, *at).out
    assert roost("task", "stop", f"once-{name}", *at).code == 0


def test_device_show_prints_one_device(running: RunningRoost, roost: Roost) -> None:
    (row,) = roost("device", "show", "proplet-2", "--json", *running.at).json
    assert (row["proplet"], row["kind"], row["status"]) == ("proplet-2", "proplet", "online")
    lines = [
        line.split() for line in roost("device", "show", "proplet-2", *running.at).out.split("\n")
    ]
    assert ["device:", "proplet-2"] in lines
    assert ["status:", "online"] in lines
    for verb in ("show", "remove"):
        unknown = roost("device", verb, "attic", *running.at)
        assert (unknown.code > 0, "roost device list" in unknown.err) == (True, True), unknown


def test_a_service_that_never_started_is_listed_and_restarted(
    running: RunningRoost, roost: Roost
) -> None:
    for command in ("start program:display --id early --on absent", "stop early"):
        assert roost("service", *command.split(), *running.at).code == 0
    assert "early" in roost("service", "list", "--all", *running.at).out
    for verb in ("restart", "stop"):
        assert roost("service", verb, "early", *running.at).code == 0
