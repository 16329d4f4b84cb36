"""The production alias: moves, retention and recovery."""

import itertools
from dataclasses import replace

import pytest
from roost.chassis.core import Disconnected
from roost.chassis.wall_time import STATE_KEY, ClockSteps
from roost.model_server.core.effects import PublishAlias, PublishIndex, PublishManifest
from roost.model_server.core.events import OperatorRequestReceived
from roost.protocol.round.messages import ModelRequest

from tests.support.audit import ADA

from .test_operator_requests import request
from .world import MB, CoreHarness

NAME, ALIAS = "global_model", "fl/models/production/global_model"
IDS = itertools.count()


def promote(core, *versions, **more):
    sent = ModelRequest(
        action="promote", request_id=f"p{next(IDS)}", name=NAME, versions=versions, **more
    )
    core.handle(OperatorRequestReceived(10.0, sent, ADA))
    return core.index.find_outcome(sent.request_id)


def with_versions(count=4, **limits):
    core = CoreHarness(**limits)
    core.add(*[100] * count)
    return core


def test_the_alias_moves_both_ways_with_a_bounded_history():
    """MODEL-100."""
    core = with_versions()
    assert core.index.models[NAME].production is None
    for number in (*[1, 2] * 12, 1, 1):
        promote(core, number, reason="drift")
    line = core.index.models[NAME]
    assert (line.production.version, line.latest, line.promotion_sequence) == (1, 3, 25)
    assert len(line.promotions) == 20
    assert (
        line.find_promotion(core.version(2).sha256).describe() == "promoted manually by ada: drift"
    )
    assert core.index.requests is None, "released clients cannot parse the action"
    published = [type(e) for e in core.effects if isinstance(e, PublishAlias | PublishIndex)]
    assert published[-2:] == [PublishAlias, PublishIndex]


@pytest.mark.parametrize(
    ("versions", "sequence", "reason"),
    [
        ((2,), 0, "stale_evidence"),
        ((9,), 1, "no version 9"),
        ((2, 3), 1, "only one"),
        ((4,), 1, "still being published"),
    ],
)
def test_a_rejected_request_leaves_the_alias(versions, sequence, reason):
    """MODEL-101."""
    core = with_versions()
    promote(core, 1, if_sequence=0)
    core.hold = True
    core.add(100)
    assert reason in promote(core, *versions, if_sequence=sequence).reason
    assert core.index.models[NAME].production.version == 1


def test_the_current_and_previous_targets_are_kept():
    """MODEL-102."""
    core = with_versions(keep=3)
    for number in (1, 3, 2):
        promote(core, number)
    core.add(*[100] * 5)
    assert core.numbers() == [0, 2, 3, 6, 7, 8]
    assert "previous production" in request(core, "delete", versions=(3,)).reason


def test_the_parent_of_a_final_fit_in_production_is_kept():
    """SERIES-031."""
    core = with_versions(keep=3)
    key = "version", f"{NAME}/3"
    core.states.put(key, replace(core.version(3), publish_id="e:0001.final", parent=2))
    promote(core, 3)
    core.add(*[100] * 5)
    assert core.numbers() == [0, 2, 3, 6, 7, 8]


def test_the_alias_stops_announcing_withdrawn_chunks():
    core = CoreHarness(broker_bytes=3 * MB)
    core.add(2 * MB)
    promote(core, 0)
    core.add(2 * MB)
    assert PublishManifest(ALIAS, core.version(0).manifest) in core.effects


def test_a_restored_backup_keeps_later_promotions():
    """MODEL-103."""
    core, restored = with_versions(), with_versions()
    promote(core, 3)
    promote(restored, 3)
    older = core.text
    core.handle(Disconnected(5.0))
    promote(core, 1)
    assert core.connect(older)[0].promoted == (f"{NAME}/1",)
    assert restored.connect(core.text)[0].promoted == (f"{NAME}/1",)


def test_a_deleted_models_alias_does_not_return():
    """MODEL-103."""
    core = with_versions()
    promote(core, 2)
    promote(core, 1)
    older = core.text
    request(core, "delete")
    core.files = 0  # The new model has the same files.
    core.add(100, 100)
    assert ALIAS in core.connect(older)[0].stale
    assert core.index.models[NAME].production is None
    promote(core, 0)
    assert core.connect(older)[0].promoted == (f"{NAME}/0",)


def test_promotion_is_dated_by_the_wall_clock():
    """WIRE-068."""
    core = with_versions()
    core.states.put(STATE_KEY, ClockSteps(((0, 3600),)))
    promote(core, 1)
    assert core.index.models[NAME].promotions[-1].time == "1970-01-01T01:00:10+00:00"
