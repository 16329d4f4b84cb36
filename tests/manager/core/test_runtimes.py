"""A task goes to nobody who cannot run it, and each proplet runs the first image that it can."""

from typing import Any

import pytest
from roost.manager.core.events import ImageResolved, ImageUnresolved
from roost.protocol.task.report import FailureReason
from roost.protocol.task.runtimes import can_run_image

from tests.manager.world import EACH_BINDING, IMAGE, World, make_world, starts

DIGITS_PROGRAM = "program:digits"
TAG = "oci://registry.test/guest:1"
WORKSTATION = {"runtimes": ["wasm", "program"], "programs": ["digits", "words"]}
WASM_ONLY_DEVICE = {"runtimes": ["wasi-preview1"]}


@pytest.fixture
def world() -> World:
    """Return a manager with a workstation, a board, and a proplet of an earlier Roost."""
    made = make_world(EACH_BINDING)
    made.presence("ws", **WORKSTATION)
    made.presence("board", **WASM_ONLY_DEVICE)
    made.presence("old")
    return made


def launch(world: World, image: str, *devices: str, key: str = "j") -> None:
    """Launch a task on each device by a binding, which hands the image on as it is."""
    body = {"id": key, "image": image, "devices": list(devices), "options": ""}
    world.receive("jobs/start", body)


def started_images(world: World) -> dict[str, str]:
    """Take the start requests, and return the image of each proplet."""
    return {topic.split("/")[1]: body["task"]["image"] for topic, body in world.bodies("/start")}


@pytest.mark.parametrize(
    ("image", "card", "able"),
    [
        (IMAGE, {}, True),
        (IMAGE, WASM_ONLY_DEVICE, True),
        (IMAGE, {"runtimes": ["wasm"]}, True),
        (IMAGE, {"runtimes": ["nodejs-20"]}, True),
        (IMAGE, {"runtimes": ["program"], "programs": ["digits"]}, False),
        (DIGITS_PROGRAM, {}, False),
        (DIGITS_PROGRAM, WASM_ONLY_DEVICE, False),
        (DIGITS_PROGRAM, WORKSTATION, True),
        ("program:digit", WORKSTATION, False),
        ("file:/digits", {"runtimes": ["program"], "programs": ["digits"]}, False),
    ],
)
def test_runnable_images_are_derived_from_presence(
    image: str, card: dict[str, Any], able: bool
) -> None:
    """Regression: custom agents with unknown runtime names got no tasks (TASK-110)."""
    assert can_run_image(image, **card) is able


def test_unpinned_task_goes_to_a_capable_proplet_regardless_of_load(world: World) -> None:
    """Every task goes to the only proplet with the program, though others are idle (TASK-111)."""
    for number in range(3):
        world.launch(f"t{number}", image=DIGITS_PROGRAM)
    assert starts(world) == [("ws", 1)] * 3


def test_task_without_a_capable_online_proplet_waits_with_an_explanation(world: World) -> None:
    """The message names the capable proplets or, without any, the known programs (TASK-111)."""
    world.launch("t", image="program:words")
    world.take()
    world.presence("ws", "offline", runtimes=["wasm", "program"])
    world.launch("u", image="program:words")
    assert world.state("u")["message"] == (
        "no proplet that can run program:words is online; only ws can"
    )
    world.launch("v", image="program:new")
    assert world.state("v")["message"] == (
        "no proplet that can run program:new is online; no known proplet can; known programs: "
        "program:digits, program:words: a device's owner can allow a program with `roost "
        "program allow`"
    )
    assert starts(world) == []
    world.presence("board", runtimes=["wasm", "program"], programs=["new"])
    assert starts(world) == [("board", 1)]


@pytest.mark.parametrize("status", ["online", "asleep"])
def test_task_pinned_to_an_incapable_proplet_fails_immediately(world: World, status: str) -> None:
    """The task fails as `image_refused` and names a proplet that can run it (TASK-111)."""
    world.presence("phone", status, runtimes=["wasm"])
    launch(world, DIGITS_PROGRAM, "ws", "phone", "board")
    assert started_images(world) == {"ws": DIGITS_PROGRAM}
    state = world.state("j:phone")
    assert (state["state"], state["reason"]) == ("failed", "image_refused")
    assert state["message"] == ("proplet 'phone' cannot run program:digits; only ws can")


