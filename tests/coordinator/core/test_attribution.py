"""Attribution follows an experiment into its rounds, and only its owner stops it."""

from roost.chassis.effects import Publish
from roost.coordinator.core.events import (
    ExperimentRequested,
    ExperimentStopRequested,
    RoundRequested,
)
from roost.protocol.round.messages import ExperimentStatus, RoundStart
from roost.wire.requester import COPY_PROPERTY, Requester

from tests.coordinator.core.test_experiments import START_TOPIC, connected_world, experiment_request
from tests.coordinator.core.test_step_assignment import WORK_TIME_FIELDS
from tests.coordinator.world import World, sha
from tests.support.audit import ADA, BOB, CLEO

ADA_START_TOPIC = f"tasks/by/analyst/ada/{START_TOPIC}"


def start_experiment_as(world: World, user: Requester, **fields: object) -> None:
    """Request an experiment under a user's name."""
    request = experiment_request(**fields)
    payload = request.encode().decode()
    world.handle(ExperimentRequested(world.now, request, payload, sha(payload), user))


def test_rounds_are_requested_and_resent_under_the_users_name() -> None:
    """Observers of the ordinary topic get one marked copy (AUDIT-005, AUDIT-006)."""
    world = connected_world()
    start_experiment_as(world, ADA, **WORK_TIME_FIELDS)
    (payload,) = world.published_on(ADA_START_TOPIC)
    start = RoundStart.decode(payload)
    assert start.steps
    for user in (ADA, BOB):
        world.handle(
            RoundRequested(world.now, start, payload.decode(), sha(payload.decode()), user)
        )
    world.advance_time(20)
    assert len(world.published_on(ADA_START_TOPIC)) > 1, (
        "no task appeared, so the request is resent"
    )
    (copy,) = (message for message in world.effects_of(Publish) if message.topic == START_TOPIC)
    assert (copy.payload, copy.properties) == (payload, ((COPY_PROPERTY, "ada"),))


def test_an_analyst_cannot_stop_another_users_experiment() -> None:
    """The stop is rejected as forbidden, whereas an administrator's stop succeeds (AUDIT-011)."""
    world = connected_world()
    start_experiment_as(world, ADA)
    assert world.experiment("e").requested_by == "ada"
    world.handle(ExperimentStopRequested(world.now, "e", "stop", BOB))
    assert world.experiment("e").state is ExperimentStatus.RUNNING
    assert world.status().refusals == {"forbidden": 1}
    world.handle(ExperimentStopRequested(world.now, "e", "stop", CLEO))
    assert world.experiment("e").state is not ExperimentStatus.RUNNING


def test_rounds_of_a_shared_credential_stay_on_the_ordinary_topic() -> None:
    """The requests need no copy and keep their label when resent (AUDIT-007)."""
    world, shared = connected_world(), Requester.parse("operator/operator")
    start_experiment_as(world, shared, **WORK_TIME_FIELDS)
    (payload,) = world.published_on(START_TOPIC)
    text = payload.decode()
    world.handle(RoundRequested(world.now, RoundStart.decode(payload), text, sha(text), shared))
    world.advance_time(20)
    starts = [
        message for message in world.effects_of(Publish) if message.topic.endswith(START_TOPIC)
    ]
    assert len(starts) > 1
    assert {(m.topic, m.properties) for m in starts} == {(START_TOPIC, (("sent-by", "operator"),))}
