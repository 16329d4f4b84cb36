"""The coordinator's side of secure aggregation's wide encoding (UPDATE-027, UPDATE-028)."""

from dataclasses import replace

import pytest
from roost.coordinator.core.events import BaseModelRead, SecureSumFinished, SecureTotalArrived
from roost.coordinator.core.round.secure_aggregation import SecureSum
from roost.protocol.round.formats.secure_aggregation_extension import SecureTotalExtension
from roost.protocol.round.messages import RoundStatus, UpdateType

from tests.coordinator.core.test_experiments import (
    connected_world,
    deliver_starts,
    start_experiment,
)
from tests.coordinator.core.test_secure_aggregation import PARTICIPANTS, world_with_open_round
from tests.coordinator.world import SHAPES, TENSORS, World


def finish_sum(world, round_id="r", *, old=0, missing=(), unextended=(), **fields):
    wide_devices = len(PARTICIPANTS) - len(missing) - old
    extension = SecureTotalExtension(28, 200, wide_devices=wide_devices)
    total = replace(SecureSum(f"{round_id}/total.1", 200, 0, 2, extension=extension), **fields)
    world.spools[total.spool] = "all"
    world.handle(SecureTotalArrived(world.now, round_id, total))
    return world.handle(SecureSumFinished(world.now, round_id, missing, None, unextended))


@pytest.mark.parametrize(
    ("is_wide", "parameters", "reason"),
    [(True, 2, None), (False, 102, None), (True, 102, "wrong_shape"), (False, 2, "wrong_shape")],
)
def test_only_a_wide_total_omits_frozen_tensors(is_wide, parameters, reason):
    world = World(hold_base=True)
    world.open(who=PARTICIPANTS, k=4, update_type=UpdateType.SUM)
    tensors = (("backbone", (100,)), *TENSORS)
    world.handle(BaseModelRead(world.now, "r", SHAPES, tensors, frozen=("backbone",)))
    finish_sum(world, is_wide=is_wide, parameters=parameters)
    assert world.outcome().reason == reason


@pytest.mark.parametrize(
    ("total", "culprit"),
    [({"unextended": ("d",)}, "d"), ({"is_wide": True, "extension": None}, "all devices")],
)
def test_mixed_or_truncated_inputs_never_become_a_model(total, culprit):
    world = world_with_open_round(sum_encoding="wide")
    finish_sum(world, **total)
    assert world.outcome().outcome is RoundStatus.FAILED
    assert f"the inputs of {culprit} are too short" in world.outcome().message


@pytest.mark.parametrize(
    ("requested", "totals", "expected"),
    [
        (None, [{}, {}], [None, "wide", "wide"]),
        (None, [{"old": 1}, {}], [None, None, "wide"]),
        (None, [{"missing": ("d",)}, {"missing": ("a",)}], [None, None, "wide"]),
        ("compatible", [{}], ["compatible", "compatible"]),
    ],
    ids=["all current", "one upgraded later", "dropouts", "explicit"],
)
def test_experiment_switches_once_all_participants_support_it(requested, totals, expected):
    world = connected_world()
    world.announce(*PARTICIPANTS)
    quorum = len(PARTICIPANTS) - len(totals[0].get("missing", ()))
    request = {
        "participants": PARTICIPANTS,
        "k_of_n": quorum,
        "update_type": UpdateType.SUM,
        "rounds": 4,
    }
    starts = deliver_starts(world, start_experiment(world, sum_encoding=requested, **request))
    for total in totals:
        starts += deliver_starts(world, finish_sum(world, starts[-1].round_id, **total))
    assert [start.sum_encoding for start in starts] == expected
