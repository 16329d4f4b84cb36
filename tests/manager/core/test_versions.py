"""An agent that states no Roost release is judged by its version of the task protocol."""

import pytest
from roost.protocol.task import protocol_versions
from roost.protocol.task.presence import Presence
from roost.protocol.task.refusals import PROTOCOL_VERSION

from tests.manager.world import World, starts, stops

MANAGER_VERSION = 5
HOUR_S = 3600


@pytest.fixture(autouse=True)
def ours(monkeypatch: pytest.MonkeyPatch) -> None:
    """Let this manager be of a version that has two before it."""
    monkeypatch.setattr(protocol_versions, "VERSION", MANAGER_VERSION)


def why(theirs: int) -> str:
    """Return what the state of a task says that waits for ``p``."""
    fix = "Upgrade the agent on that device" if theirs < MANAGER_VERSION else "Upgrade the server"
    return (
        f"protocol_version (210): proplet 'p' uses version {theirs} of the task protocol, but "
        f"the server uses version {MANAGER_VERSION}. {fix}"
    )


@pytest.mark.parametrize("theirs", [MANAGER_VERSION - 1, MANAGER_VERSION, MANAGER_VERSION + 1])
@pytest.mark.parametrize("retain", [False, True])
def test_adjacent_protocol_versions_are_compatible(world: World, theirs: int, retain: bool) -> None:
    """TASK-101."""
    world.presence("p", protocols={"task": theirs}, retain=retain)
    world.launch("t", proplet="p", deadline_s=HOUR_S)
    assert starts(world) == [("p", 1)]
    assert world.logged_reasons("proplet.refused") == []


@pytest.mark.parametrize("theirs", [1, MANAGER_VERSION - 2, MANAGER_VERSION + 2, 2**53 - 1])
@pytest.mark.parametrize("retain", [False, True])
def test_proplet_two_or_more_versions_apart_gets_no_task(
    world: World, theirs: int, retain: bool
) -> None:
    """A task pinned to an incompatible proplet reports why, waits and expires (TASK-102)."""
    world.presence("p", protocols={"task": theirs}, retain=retain)
    world.launch("t", proplet="p", deadline_s=HOUR_S)
    assert starts(world) == []
    state = world.state("t")
    assert (state["state"], state["message"]) == ("queued", why(theirs))
    assert world.logged_reasons("proplet.refused") == [PROTOCOL_VERSION.name]
    world.wait(HOUR_S)
    assert world.state("t")["state"] == "expired"
    assert world.state("t")["message"] == f"not started within {HOUR_S} s: {why(theirs)}"


def test_missing_protocol_version_defaults_to_1(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A proplet without a task protocol version is compatible with 2 but not 5 (TASK-100)."""
    world.presence("p", protocols={"other": MANAGER_VERSION})
    world.launch("t", proplet="p", deadline_s=HOUR_S)
    assert world.state("t")["message"] == why(1)
    monkeypatch.setattr(protocol_versions, "VERSION", 2)
    world.restart()
    world.connect()
    world.presence("q")
    world.launch("u", proplet="q")
    assert starts(world) == [("q", 1)]


def test_unpinned_task_skips_incompatible_proplets(world: World) -> None:
    """The task names the incompatible proplet and waits for a compatible one (TASK-102)."""
    world.presence("p", protocols={"task": MANAGER_VERSION + 2}, labels={"a": "b"})
    world.launch("t", selector={"a": "b"})
    assert (
        world.state("t")["message"] == f"no proplet is online with a=b; {why(MANAGER_VERSION + 2)}"
    )
    world.presence("q", protocols={"task": MANAGER_VERSION}, labels={"a": "b"})
    assert starts(world) == [("q", 1)]


def test_queued_task_reports_the_version_mismatch_once(world: World) -> None:
    """Repeated heartbeats of an incompatible proplet publish and log nothing new (TASK-102)."""
    world.launch("t", proplet="p", deadline_s=HOUR_S)
    assert "never seen" in world.state("t")["message"]
    world.take()
    world.presence("p", protocols={"task": MANAGER_VERSION + 2})
    assert world.state("t")["message"] == why(MANAGER_VERSION + 2)
    assert len(world.take("/state")) == 1
    world.presence("p", protocols={"task": MANAGER_VERSION + 2})
    world.telemetry("p")
    assert world.take("/state") == []
    assert world.logged_reasons("proplet.refused") == [PROTOCOL_VERSION.name]


def test_queued_task_starts_after_a_compatible_upgrade(world: World) -> None:
    """A waiting task starts when its proplet returns only one version behind (TASK-103)."""
    world.presence("p", protocols={"task": MANAGER_VERSION - 2})
    world.launch("t", proplet="p", deadline_s=HOUR_S)
    assert starts(world) == []
    world.presence("p", "offline", protocols={"task": MANAGER_VERSION - 2})
    world.presence("p", protocols={"task": MANAGER_VERSION - 1}, boot_id="b2")
    assert starts(world) == [("p", 1)]


def test_incompatible_upgrade_requeues_only_unaccepted_tasks(world: World) -> None:
    """An accepted task can finish on a proplet that has become incompatible (TASK-102)."""
    world.presence("p", protocols={"task": MANAGER_VERSION})
    for task in ("kept", "sent"):
        world.launch(task, proplet="p", deadline_s=HOUR_S)
    world.report("p", "kept", 1, "accepted")
    assert len(starts(world)) == 2
    running = [{"task_id": "kept", "attempt": 1}]
    world.presence("p", protocols={"task": MANAGER_VERSION + 2}, boot_id="b2", running=running)
    assert (world.state("sent")["state"], world.state("sent")["message"]) == (
        "queued",
        why(MANAGER_VERSION + 2),
    )
    assert stops(world) == [("p", 1, "stale")]
    world.report("p", "kept", 1, "succeeded")
    assert world.state("kept")["state"] == "succeeded"


def test_presence_schema_stays_at_version_1() -> None:
    """Every protocol version must be able to read the presence (TASK-100)."""
    assert Presence.VERSION == 1
