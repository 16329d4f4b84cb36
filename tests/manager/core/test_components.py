"""A WebAssembly component goes only to proplets that announce that they run components."""

from typing import Any

import pytest
from roost.manager.core.dispatch.image_inspection import RETRY_AFTER_S
from roost.manager.core.effects import InspectImage, SyncBlobs
from roost.manager.core.events import ImageInspected, ImageResolved
from roost.manager.core.handle import PRUNE_EVERY_S
from roost.manager.core.states import COMPONENT, INSPECTION

from tests.manager.world import IMAGE, World, make_world, starts

BLOB_IMAGE = f"blob:operator/{7:064x}"
FILE_IMAGE = "file:/images/app.wasm"
COMPONENT_RUNTIMES = ["wasm", "services", "wasi-preview2"]
MODULE_RUNTIMES = ["wasm", "services"]
COMPONENT_HINT = (
    "the image is a WebAssembly component, which phones and devices with an older Roost"
)


@pytest.fixture
def world() -> World:
    """Return a manager that has discovered one proplet, which cannot run components."""
    world = make_world()
    world.inspects = True
    world.wait(5)
    world.presence("old", runtimes=MODULE_RUNTIMES)
    return world


def answer(world: World, *, is_component: bool | None) -> list[str]:
    """Answer the requested inspections, and return their images."""
    images = [effect.image for effect in world.asked if isinstance(effect, InspectImage)]
    world.asked.clear()
    for image in images:
        world.handle(ImageInspected(world.at, image, is_component))
    return images


def refuse(world: World, task: str, attempt: int = 1, **fields: Any) -> None:
    """Report that the old proplet refused a task's image."""
    world.report("old", task, attempt, "failed", reason="image_refused", **fields)


@pytest.mark.parametrize("image", [BLOB_IMAGE, IMAGE])
def test_a_component_waits_for_a_capable_proplet(world: World, image: str) -> None:
    """A component stays queued until a proplet that supports it connects (TASK-114, TASK-115)."""
    world.launch("t", image=image)
    assert world.state("t")["message"] == f"checking which proplets can run '{image}'"
    assert answer(world, is_component=True) == [image]
    assert f"no known proplet can ({COMPONENT_HINT}" in world.state("t")["message"]
    assert starts(world) == []
    world.presence("new", runtimes=COMPONENT_RUNTIMES)
    assert starts(world) == [("new", 1)]


def test_a_tag_is_inspected_by_its_digest(world: World) -> None:
    """The manager resolves a tag first and then inspects the resulting digest (TASK-115)."""
    world.launch("t", image="oci://registry.test/guest:1")
    world.handle(ImageResolved(world.at, world.asked.pop().id, IMAGE))
    assert world.asked == [InspectImage(IMAGE, 5.0, "inspecting images of registry.test")]


def test_a_module_is_inspected_once_and_runs_anywhere(world: World) -> None:
    """The tasks that waited start by priority (TASK-115)."""
    world.presence("old", runtimes=MODULE_RUNTIMES, slots=1)
    world.launch("low", image=BLOB_IMAGE)
    world.launch("high", image=BLOB_IMAGE, priority=9)
    assert answer(world, is_component=False) == [BLOB_IMAGE]
    assert [world.state(id_)["state"] for id_ in ("low", "high")] == ["queued", "dispatched"]
    world.at += RETRY_AFTER_S
    world.telemetry("old")
    world.launch("later", image=BLOB_IMAGE, proplet="old")
    assert (world.asked, world.state("later")["state"]) == ([], "dispatched")


def test_nothing_is_inspected_for_a_capable_proplet(world: World) -> None:
    """A task pinned to a proplet that supports components starts immediately (TASK-115)."""
    world.presence("new", runtimes=COMPONENT_RUNTIMES)
    world.launch("t", image=BLOB_IMAGE, proplet="new")
    assert (world.asked, starts(world)) == ([], [("new", 1)])


def test_a_short_deadline_shortens_the_inspection(world: World) -> None:
    """A task with a deadline of 4 s allows only 1 s for inspecting its image (TASK-115)."""
    world.launch("t", image=BLOB_IMAGE, deadline_s=4)
    copy = SyncBlobs((BLOB_IMAGE.removeprefix("blob:operator/"),), ())
    assert world.asked == [InspectImage(BLOB_IMAGE, 1.0, "blob inspections"), copy]


def test_a_pinned_component_fails_with_the_reason(world: World) -> None:
    """A component pinned to an older proplet fails and names a capable proplet (TASK-114)."""
    world.presence("new", runtimes=COMPONENT_RUNTIMES)
    world.launch("t", image=BLOB_IMAGE, proplet="old")
    answer(world, is_component=True)
    state = world.state("t")
    assert (state["state"], state["reason"], starts(world)) == ("failed", "image_refused", [])
    assert state["message"].startswith(
        f"proplet 'old' cannot run {BLOB_IMAGE}; only new can ({COMPONENT_HINT}"
    )


