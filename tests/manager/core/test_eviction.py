"""Which proplets the manager remembers, and that forged names never fill its memory."""

import pytest
from hypothesis import given
from hypothesis import strategies as st
from roost.manager.core.fleet import eviction
from roost.manager.core.fleet.eviction import UNSEEN_RETENTION_S
from roost.manager.core.handle import PRUNE_EVERY_S, ManagerCore
from roost.protocol.task.presence import CLEANUP_PROPERTY

from tests.manager.world import World, make_world, starts
from tests.support.hypothesis_settings import examples

DAY_S = 86_400.0


def known(world: World) -> set[str]:
    """Return the proplets that are remembered."""
    return set(world.all("proplet"))


def test_cleared_presence_evicts_a_proplet_unless_it_is_online(world: World) -> None:
    """An empty presence removes a silent proplet, even one that has a task (TASK-095)."""
    world.presence("gone")
    world.presence("busy")
    world.launch("t", proplet="busy")
    world.wait(40)
    world.presence("online")
    for proplet in ("gone", "busy", "online", "stranger"):
        world.receive(f"proplets/{proplet}/presence", b"")
    assert known(world) == {"online"}


def remove(world: World, name: str) -> None:
    world.presence(name, "offline")
    world.receive(f"proplets/{name}/presence", b"")


def test_removing_a_proplet_fails_its_running_and_waiting_tasks(world: World) -> None:
    """Every unfinished task pinned to the proplet fails as `proplet_removed` (TASK-098)."""
    world.presence("west")
    world.launch("running", proplet="west")
    world.report("west", "running", 1, "running")
    world.launch("dispatched", proplet="west")
    world.presence("west", "offline")
    world.launch("queued", proplet="west")
    remove(world, "west")
    for name in ("running", "dispatched", "queued"):
        state = world.state(name)
        assert (state["state"], state["reason"]) == ("failed", "proplet_removed")
        assert state["message"] == "proplet 'west' was removed from the fleet"


def test_task_that_any_proplet_may_run_moves_from_a_removed_proplet(world: World) -> None:
    """An unpinned task gets its second attempt on a remaining proplet (TASK-098)."""
    world.presence("west")
    world.launch("t")
    world.presence("north")
    remove(world, "west")
    assert starts(world)[-1] == ("north", 2)


def test_services_that_name_a_removed_proplet_start_on_its_replacement(world: World) -> None:
    """A service is a declaration, so it outlives a device or its password (TASK-098, TASK-301)."""
    world.presence("west", runtimes=["wasm", "services"])
    world.launch("pinned", proplet="west", restart="always")
    world.launch("listed", proplets=["west"], restart="always")
    world.launch("selected", proplets="all", restart="always")
    world.wait(10)
    remove(world, "west")
    assert world.state("selected:west")["state"] == "cancelled"
    world.wait(DAY_S)
    world.presence("west", runtimes=["wasm", "services"])
    world.wait(10)
    for name in ("pinned", "listed:west", "selected:west"):
        assert world.state(name)["state"] == "dispatched"


def test_cleaning_the_broker_ends_no_task(world: World) -> None:
    """The broker delivers the deletions when the stopped manager starts again (UPKEEP-014)."""
    world.presence("west", "offline")
    world.launch("queued", proplet="west")
    world.receive("proplets/west/presence", b"", properties=(CLEANUP_PROPERTY,))
    world.presence("west")
    assert world.state("queued")["state"] == "dispatched"


def test_only_proplets_without_presence_are_evicted_after_an_hour(world: World) -> None:
    """A proplet that has sent a presence stays known for days, even if offline (TASK-095)."""
    world.presence("kept", retain=True)
    world.presence("left")
    world.presence("left", status="offline")
    world.telemetry("nameless")
    world.wait(UNSEEN_RETENTION_S - 10)
    assert known(world) == {"kept", "left", "nameless"}
    world.wait(PRUNE_EVERY_S + 20)
    assert known(world) == {"kept", "left"}
    world.wait(3 * DAY_S)
    assert known(world) == {"kept", "left"}
    world.presence("kept")
    world.launch("t", proplet="kept")
    assert starts(world) == [("kept", 1)]


def test_least_recently_seen_idle_proplet_is_evicted_over_the_limit(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Eviction removes the oldest idle proplet and spares an older busy one (TASK-095)."""
    world.core = ManagerCore(max_proplets=3)
    monkeypatch.setattr(eviction, "EVICTION_SLACK", 1)
    world.presence("busy")
    world.launch("t", proplet="busy", deadline_s=7 * DAY_S)
    for name in ("first", "second", "third"):
        world.wait(1)
        world.telemetry(name)
    assert known(world) == {"busy", "first", "second", "third"}
    world.telemetry("fourth")
    assert known(world) == {"busy", "second", "third", "fourth"}


PROPLET_NAMES = st.one_of(
    st.sampled_from(["real", "busy"]), st.integers(0, 400).map("forged-{}".format)
)
MESSAGE_KINDS = st.sampled_from(["presence", "telemetry", "report", "offline", "kept"])


@examples(40)
@given(
    news=st.lists(
        st.tuples(PROPLET_NAMES, MESSAGE_KINDS, st.floats(0.01, 5.0)), min_size=15, max_size=120
    )
)
def test_forged_names_are_bounded_and_do_not_evict_active_proplets(
    news: list[tuple[str, str, float]],
) -> None:
    """Under any flood of names, the busy and the heartbeating proplet stay known (TASK-095)."""
    with pytest.MonkeyPatch.context() as patched:
        patched.setattr(eviction, "MAX_KNOWN_PROPLETS", 8)
        patched.setattr(eviction, "EVICTION_SLACK", 2)
        world = make_world()
        world.presence("busy")
        world.presence("real")
        world.launch("t", proplet="busy", deadline_s=7 * DAY_S)
        for name, how, seconds in news:
            if how == "presence":
                world.presence(name)
            elif how == "telemetry":
                world.telemetry(name)
            elif how == "report":
                world.report(name, "nothing", 1, "running")
            else:
                world.presence(name, retain=how == "kept", status="offline")
            world.telemetry("real")
            world.wait(seconds)
            assert len(known(world)) <= 8 + 2 + 1
            assert {"busy", "real"} <= known(world)
            assert world.all("proplet")["real"].presence is not None, "never forgotten meanwhile"
        assert world.state("t")["state"] in {"dispatched", "running"}


def test_cleared_telemetry_is_ignored(world: World) -> None:
    """Revoking a device clears its retained messages (WIRE-009)."""
    world.receive("proplets/gone/telemetry", b"")
    assert not world.all("proplet")
