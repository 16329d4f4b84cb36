"""Completion of the dashboard's view of a large fleet from the manager's pages (TASK-275)."""

import secrets
import threading
from collections.abc import Callable
from contextlib import suppress
from typing import Final

from roost.chassis.clock import Clock
from roost.chassis.effects import Publish
from roost.chassis.ports import AckToken, SessionPort
from roost.chassis.received_message import ReceivedMessage
from roost.client.errors import NoBroker
from roost.protocol.task.fleet import FleetDirectory, FleetPage
from roost.protocol.task.fleet_follower import FleetFollower
from roost.protocol.task.presence import TELEMETRY_RETENTION_PERIODS, Telemetry
from roost.protocol.task.topics import FLEET_DIRECTORY, FLEET_PAGE, FLEET_QUERY, TELEMETRY
from roost.wire.refusal import RejectedError

_QUERY_EXPIRY_S: Final = 60.0
_DEFAULT_PERIOD_S: Final = 10.0
_COMPLETION_TIMEOUT_S: Final = 3.0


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
        on_recovered: Callable[[], None],
    ) -> None:
        """Subscribe, and call `apply` with each proplet message that the pages contain.

        `on_recovered` is called when the list is complete after `require_complete` has failed.
        """
        self._on_recovered, self._progress = on_recovered, threading.Condition()
        self._total, self._has_failed = 0, False
        self.follower = FleetFollower(secrets.token_hex(8), with_states=True)
        self._session, self._clock, self._apply = session, clock, apply
        self._query_topic, self._generation = FLEET_QUERY.format(client=user), 0
        session.subscribe((FLEET_DIRECTORY.template, FLEET_PAGE.format(client=user)), self._receive)

    def require_complete(self, count_presences: Callable[[], int]) -> None:
        """Wait briefly until no proplets or changes are known to be missing. It is thread-safe.

        Raises:
            NoBroker: If some are still missing.
        """

        def is_complete() -> bool:
            # If the manager does not answer, the retained topics may have supplied the whole list.
            return self._is_current() or (
                not self.follower.is_recovering and count_presences() >= self._total
            )

        with self._progress:
            timeout_s = 0 if self._has_failed else _COMPLETION_TIMEOUT_S
            if not self._progress.wait_for(is_complete, timeout_s):
                self._has_failed = True
                raise NoBroker(
                    "cannot list all devices yet: waiting for the manager's list. Try again "
                    "shortly; if this persists, run `roost doctor`"
                )

    def _is_current(self) -> bool:
        return not self._total or not (self.follower.is_listing or self.follower.is_recovering)

    def _receive(self, received: ReceivedMessage, token: AckToken) -> None:
        self._session.ack(token)
        with self._progress:
            self._handle(received)
            self._progress.notify_all()
            if self._has_failed and self._is_current():
                self._has_failed = False
                self._on_recovered()

    def _handle(self, received: ReceivedMessage) -> None:
        if self._generation != self._session.generation:
            self._generation = self._session.generation
            self.follower.restart()  # The read model evicts what a new connection does not deliver.
        with suppress(RejectedError):
            self._follow(received, self._clock())

    def _follow(self, received: ReceivedMessage, at: float) -> None:
        payloads: dict[str, bytes] = {}
        if received.topic == FLEET_DIRECTORY.template:
            if not received.payload:  # The fleet is small again.
                self._total = 0
                return
            directory = FleetDirectory.decode(received.payload)
            self._total, query = directory.total, self.follower.on_directory(directory, at)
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
