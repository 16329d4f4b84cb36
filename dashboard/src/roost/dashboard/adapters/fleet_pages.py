"""Completion of the dashboard's view of a large fleet from the manager's pages (TASK-275)."""

import secrets
from collections.abc import Callable
from contextlib import suppress
from typing import Final

from roost.chassis.clock import Clock
from roost.chassis.effects import Publish
from roost.chassis.ports import AckToken, SessionPort
from roost.chassis.received_message import ReceivedMessage
from roost.protocol.task.fleet import FleetDirectory, FleetPage
from roost.protocol.task.fleet_follower import FleetFollower
from roost.protocol.task.presence import TELEMETRY_RETENTION_PERIODS, Telemetry
from roost.protocol.task.topics import FLEET_DIRECTORY, FLEET_PAGE, FLEET_QUERY, TELEMETRY
from roost.wire.refusal import RejectedError

_QUERY_EXPIRY_S: Final = 60.0
_DEFAULT_PERIOD_S: Final = 10.0


class FleetPages:
    """The subscriber to the manager's directory. It runs on the network thread.

    Attributes:
        follower: The position in the directory. Pass it every message that arrives directly.
    """

    def __init__(
        self,
        session: SessionPort,
        clock: Clock,
        user: str,
        apply: Callable[[ReceivedMessage], None],
    ) -> None:
        """Subscribe, and call `apply` with each proplet message that the pages contain."""
        self.follower = FleetFollower(secrets.token_hex(8), with_states=True)
        self._session, self._clock, self._apply = session, clock, apply
        self._query_topic, self._generation = FLEET_QUERY.format(client=user), 0
        session.subscribe((FLEET_DIRECTORY.template, FLEET_PAGE.format(client=user)), self._receive)

    def _receive(self, received: ReceivedMessage, token: AckToken) -> None:
        self._session.ack(token)
        if self._generation != self._session.generation:
            self._generation = self._session.generation
            self.follower.restart()  # The read model evicts what a new connection does not deliver.
        with suppress(RejectedError):
            self._follow(received, self._clock())

    def _follow(self, received: ReceivedMessage, at: float) -> None:
        payloads: dict[str, bytes] = {}
        if received.topic == FLEET_DIRECTORY.template:
            query = self.follower.on_directory(FleetDirectory.decode(received.payload), at)
        else:
            payloads, query = self.follower.on_page(FleetPage.decode(received.payload), at)
        if query is not None:
            self._session.publish(
                Publish(self._query_topic, query.encode(), expiry_s=_QUERY_EXPIRY_S)
            )
        for topic, payload in payloads.items():
            self._apply(
                ReceivedMessage(topic, payload, retain=True, expiry_s=_expiry_s(topic, payload))
            )


def _expiry_s(topic: str, payload: bytes) -> float | None:
    """Return the longest time for which the broker retains a message, or None for no limit."""
    if TELEMETRY.match(topic) is None:
        return None
    return (Telemetry.decode(payload).period_s or _DEFAULT_PERIOD_S) * TELEMETRY_RETENTION_PERIODS
