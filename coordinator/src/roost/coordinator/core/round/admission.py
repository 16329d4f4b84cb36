"""The decisions without which the manager launches no task for a round (BIND-028)."""

from typing import Final

from roost.chassis.effects import Publish
from roost.chassis.pending_changes import Kind
from roost.coordinator.core.round.retry_limits import MAX_RETRIES
from roost.coordinator.core.state_changes import StateChanges
from roost.coordinator.core.states import RoundBindings
from roost.protocol.round.messages import RoundStart
from roost.protocol.round.topics import COORDINATOR, ROUND_EVALUATE, ROUND_START
from roost.protocol.task.topics import CONSUMER, CONSUMER_DECISION
from roost.protocol.task.workloads import LaunchConsumer, LaunchDecision

KIND: Final[Kind[RoundBindings]] = Kind("bindings")
_DECISION_EXPIRY_S: Final = 60.0


def round_bindings(changes: StateChanges) -> RoundBindings:
    """Return how the manager handles start requests, as far as it has published that."""
    return changes.get(KIND, "") or RoundBindings()


def find_default_error(changes: StateChanges, topic: str, start: RoundStart) -> str | None:
    """Return an error message if only the binding's default requests secure aggregation."""
    if (
        "update_type" in start.model_fields_set
        or topic not in round_bindings(changes).summed_topics
    ):
        return None
    return (
        f'the binding of {topic} sets defaults.update_type = "sum", but only a request can enable '
        'secure aggregation; add "update_type": "sum" (--secure-aggregation), or remove the default'
    )


def announce(changes: StateChanges) -> None:
    """Announce that this coordinator decides on every start request."""
    payload = LaunchConsumer(confirms=(ROUND_START.template, ROUND_EVALUATE.template)).encode()
    changes.emit(
        Publish(CONSUMER.format(consumer=COORDINATOR), payload, retain=True, durable=False)
    )


def decide(changes: StateChanges, sha256: str, *, accepted: bool) -> None:
    """Accept or decline the start request with this digest, if the manager waits for decisions."""
    if round_bindings(changes).confirmed_topics:
        topic = CONSUMER_DECISION.format(consumer=COORDINATOR)
        retries = MAX_RETRIES if accepted else None
        payload = LaunchDecision(sha256=sha256, accepted=accepted, retries=retries).encode()
        changes.emit(Publish(topic, payload, expiry_s=_DECISION_EXPIRY_S, durable=False))
