"""A running experiment continues from a rollback that a user requests (EXP-024)."""

from dataclasses import replace

from tests.coordinator.world import version

from .test_experiments import connected_world, deliver_starts, roll_back, start_experiment
from .test_fedbuff import AsyncExperiment
from .test_scheduled_rounds import nightly_fleet, set_wall_clock


def finish(world, start, **fields):
    update = world.make_update("a", start.round_id)
    return world.deliver_update(replace(update, base_model_uri=start.model_uri, **fields))


def test_open_round_finishes_and_the_next_one_trains_the_restored_version():
    """A rollback during a round redirects only the round that follows it (EXP-024)."""
    world = connected_world()
    (first,) = deliver_starts(world, start_experiment(world, rounds=4))
    (second,) = deliver_starts(world, finish(world, first))
    roll_back(world, 0)
    restored = world.versions[-1].topic
    (third,) = deliver_starts(world, finish(world, second))
    assert world.experiment("e").rounds_completed == 2
    assert third.model_uri == restored != world.versions[-1].topic
    (fourth,) = deliver_starts(world, finish(world, third))
    assert fourth.model_uri == world.versions[-1].topic


def test_scheduled_round_trains_the_restored_version():
    """A rollback between two nights becomes the base of the second night's round (EXP-024)."""
    fleet = nightly_fleet()
    set_wall_clock(fleet, "2026-01-10T02:00+01:00")
    fleet.train("e:0001")
    roll_back(fleet, 0)
    set_wall_clock(fleet, "2026-01-11T02:00+01:00")
    assert fleet.versions[2].digest == fleet.versions[0].digest
    assert fleet.starts["e:0002"].model_uri == fleet.versions[2].topic


def test_stale_updates_of_the_rejected_versions_are_dropped():
    """After a rollback, the stragglers' tasks are cancelled and all start again (EXP-024)."""
    run = AsyncExperiment(k_of_n=1)
    run.send_update("a", 1)
    assert run.next_round() == ("a",)
    roll_back(run.world, 0)
    run.send_update("a", 2)
    assert run.next_round() == ("a", "b", "c", "d")
    assert sorted(run.cancelled()) == ["e:0001:b", "e:0001:c", "e:0001:d"]


def test_earlier_rollback_does_not_redirect_a_later_experiment():
    """An experiment continues its own versions if the rollback preceded its start (EXP-024)."""
    world = connected_world()
    world.versions.append(version(1, "aa" * 32, "r1"))
    world.index()
    roll_back(world, 0)
    (first,) = deliver_starts(world, start_experiment(world, model_uri=world.versions[1].topic))
    (second,) = deliver_starts(world, finish(world, first))
    assert (first.model_uri, second.model_uri) == (world.versions[1].topic, world.versions[3].topic)


def test_open_round_on_the_rejected_version_does_not_stop_the_experiment_early():
    """A rollback resets `patience`, so the rejected version's loss does not count (EXP-024)."""
    world = connected_world()
    effects = start_experiment(world, rounds=9, until={"patience": 2})
    for loss in (1.0, 2.0, 3.0):
        (start,) = deliver_starts(world, effects)
        if loss == 3.0:
            roll_back(world, 0)
        effects = finish(world, start, metrics={"loss": loss})
    (start,) = deliver_starts(world, effects)
    assert start.model_uri == world.versions[-2].topic
    assert deliver_starts(world, finish(world, start, metrics={"loss": 4.0}))


def test_finished_experiment_is_not_changed():
    """A rollback publishes a version but leaves an ended experiment's record alone (EXP-024)."""
    world = connected_world()
    (start,) = deliver_starts(world, start_experiment(world, rounds=1))
    finish(world, start)
    before = world.states.get("experiment", "e")
    roll_back(world, 0)
    assert len(world.versions) == 3
    assert world.states.get("experiment", "e") == before
