"""Of several guests, each proplet runs the first that its owner allows (TASK-113)."""

import pytest

from tests.manager.world import EACH_BINDING, World, make_world

from .test_runtimes import launch, started_images

NEW_IMAGE, OLD_IMAGE, OLDEST_IMAGE = (f"blob:operator/{digit * 64}" for digit in "abc")
ALL_IMAGES = f"{NEW_IMAGE} {OLD_IMAGE} {OLDEST_IMAGE}"


@pytest.fixture
def world() -> World:
    """Return a manager whose binding mounts the data `train`."""
    return make_world(EACH_BINDING.replace("[launch.task]", '[launch.task]\nmounts = ["train?"]'))


def announce(world: World, proplet: str, *digits: str) -> None:
    """Publish the presence of a proplet whose owner allows some guests."""
    readers = {"train": {f"sha256:{digit * 64}": 0 for digit in digits}}
    world.presence(proplet, mounts=["train"], guarded=["train"], readers=readers)


def refuse(world: World, attempt: int, **more: object) -> None:
    """Report that the owner's policy refused an attempt."""
    message = f"refusal {attempt}"
    world.report("p", "j:p", attempt, "failed", reason="data_refused", message=message, **more)
    world.wait(0)


def test_each_proplet_gets_the_guest_that_it_announces(world: World) -> None:
    """A proplet that allows none gets the preferred one, and reports why it refuses."""
    for proplet, digits in {"both": "ba", "old": "b", "oldest": "c", "none": "d"}.items():
        announce(world, proplet, *digits)
    launch(world, ALL_IMAGES, "both", "old", "oldest", "none")
    assert started_images(world) == {
        "both": NEW_IMAGE,
        "old": OLD_IMAGE,
        "oldest": OLDEST_IMAGE,
        "none": NEW_IMAGE,
    }


@pytest.mark.parametrize("card", [{}, {"guarded": ["train"]}])
def test_a_proplet_that_announces_no_policy_is_offered_each_guest(
    world: World, card: dict[str, list[str]]
) -> None:
    """Released proplets announce nothing, or only which mounts are guarded."""
    world.presence("p", mounts=["train"], **card)
    launch(world, ALL_IMAGES, "p")
    for attempt, guest in enumerate((NEW_IMAGE, OLD_IMAGE), 1):
        assert started_images(world) == {"p": guest}
        refuse(world, attempt)
    assert started_images(world) == {"p": OLDEST_IMAGE}
    world.report("p", "j:p", 3, "succeeded")
    state = world.state("j:p")
    assert (state["state"], state["image"], state.get("failures")) == (
        "succeeded",
        OLDEST_IMAGE,
        None,
    )


def test_if_all_are_refused_the_message_is_about_the_preferred_guest(world: World) -> None:
    """That is the guest which the owner should allow."""
    world.presence("p")
    launch(world, f"{NEW_IMAGE} {OLD_IMAGE}", "p")
    refuse(world, 1)
    refuse(world, 2)
    state = world.state("j:p")
    assert (state["reason"], state["message"]) == ("data_refused", "refusal 1")


@pytest.mark.parametrize("evidence", ["report", "usage"])
def test_a_guest_that_has_run_is_not_followed_by_another(world: World, evidence: str) -> None:
    """A second run would be charged to the privacy budget again."""
    world.presence("p")
    launch(world, ALL_IMAGES, "p")
    if evidence == "report":
        world.report("p", "j:p", 1, "running")
    refuse(world, 1, **({"usage": {"wall_s": 1.0}} if evidence == "usage" else {}))
    assert world.state("j:p")["state"] == "failed"


def test_a_refused_program_is_not_replaced_by_a_guest(world: World) -> None:
    """A guest would compute something else."""
    world.presence("p", runtimes=["wasm", "program"], programs=["mine"])
    launch(world, f"program:mine {NEW_IMAGE}", "p")
    refuse(world, 1)
    assert world.state("j:p")["state"] == "failed"
