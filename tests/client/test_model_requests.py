"""Whose answer it is that a command takes for its own: rollbacks and adoptions among others'."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

import pytest
from roost.chassis.received_message import ReceivedMessage
from roost.client.errors import RoostError
from roost.client.models import delegate_versioning_to_coordinator, roll_back
from roost.client.mqtt.connection import BrokerConnection
from roost.protocol.round.messages import (
    CoordinatorState,
    ModelIndex,
    ModelLine,
    ModelVersion,
    Rollback,
)
from roost.protocol.round.refusals import UNKNOWN_LINEAGE, UNKNOWN_VERSION
from roost.protocol.round.topics import COORDINATOR_STATE, MODEL_INDEX
from roost.wire.ids import derive_id
from roost.wire.message import Message

from tests.support.model_versions import version

WRONG = f"{UNKNOWN_VERSION.name} ({UNKNOWN_VERSION.code}): m cannot be adopted at 1: it is at 2."
FOREIGN = f"{UNKNOWN_LINEAGE.name} ({UNKNOWN_LINEAGE.code}): m is at version 2, made elsewhere."


def index(*versions: ModelVersion) -> ReceivedMessage:
    """Return an index of ``m`` that has just been published."""
    line = ModelLine(latest=versions[-1].version, versions=versions)
    return ReceivedMessage(MODEL_INDEX.template, ModelIndex(models={"m": line}).encode())


def told(state: CoordinatorState) -> ReceivedMessage:
    """Return a coordinator's state that has just been published."""
    return ReceivedMessage(COORDINATOR_STATE.template, state.encode())


class Broker:
    """Keeps one state of the coordinator, and hands out what comes after an order."""

    def __init__(self, kept: CoordinatorState, *coming: ReceivedMessage) -> None:
        self._kept = kept
        self.coming = list(coming)
        self.ordered: list[Any] = []

    def retained(self, _topic: str) -> ReceivedMessage:
        """Return the coordinator's state as it was before."""
        return told(self._kept)

    def subscribe(self, *_topics: str) -> None:
        """All that comes is in the inbox anyway."""

    def publish(self, _topic: str, message: Message) -> None:
        """Take an order."""
        self.ordered.append(message)

    def next(self, _timeout_s: float) -> ReceivedMessage | None:
        """Return what comes next."""
        return self.coming.pop(0) if self.coming else None

    await_message = BrokerConnection.await_message


def wire_to(kept: CoordinatorState, coming: Iterable[ReceivedMessage]) -> Any:
    """Return a connection to such a broker."""
    return Broker(kept, *coming)


def test_rollback_ignores_a_version_created_by_a_concurrent_round() -> None:
    wire = wire_to(CoordinatorState(), [])
    wire.publish = lambda _topic, order: _answer(wire, order)

    def _answer(broker: Broker, order: Rollback) -> None:
        assert order.rollback_id is not None
        old, rounds = version(2, "r-1"), version(3, "r-2")
        mine = version(4, derive_id("rollback", order.rollback_id))
        broker.coming += [index(old, rounds), index(old, rounds, mine)]

    assert roll_back(wire, version(1, "r-0"), "m", 5.0).version == 4


def test_rejected_rollback_raises_immediately_with_the_reason() -> None:
    state = CoordinatorState(refusals={UNKNOWN_LINEAGE.name: 1}, last_refusal=FOREIGN)
    wire = wire_to(CoordinatorState(), [told(state)])
    with pytest.raises(RoostError, match="made elsewhere") as refused:
        roll_back(wire, version(1, "r-0"), "m", 5.0)
    assert refused.value.details == {"code": UNKNOWN_LINEAGE.code}


def test_adoption_ignores_an_earlier_rejection() -> None:
    """The last refusal stays on the coordinator's state, and comes again with each change."""
    before = CoordinatorState(
        unadopted=("m",), refusals={UNKNOWN_VERSION.name: 1}, last_refusal=WRONG
    )
    wire = wire_to(before, [told(before.model_copy(update={"unadopted": ()}))])
    assert delegate_versioning_to_coordinator(wire, version(2, "r-1"), "m", 5.0)
    again = before.model_copy(update={"refusals": {UNKNOWN_VERSION.name: 2}})
    with pytest.raises(RoostError, match="cannot be adopted"):
        delegate_versioning_to_coordinator(
            wire_to(before, [told(again)]), version(1, "r-0"), "m", 5.0
        )