@pytest.mark.parametrize("order", [(BLOB_IMAGE, FILE_IMAGE), (FILE_IMAGE, BLOB_IMAGE)])
def test_a_module_is_the_alternative_to_a_component(world: World, order: tuple[str, str]) -> None:
    """An older proplet gets the module, wherever it is in the image list (TASK-112, TASK-114)."""
    world.launch("t", image=" ".join(order), proplet="old")
    answer(world, is_component=True)
    assert world.state("t")["image"] == FILE_IMAGE
    world.report("old", "t", 1, "failed", reason="data_refused")
    world.wait(1)
    answer(world, is_component=True)
    assert {body["task"]["image"] for _, body in world.bodies("/start")} == {FILE_IMAGE}


@pytest.mark.parametrize("proplets", ["all", "online", 1])
def test_a_group_omits_proplets_that_cannot_run_it(world: World, proplets: object) -> None:
    """A group of a component selects only proplets that support components (TASK-114, TASK-151)."""
    world.presence("updated", runtimes=COMPONENT_RUNTIMES)
    world.launch("g", image=BLOB_IMAGE, proplets=proplets)
    assert answer(world, is_component=True) == [BLOB_IMAGE]
    assert starts(world) == [("updated", 1)]
    assert world.state("g")["tally"]["proplets"] == 1


def test_component_in_an_explicit_group_fails_on_incapable_proplets(world: World) -> None:
    """A named proplet without component support fails, while the others start (TASK-114)."""
    world.presence("new", runtimes=COMPONENT_RUNTIMES)
    world.launch("g", image=BLOB_IMAGE, proplets=["old", "new"])
    answer(world, is_component=True)
    assert starts(world) == [("new", 1)]
    assert world.state("g:old")["reason"] == "image_refused"


@pytest.mark.parametrize(("is_component", "image"), [(True, FILE_IMAGE), (False, BLOB_IMAGE)])
def test_a_service_is_not_updated_to_a_component_that_cannot_run(
    world: World, is_component: bool, image: str
) -> None:
    """The old version keeps running (TASK-114)."""
    service = {"proplet": "old", "restart": "always"}
    world.launch("s", image=FILE_IMAGE, **service)
    world.report("old", "s", 1, "running")
    world.launch("s", image=BLOB_IMAGE, update={}, **service)
    assert answer(world, is_component=is_component) == [BLOB_IMAGE]
    assert world.state("s")["image"] == image
    assert len(starts(world)) == (1 if is_component else 2)


def test_an_inspection_is_repeated_after_a_restart(world: World) -> None:
    """A restarted manager inspects the image again before it dispatches the task (TASK-115)."""
    world.launch("t", image=BLOB_IMAGE)
    answer(world, is_component=True)
    world.restart()
    world.connect()
    world.presence("old", runtimes=MODULE_RUNTIMES)
    assert (answer(world, is_component=True), starts(world)) == ([BLOB_IMAGE], [])


def test_an_unreadable_image_counts_as_a_module_for_a_while(world: World) -> None:
    """The device may reach a registry that the manager cannot (TASK-116)."""
    world.launch("t", image=IMAGE)
    answer(world, is_component=None)
    world.launch("u", image=IMAGE)
    assert (world.asked, starts(world)) == ([], [("old", 1)] * 2)
    world.at += RETRY_AFTER_S
    world.telemetry("old")
    world.launch("v", image=IMAGE)
    assert answer(world, is_component=None) == [IMAGE]


def test_a_task_moves_when_a_device_finds_a_component(world: World) -> None:
    """The manager cannot read a device's files (TASK-116)."""
    world.launch("t", image=FILE_IMAGE)
    assert starts(world) == [("old", 1)]
    refuse(world, "t", message_code="component_unsupported")
    refuse(world, "t", message_code="component_unsupported")
    assert COMPONENT_HINT in world.state("t")["message"]
    world.presence("new", runtimes=COMPONENT_RUNTIMES)
    world.launch("u", image=FILE_IMAGE)
    assert starts(world) == [("new", 2), ("new", 1)]


def test_other_refusals_fail_the_task(world: World) -> None:
    """A device's report never overrides what the manager has read itself (TASK-116)."""
    world.launch("pinned", image=FILE_IMAGE, proplet="old")
    world.launch("corrupt", image=FILE_IMAGE)
    world.launch("module", image=BLOB_IMAGE)
    answer(world, is_component=False)
    refuse(world, "pinned", message_code="component_unsupported")
    refuse(world, "corrupt", message="the image was refused: it does not compile")
    refuse(world, "module", message_code="component_unsupported")
    assert {world.state(id_)["state"] for id_ in ("pinned", "corrupt", "module")} == {"failed"}
    assert not world.all(COMPONENT)


def test_formats_are_forgotten_when_no_task_needs_them(world: World) -> None:
    """Pruning retains inspection results only for images of unfinished tasks (TASK-115)."""
    world.launch("short", image=BLOB_IMAGE)
    world.launch("long", image=IMAGE, deadline_s=2 * PRUNE_EVERY_S)
    answer(world, is_component=True)
    world.wait(PRUNE_EVERY_S)
    assert list(world.all(INSPECTION)) == list(world.all(COMPONENT)) == [IMAGE]


def test_a_deadline_during_compilation_names_the_fix(world: World) -> None:
    """A task that expires while its image compiles reports the compilation (GUEST-036)."""
    world.launch("t", image=FILE_IMAGE, proplet="old", deadline_s=10)
    world.report("old", "t", 1, "accepted", compiling=True)
    world.wait(10)
    assert "was still compiling the image after 10 s" in world.state("t")["message"]