def test_offline_proplet_capability_is_checked_on_return(world: World) -> None:
    """The device owner may allow the program in the meantime (TASK-111)."""
    world.presence("board", "offline", **WASM_ONLY_DEVICE)
    launch(world, DIGITS_PROGRAM, "board", "new")
    assert {world.state(f"j:{each}")["state"] for each in ("board", "new")} == {"queued"}
    world.presence("board", boot_id="b2", **WORKSTATION)
    assert started_images(world) == {"board": DIGITS_PROGRAM}
    world.presence("new", **WASM_ONLY_DEVICE)
    assert world.state("j:new")["reason"] == "image_refused"


def test_sleeping_phone_presence_fails_an_unsupported_task(world: World) -> None:
    """The bridge publishes the presence and knows the phone's runtimes (TASK-111)."""
    launch(world, DIGITS_PROGRAM, "phone")
    world.presence("phone", "asleep", runtimes=["wasm"])
    assert world.state("j:phone")["reason"] == "image_refused"


def test_program_task_waits_for_presence_if_only_telemetry_is_known(world: World) -> None:
    """After a manager restart, the presence may arrive after the telemetry."""
    world.telemetry("late")
    launch(world, DIGITS_PROGRAM, "late")
    assert world.state("j:late")["state"] == "queued"
    world.presence("late", retain=True, **WORKSTATION)
    assert started_images(world) == {"late": DIGITS_PROGRAM}


def test_each_proplet_runs_its_first_supported_image(world: World) -> None:
    """The order of the image list decides, and the state shows the chosen image (TASK-112)."""
    launch(world, f"{DIGITS_PROGRAM} {IMAGE}", "ws", "board", "old", "away")
    assert started_images(world) == {"ws": DIGITS_PROGRAM, "board": IMAGE, "old": IMAGE}
    assert world.state("j:ws")["image"] == DIGITS_PROGRAM
    assert world.state("j:away")["image"] == f"{DIGITS_PROGRAM} {IMAGE}"
    launch(world, f"{IMAGE} {DIGITS_PROGRAM}", "ws", key="k")
    assert started_images(world) == {"ws": IMAGE}


def test_image_is_chosen_again_after_a_lost_attempt(world: World) -> None:
    """A task that moves to another kind of proplet gets an image that suits it (TASK-112)."""
    world.launch("t", image=f"{DIGITS_PROGRAM} {IMAGE}", selector={"room": "lab"})
    world.presence("ws2", labels={"room": "lab"}, **WORKSTATION)
    assert started_images(world) == {"ws2": DIGITS_PROGRAM}
    world.report("ws2", "t", 1, "running")
    world.presence("ws2", "offline")
    world.presence("board2", labels={"room": "lab"}, **WASM_ONLY_DEVICE)
    for _ in range(5):
        world.wait(10)
        world.telemetry("board2")
    assert started_images(world) == {"board2": IMAGE}
    assert (world.state("t")["image"], world.state("t")["attempt"]) == (IMAGE, 2)


def test_program_starts_without_waiting_for_tag_resolution(world: World) -> None:
    launch(world, f"{DIGITS_PROGRAM} {TAG}", "ws", "board")
    assert started_images(world) == {"ws": DIGITS_PROGRAM}
    [effect] = world.asked
    world.handle(ImageResolved(world.at, effect.id, IMAGE))
    assert started_images(world) == {"board": IMAGE}
    world.report("board", "j:board", 1, "accepted")
    # Should the workstation lose the program with the attempt, it runs the same guest.
    world.report("ws", "j:ws", 1, "accepted")
    world.presence("ws", boot_id="b2", **WASM_ONLY_DEVICE)
    world.wait(6)
    assert started_images(world) == {"ws": IMAGE}


def test_unavailable_image_fails_only_the_tasks_that_need_the_image(world: World) -> None:
    """A task whose proplet can run an alternative image survives a failed lookup (TASK-112)."""
    world.presence("ws", "offline")
    launch(world, f"{DIGITS_PROGRAM} {TAG}", "ws", "board")
    [effect] = world.asked
    why = (FailureReason.IMAGE_UNAVAILABLE, "no such image")
    world.handle(ImageUnresolved(world.at, effect.id, *why))
    assert world.state("j:board")["message"] == "no such image"
    assert world.state("j:ws")["state"] == "queued"
    world.presence("ws", **WORKSTATION)
    assert started_images(world) == {"ws": DIGITS_PROGRAM}


