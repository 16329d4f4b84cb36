"""A command that follows its own experiment is not ended by the refusal of another request."""

import pytest
from roost.chassis.effects import Publish
from roost.client.errors import RoostError
from roost.client.state import watch
from roost.protocol.round.messages import CoordinatorState
from roost.protocol.round.topics import COORDINATOR_STATE
from roost.wire import refusal

from tests.dashboard.conftest import DashboardHarness
from tests.dashboard.messages import experiment

FORBIDDEN = CoordinatorState(
    refusals={"forbidden": 1},
    last_refusal=f"forbidden ({refusal.FORBIDDEN.code}): eve may not stop experiment 'e'",
)


def follow_start(*messages, retained=None):
    """Return the states that `start` follows if the coordinator responds with these messages."""
    harness = DashboardHarness()
    if retained is not None:
        harness.broker.route(Publish(COORDINATOR_STATE.template, retained.encode(), retain=True))

    def respond():
        for message in messages:
            is_state = isinstance(message, CoordinatorState)
            topic = COORDINATOR_STATE.template if is_state else message.topic
            harness.broker.route(Publish(topic, message.encode() if is_state else message.payload))

    with harness.watch.sharing.wire() as wire:
        watch.subscribe_experiment(wire, "e")
        return [state.state for state in watch.experiment_changes(wire, "e", 30, order=respond)]


def test_refused_stop_of_another_user_does_not_end_an_attached_start():
    states = follow_start(experiment("e"), FORBIDDEN, experiment("e", "completed"))
    assert states == ["running", "completed"]


def test_refusal_of_the_start_itself_still_ends_it():
    with pytest.raises(RoostError, match="forbidden"):
        follow_start(FORBIDDEN)


def test_stop_that_was_refused_before_the_start_does_not_end_it():
    """The coordinator repeats its last refusal when it lists the new experiment."""
    text = "bad_experiment (305): cannot stop unknown experiment 'e'"
    state = CoordinatorState(refusals={"bad_experiment": 1}, last_refusal=text)
    assert follow_start(state, experiment("e", "completed"), retained=state) == ["completed"]
