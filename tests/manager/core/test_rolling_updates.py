"""A new version of a service: device by device, and back when it fails."""

from typing import Any

import pytest
from roost.manager.core.bindings.model import InvalidBindingsError
from roost.manager.core.events import ImageNotOffered, ImageResolved, ImageUnresolved
from roost.protocol.task.cron import format_time
from roost.protocol.task.report import FailureReason

from tests.manager.world import IMAGE, World, bindings_of, make_world, starts

DEVICES = ("a", "b", "c")
RUNTIMES = ("wasm", "services", "health")
UPDATE_POLICY = {"monitor_s": 30, "timeout_s": 100}


def say(world: World, *names: str) -> None:
    """Let devices say that they are there."""
    for name in names:
        world.telemetry(name)


def wait(world: World, seconds: float, *names: str) -> None:
    """Advance the clock while these devices send heartbeats."""
    for _ in range(int(seconds // 10)):
        say(world, *names)
        world.wait(10)


def run(world: World, name: str, attempt: int, **service: Any) -> None:
    """Let a device run its part."""
    status = {"restarts": 0, **service}
    message = {"message": "started again"} if status["restarts"] else {}
    world.report(name, f"s:{name}", attempt, "running", service=status, **message)


def launch(world: World, version: str, **more: Any) -> None:
    """Launch a version of the service on all devices."""
    policy = {**UPDATE_POLICY, **more.pop("update", {})}
    order = {"proplets": list(DEVICES), "restart": "always", "env": {"VERSION": version}}
    world.launch("s", **{**order, "update": policy, **more})


def versions(world: World) -> dict[str, str]:
    """Return which version each device has, or is to have."""
    found = {name: world.get("task", f"s:{name}") for name in DEVICES}
    return {name: task.request.env["VERSION"] for name, task in found.items() if task is not None}


@pytest.fixture
def world() -> World:
    """Return a manager whose service runs in version 1 on three devices."""
    made = make_world()
    for name in DEVICES:
        made.presence(name, runtimes=RUNTIMES)
    made.wait(3)
    launch(made, "1")
    for name in DEVICES:
        run(made, name, 1)
    starts(made)
    return made


def test_devices_are_updated_sequentially_after_each_monitoring_period(world: World) -> None:
    """The next device is updated only after the previous one ran stably (TASK-200, TASK-201)."""
    launch(world, "2")
    began = format_time(world.at, "UTC")
    for number, name in enumerate(DEVICES, 1):
        assert set(starts(world)) == {(name, 2)}
        assert world.state("s")["update"] == {
            "state": "updating", "devices": 3, "updated": number - 1, "since": began
        }  # fmt: skip
        run(world, name, 2)
        wait(world, 20, *DEVICES)
        assert starts(world) == []
        wait(world, 20, *DEVICES)
    assert world.state("s")["update"]["state"] == "completed"
    assert set(versions(world).values()) == {"2"}
    assert world.all("update") == {}
    assert not [key for key in world.timers if key.startswith("update")]


def test_batch_follows_the_canary_and_an_offline_device_does_not_block(world: World) -> None:
    """`then_at_once` updates the other devices together after the first succeeds (TASK-206)."""
    launch(world, "2", update={"then_at_once": 5})
    assert starts(world) == [("a", 2)]
    run(world, "a", 2)
    wait(world, 40, *DEVICES)
    assert set(starts(world)) == {("b", 2), ("c", 2)}
    run(world, "b", 2)
    wait(world, 200, "a", "b")  # nothing of c, which is longer than `timeout_s`
    update = world.state("s")["update"]
    assert (update["state"], update["updated"]) == ("completed", 2)
    assert set(versions(world).values()) == {"2"}
    say(world, "c")
    run(world, "c", 2)
    wait(world, 60, *DEVICES)
    assert world.state("s")["update"]["updated"] == 3


def test_failure_rolls_back_all_updated_devices(world: World) -> None:
    """One restart rolls back the whole batch, and later devices are not updated (TASK-202)."""
    launch(world, "2", update={"at_once": 2})
    assert starts(world) == [("a", 2), ("b", 2)]
    run(world, "a", 2)
    run(world, "b", 2, restarts=1)
    assert starts(world) == [("a", 3), ("b", 3)]
    assert set(versions(world).values()) == {"1"}
    assert world.state("s")["update"] == {
        "state": "rolled_back", "devices": 3, "updated": 0, "message": "b: started again",
        "since": format_time(world.at, "UTC"),
    }  # fmt: skip
    wait(world, 200, *DEVICES)
    assert ("c", 2) not in starts(world)


def test_offline_device_is_skipped_and_updated_on_return(world: World) -> None:
    """An update completes without an offline device and reaches it a day later (TASK-203)."""
    world.presence("a", "offline", runtimes=RUNTIMES)
    wait(world, 40, "b", "c")
    launch(world, "2")
    assert starts(world) == [("b", 2)]
    run(world, "b", 2)
    wait(world, 40, "b", "c")
    assert versions(world) == {"a": "1", "b": "2", "c": "2"}
    run(world, "c", 2)
    wait(world, 40, "b", "c")
    told = {"state": "completed", "devices": 3, "updated": 2}
    told["since"] = world.state("s")["update"]["since"]
    assert world.state("s")["update"] == {**told, "message": "a will be updated when it is back"}
    starts(world)
    world.wait(86_400)
    world.restart()
    world.connect()
    world.presence("a", runtimes=RUNTIMES, running=[{"task_id": "s:a", "attempt": 1}])
    wait(world, 40, *DEVICES)
    assert set(starts(world)) == {("a", 2)}
    assert world.state("s")["update"] == told
    run(world, "a", 2)
    wait(world, 40, *DEVICES)
    assert world.state("s")["update"] == {**told, "updated": 3}
    assert world.all("update") == {}


def test_late_device_that_fails_is_rolled_back_alone(world: World) -> None:
    """Regression: it was not monitored, so a crashing version restarted forever."""
    world.presence("a", "offline", runtimes=RUNTIMES)
    wait(world, 40, "b", "c")
    launch(world, "2", update={"at_once": 2})
    run(world, "b", 2)
    run(world, "c", 2)
    wait(world, 40, "b", "c")
    world.presence("a", runtimes=RUNTIMES, running=[{"task_id": "s:a", "attempt": 1}])
    wait(world, 20, *DEVICES)
    assert versions(world) == {"a": "2", "b": "2", "c": "2"}
    run(world, "a", 2, restarts=1)
    assert versions(world) == {"a": "1", "b": "2", "c": "2"}
    told = world.state("s")["update"]
    assert (told["state"], told["updated"]) == ("completed", 2)
    assert told["message"] == "a: started again: rolled back to the previous version"
    assert world.all("update") == {}
    launch(world, "3")
    run(world, "a", 4, restarts=1)
    assert versions(world) == {"a": "2", "b": "2", "c": "2"}


def test_update_resumes_after_a_manager_restart(world: World) -> None:
    """Downtime does not count as monitoring, and the update then continues (TASK-204)."""
    launch(world, "2")
    run(world, "a", 2)
    wait(world, 20, *DEVICES)
    world.disconnect()
    world.restart()
    world.wait(1000)
    world.connect()
    starts(world)
    wait(world, 20, *DEVICES)
    assert versions(world) == {"a": "2", "b": "1", "c": "1"}
    wait(world, 30, *DEVICES)
    assert versions(world) == {"a": "2", "b": "2", "c": "1"}


def test_health_timeout_rolls_back_the_update(world: World) -> None:
    """A device whose health stays `starting` gets the old version at the timeout (TASK-202)."""
    launch(world, "2", health={"interval_s": 60})
    run(world, "a", 2, health="starting")
    wait(world, 90, "b", "c")
    assert versions(world)["a"] == "2"
    wait(world, 10, "b", "c")
    assert versions(world)["a"] == "1"
    assert world.state("s")["update"]["message"] == "a: not healthy within 100 s"


def test_missing_heartbeat_rolls_back_the_update(world: World) -> None:
    """A device that goes silent on the new version does not count as a success (TASK-201)."""
    launch(world, "2")
    run(world, "a", 2)
    wait(world, 120, "b", "c")
    assert versions(world) == {"a": "2", "b": "1", "c": "1"}
    wait(world, 10, "b", "c")
    assert versions(world) == {"a": "1", "b": "1", "c": "1"}
    assert (
        world.state("s")["update"]["message"] == "a: no heartbeat since it received the new version"
    )


def test_unrunnable_version_is_rejected_before_any_device_is_updated(world: World) -> None:
    """An update to a program that a device cannot run reports why and starts nothing (TASK-202)."""
    launch(world, "2", image="program:display")
    assert starts(world) == []
    assert "a: proplet 'a' cannot run program:display" in world.state("s")["update"]["message"]


def test_reverting_mid_update_restarts_only_updated_devices(world: World) -> None:
    """Devices that still run the requested version are left running (TASK-205)."""
    launch(world, "2")
    run(world, "a", 2)
    assert starts(world) == [("a", 2)]
    launch(world, "1", update={"at_once": 3, "id": "back"})
    assert starts(world) == [("a", 3)]
    run(world, "a", 3)
    wait(world, 40, *DEVICES)
    assert starts(world) == []
    assert world.state("s")["update"]["state"] == "completed"
    assert world.state("s")["update"]["id"] == "back"


def test_device_cancel_skips_the_device_and_service_cancel_stops_the_update(world: World) -> None:
    """A cancelled member yields to the next; a cancelled service starts no more (TASK-205)."""
    launch(world, "2")
    world.receive("tasks/s:a/cancel")
    assert starts(world) == [("a", 2), ("b", 2)]
    world.receive("tasks/s/cancel")
    assert world.all("update") == {}
    assert world.state("s")["state"] == "cancelled"
    wait(world, 100, *DEVICES)
    assert starts(world) == []


@pytest.mark.parametrize("found", [True, False])
def test_tag_is_resolved_once_before_any_device_is_updated(world: World, *, found: bool) -> None:
    """An update waits for the digest, and starts nothing if the lookup fails (TASK-200)."""
    tag = "oci://registry.test/guest:2"
    launch(world, "2", image=tag)
    assert starts(world) == []
    [asked] = world.asked
    if found:
        world.handle(ImageResolved(world.at, asked.id, f"{tag}@sha256:{7:064x}"))
        assert starts(world) == [("a", 2)]
        assert world.state("s:a")["image"] == f"{tag}@sha256:{7:064x}"
    else:
        why = FailureReason.IMAGE_UNAVAILABLE
        world.handle(ImageUnresolved(world.at, asked.id, why, "no such tag"))
        assert starts(world) == []
        assert world.state("s")["update"]["message"] == "no such tag"
    world.handle(ImageUnresolved(world.at, asked.id, FailureReason.INTERNAL, "late"))


def test_single_device_service_can_be_updated_and_rolled_back(world: World) -> None:
    """A pinned service takes updates and rollbacks, but cannot change its device (TASK-200)."""
    world.launch("t", proplet="a", restart="always", env={"VERSION": "1"})
    world.report("a", "t", 1, "running")
    starts(world)
    policy = {"restart": "always", "update": UPDATE_POLICY, "proplet": "a"}
    world.launch("t", env={"VERSION": "2"}, **policy)
    assert starts(world) == [("a", 2)]
    ended = {"restarts": 1}
    world.report("a", "t", 2, "running", service=ended, message="exit code 3")
    assert starts(world) == [("a", 3)]
    assert world.state("t")["update"]["message"] == "a: exit code 3"
    world.launch("t", env={"VERSION": "3"}, **policy)
    world.report("a", "t", 4, "running")
    wait(world, 40, "a")
    assert world.state("t")["update"]["state"] == "completed"
    world.launch("t", env={"VERSION": "2"}, **{**policy, "proplet": "b"})
    assert "cannot change its devices" in world.workloads_state()["last_refusal"]


def test_changed_request_without_an_update_policy_is_rejected(world: World) -> None:
    """Without `update`, a new version of a service counts as a reused launch key (TASK-007)."""
    world.launch("s", proplets=list(DEVICES), restart="always", env={"VERSION": "2"})
    assert "launch_key_reused" in world.workloads_state()["last_refusal"]


def test_superseding_update_rolls_back_to_the_last_fully_deployed_version(world: World) -> None:
    """If version 3 interrupts version 2 and fails, devices return to version 1 (TASK-205)."""
    tag = "oci://registry.test/guest:2"
    launch(world, "1", image=tag)
    launch(world, "2")
    world.handle(ImageResolved(world.at, world.asked[0].id, f"{tag}@sha256:{7:064x}"))
    run(world, "a", 2)
    launch(world, "3", update={"at_once": 3})
    assert set(versions(world).values()) == {"3"}
    world.receive("tasks/s:c/cancel")
    run(world, "a", 3, restarts=1)
    assert versions(world) == {"a": "1", "b": "1"}


def test_failed_image_offer_aborts_the_update(world: World) -> None:
    """If the image cannot be put on the broker, the update reports the reason (TASK-202)."""
    for name in DEVICES:
        world.presence(name, runtimes=RUNTIMES, image_source="broker")
    other = IMAGE.replace("5", "6")
    launch(world, "2", image=other)
    assert starts(world) == []
    why = FailureReason.IMAGE_UNAVAILABLE
    for image in (IMAGE, other):
        world.handle(ImageNotOffered(world.at, image, why, "it is too large"))
    assert world.state("s")["update"]["message"] == "it is too large"


SERVICE_BINDING = """\
[[service]]
name = "s2"
[service.task]
image = "program:x"
proplets = ["a"]
env = { VERSION = "%s" }
"""


def test_changed_service_in_a_binding_file_triggers_an_update(world: World) -> None:
    """An edited `[[service]]` table is rolled out, even after a manager restart (BIND-031)."""
    world.presence("a", runtimes=RUNTIMES, programs=["x"])
    world.load(bindings_of(SERVICE_BINDING % 1))
    world.report("a", "s2:a", 1, "running")
    world.restart()
    world.connect()
    world.presence(
        "a", runtimes=RUNTIMES, programs=["x"], running=[{"task_id": "s2:a", "attempt": 1}]
    )
    starts(world)
    world.load(bindings_of(SERVICE_BINDING % 2))
    assert starts(world) == [("a", 2)]


@pytest.mark.parametrize(
    ("text", "why"),
    [
        ('name = "s"', "0.toml:1: service 's': TaskRequest: field 'image' is missing"),
        ('name = "s"\ntask = { env = { A = 2026-01-01 } }', "dates and times as quoted strings"),
        ('name = "s"\nimage = "program:x"', "unknown key 'image'; known: name, task"),
    ],
)
def test_invalid_service_table_is_rejected_with_its_line(text: str, why: str) -> None:
    """A missing image, a TOML date or an unknown key makes the file invalid (BIND-031)."""
    with pytest.raises(InvalidBindingsError) as caught:
        bindings_of(f"[[service]]\n{text}\n")
    assert why in "; ".join(map(str, caught.value.problems))