@pytest.mark.parametrize(
    ("image", "why"),
    [
        (" ".join([IMAGE] * 9), "at most 8 images are allowed, got 9"),
        (
            f"{DIGITS_PROGRAM} file:/{'x' * 640}",
            "an image reference must have at most 640 characters",
        ),
        (f"{DIGITS_PROGRAM}  {IMAGE}", "should match pattern"),
        (f"{DIGITS_PROGRAM}, {IMAGE}", "should match pattern"),
    ],
)
def test_invalid_image_list_is_rejected(world: World, image: str, why: str) -> None:
    world.launch("t", image=image)
    assert why in world.workloads_state()["last_refusal"]
    assert starts(world) == []


def test_proplet_placeholder_is_expanded_in_the_stream_output_topic(world: World) -> None:
    world.presence("attic", runtimes=["wasm", "streams"])
    world.launch("hot", proplet="attic", stream={"topics": ["heat"], "to": "alarms/{proplet}"})
    ((_, start),) = world.bodies("/start")
    assert start["task"]["stream"]["to"] == "alarms/attic"


def test_stream_task_requires_stream_support(world: World) -> None:
    """Other proplets would run the program on empty input and report success (STREAM-009)."""
    stream = {"topics": ["sensors/+"], "to": "alarms"}
    world.launch("any", stream=stream)
    assert "do not support streams" in world.state("any")["message"]
    world.launch("there", stream=stream, proplet="board")
    there = world.state("there")
    assert (there["state"], there["reason"]) == ("failed", "image_refused")
    world.launch("plain")
    assert list(started_images(world).values()) == [IMAGE], "of the plain task"
    world.presence("new", runtimes=["wasm", "streams"])
    assert list(started_images(world)) == ["new"]


def test_shared_stream_requires_shared_stream_support(world: World) -> None:
    """An older proplet would also process messages meant for other readers (STREAM-010)."""
    stream = {"topics": ["ask"], "to": "answers", "readers": "one"}
    for name, more in (("old", []), ("new", ["shares"])):
        world.presence(name, runtimes=["wasm", "streams", *more])
        world.launch(f"on-{name}", stream=stream, proplet=name)
    assert "does not support shared streams: update Roost" in world.state("on-old")["message"]
    assert world.state("on-new")["state"] == "dispatched"


def test_placeholders_are_expanded_in_input_topics_even_for_an_older_proplet(world: World) -> None:
    """The manager fills in `{proplet}` and turns other placeholders into `+` (STREAM-012)."""
    world.presence("attic", runtimes=["wasm", "streams"])
    stream = {"topics": ["sensors/{proplet}/{sensor}"], "to": "alarms"}
    inputs = [{"name": "limits", "topic": "limits/{proplet}"}]
    world.launch("hot", proplet="attic", stream=stream, inputs=inputs)
    ((_, start),) = world.bodies("/start")
    assert start["task"]["stream"]["topics"] == ["sensors/attic/+"]
    assert start["task"]["inputs"][0]["topic"] == "limits/attic"


@pytest.mark.parametrize(
    "feature", [{"topics": []}, {"topics": ["a/+/c", "a/{proplet}/+"]}, {"lines": "base64"}]
)
def test_extended_stream_needs_its_runtime(world: World, feature: dict) -> None:
    """Newer stream features require `streams-2` (STREAM-011)."""
    stream = {"topics": ["a"], "to": "b", **feature}
    world.presence("old", runtimes=["wasm", "streams"])
    world.launch("pinned", stream=stream, proplet="old")
    world.launch("any", stream=stream)
    assert world.state("pinned")["state"] == "failed"
    assert all("update Roost there" in world.state(task)["message"] for task in ("pinned", "any"))
    world.presence("new", runtimes=["wasm", "streams", "streams-2"])
    state = world.state("any")
    assert (state["proplet"], state["stream"]["to"]) == ("new", stream["to"])


def test_local_topics_need_the_runtime_for_extended_streams(world: World) -> None:
    """A stream on `$local` topics requires a proplet with `streams-2` (STREAM-011, STREAM-020)."""
    stream = {"topics": ["$local/+/{proplet}"], "to": "$local/out"}
    for name, more in (("old", []), ("new", ["streams-2"])):
        world.presence(name, runtimes=["wasm", "streams", "services", *more])
        world.launch(f"on-{name}", stream=stream, proplet=name, restart="always")
    assert "update Roost there" in world.state("on-old")["message"]
    assert world.state("on-new")["stream"]["topics"] == ["$local/+/new"]
