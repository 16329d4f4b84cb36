"""A running experiment continues from a rollback that a user requests (EXP-024)."""

from dataclasses import replace

from tests.coordinator.world import version

from .test_experiments import begin, deliver, lively, roll_back
from .test_fedbuff import Async
from .test_scheduled_rounds import nightly, show


def finish(world, start, **fields):
    update = world.arrival("a", start.round_id)
    return world.happen_update(replace(update, base_model_uri=start.model_uri, **fields))


def test_open_round_finishes_and_the_next_one_trains_the_restored_version():
    """EXP-024."""
    world = lively()
    (first,) = deliver(world, begin(world, rounds=4))
    (second,) = deliver(world, finish(world, first))
    roll_back(world, 0)
    restored = world.versions[-1].topic
    (third,) = deliver(world, finish(world, second))
    assert world.experiment("e").rounds_completed == 2
    assert third.model_uri == restored != world.versions[-1].topic
    (fourth,) = deliver(world, finish(world, third))
    assert fourth.model_uri == world.versions[-1].topic


def test_scheduled_round_trains_the_restored_version():
    """EXP-024."""
    fleet = nightly()
    show(fleet, "2026-01-10T02:00+01:00")
    fleet.train("e:0001")
    roll_back(fleet, 0)
    show(fleet, "2026-01-11T02:00+01:00")
    assert fleet.versions[2].digest == fleet.versions[0].digest
    assert fleet.starts["e:0002"].model_uri == fleet.versions[2].topic


def test_stale_updates_of_the_rejected_versions_are_dropped():
    """EXP-024."""
    run = Async(k_of_n=1)
    run.arrive("a", 1)
    assert run.next_round() == ("a",)
    roll_back(run.world, 0)
    run.arrive("a", 2)
    assert run.next_round() == ("a", "b", "c", "d")
    assert sorted(run.cancelled()) == ["e:0001:b", "e:0001:c", "e:0001:d"]


def test_earlier_rollback_does_not_redirect_a_later_experiment():
    """EXP-024."""
    world = lively()
    world.versions.append(version(1, "aa" * 32, "r1"))
    world.index()
    roll_back(world, 0)
    (first,) = deliver(world, begin(world, model_uri=world.versions[1].topic))
    (second,) = deliver(world, finish(world, first))
    assert (first.model_uri, second.model_uri) == (world.versions[1].topic, world.versions[3].topic)


def test_open_round_on_the_rejected_version_does_not_stop_the_experiment_early():
    """EXP-024."""
    world = lively()
    effects = begin(world, rounds=9, until={"patience": 2})
    for loss in (1.0, 2.0, 3.0):
        (start,) = deliver(world, effects)
        if loss == 3.0:
            roll_back(world, 0)
        effects = finish(world, start, metrics={"loss": loss})
    (start,) = deliver(world, effects)
    assert start.model_uri == world.versions[-2].topic
    assert deliver(world, finish(world, start, metrics={"loss": 4.0}))


def test_finished_experiment_is_not_changed():
    """EXP-024."""
    world = lively()
    (start,) = deliver(world, begin(world, rounds=1))
    finish(world, start)
    before = world.states.get("experiment", "e")
    roll_back(world, 0)
    assert len(world.versions) == 3
    assert world.states.get("experiment", "e") == before
