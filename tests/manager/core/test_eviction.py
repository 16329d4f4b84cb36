"""Which proplets the manager remembers, and that forged names never fill its memory."""

import pytest
from hypothesis import given
from hypothesis import strategies as st
from roost.manager.core.fleet import eviction
from roost.manager.core.fleet.eviction import UNSEEN_RETENTION_S
from roost.manager.core.handle import PRUNE_EVERY_S, ManagerCore

from tests.manager.world import World, make_world, starts
from tests.support.hypothesis_settings import examples

DAY_S = 86_400.0


def known(world: World) -> set[str]:
    """Return the proplets that are remembered."""
    return set(world.all("proplet"))


def test_cleared_presence_evicts_a_proplet_unless_online_or_busy(world: World) -> None:
    """TASK-095."""
    world.presence("gone")
    world.presence("busy")
    world.launch("t", proplet="busy")
    world.wait(40)
    world.presence("online")
    for proplet in ("gone", "busy", "online", "stranger"):
        world.receive(f"proplets/{proplet}/presence", b"")
    assert known(world) == {"busy", "online"}


def test_only_proplets_without_presence_are_evicted_after_an_hour(world: World) -> None:
    """TASK-095."""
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
    """TASK-095."""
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


NAMES = st.one_of(st.sampled_from(["real", "busy"]), st.integers(0, 400).map("forged-{}".format))
HOW = st.sampled_from(["presence", "telemetry", "report", "offline", "kept"])


@examples(40)
@given(news=st.lists(st.tuples(NAMES, HOW, st.floats(0.01, 5.0)), min_size=15, max_size=120))
def test_forged_names_are_bounded_and_do_not_evict_active_proplets(
    news: list[tuple[str, str, float]],
) -> None:
    """TASK-095."""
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
