"""Attribution follows an experiment into its rounds, and only its owner stops it."""

from roost.chassis.effects import Publish
from roost.coordinator.core.events import (
    ExperimentRequested,
    ExperimentStopRequested,
    RoundRequested,
)
from roost.protocol.round.messages import ExperimentStatus, RoundStart
from roost.wire.requester import COPY_PROPERTY, Requester

from tests.coordinator.core.test_experiments import START, lively, order
from tests.coordinator.core.test_step_assignment import FITS
from tests.coordinator.world import World, sha
from tests.support.audit import ADA, BOB, CLEO

ADAS_START = f"tasks/by/analyst/ada/{START}"


def begin_as(world: World, user: Requester, **fields: object) -> None:
    """Request an experiment under a user's name."""
    request = order(**fields)
    payload = request.encode().decode()
    world.happen(ExperimentRequested(world.now, request, payload, sha(payload), user))


def test_rounds_are_requested_and_resent_under_the_users_name() -> None:
    """Observers of the ordinary topic get one marked copy (AUDIT-005, AUDIT-006)."""
    world = lively()
    begin_as(world, ADA, **FITS)
    (payload,) = world.told(ADAS_START)
    start = RoundStart.decode(payload)
    assert start.steps
    for user in (ADA, BOB):
        world.happen(
            RoundRequested(world.now, start, payload.decode(), sha(payload.decode()), user)
        )
    world.pass_time(20)
    assert len(world.told(ADAS_START)) > 1, "no task appeared, so the request is resent"
    (copy,) = (message for message in world.of(Publish) if message.topic == START)
    assert (copy.payload, copy.properties) == (payload, ((COPY_PROPERTY, "ada"),))


def test_an_analyst_cannot_stop_another_users_experiment() -> None:
    """AUDIT-011."""
    world = lively()
    begin_as(world, ADA)
    assert world.experiment("e").requested_by == "ada"
    world.happen(ExperimentStopRequested(world.now, "e", "stop", BOB))
    assert world.experiment("e").state is ExperimentStatus.RUNNING
    assert world.status().refusals == {"forbidden": 1}
    world.happen(ExperimentStopRequested(world.now, "e", "stop", CLEO))
    assert world.experiment("e").state is not ExperimentStatus.RUNNING


def test_rounds_of_a_shared_credential_stay_on_the_ordinary_topic() -> None:
    """The requests need no copy and keep their label when resent (AUDIT-007)."""
    world, shared = lively(), Requester.parse("operator/operator")
    begin_as(world, shared, **FITS)
    (payload,) = world.told(START)
    text = payload.decode()
    world.happen(RoundRequested(world.now, RoundStart.decode(payload), text, sha(text), shared))
    world.pass_time(20)
    starts = [message for message in world.of(Publish) if message.topic.endswith(START)]
    assert len(starts) > 1
    assert {(m.topic, m.properties) for m in starts} == {(START, (("sent-by", "operator"),))}
