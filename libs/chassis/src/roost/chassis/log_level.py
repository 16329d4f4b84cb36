"""Temporary changes to a running service's log level, requested by operators (WIRE-070 ff.)."""

import threading
from collections.abc import Callable
from typing import Final, Protocol

from roost.chassis.effects import Publish
from roost.chassis.handwritten import decode_request
from roost.chassis.logs import get_logger, set_level
from roost.chassis.metrics import Metrics
from roost.chassis.ports import AckToken, SessionPort
from roost.chassis.received_message import ReceivedMessage
from roost.wire.refusal import RETAINED_REQUEST, RejectedError
from roost.wire.service_messages import (
    LOG_LEVEL,
    LOG_LEVEL_NOW,
    MAX_DENIED_TOPICS,
    Level,
    LogLevelNow,
    SetLogLevel,
)

_REPLY_EXPIRY_S: Final = 60.0


class ScheduledCall(Protocol):
    """A scheduled one-time call that can be cancelled."""

    def cancel(self) -> None:
        """Cancel the call."""


class ReadProbe(Protocol):
    """A connection that can test what the broker lets it read."""

    probe_delivered: bool

    def probe_read_access(self, topic: str) -> None:
        """Request a topic's retained message, and set `probe_delivered` if it arrives."""


def call_later(seconds: float, callback: Callable[[], None]) -> ScheduledCall:
    """Schedule a call on a daemon thread after a delay."""
    timer = threading.Timer(seconds, callback)
    timer.daemon = True
    timer.start()
    return timer


class LogLevelController:
    """A thread-safe handler of log level requests.

    The level is not persisted: after a restart, the configured level applies.
    """

    def __init__(
        self,
        name: str,
        level: str,
        session: SessionPort,
        metrics: Metrics,
        later: Callable[[float, Callable[[], None]], ScheduledCall] = call_later,
        place: str | None = None,
        *,
        denied_topics: Callable[[], tuple[str, ...]] = tuple,
        probe: ReadProbe | None = None,
    ) -> None:
        """Subscribe to log level requests.

        Args:
            name: The service's name. For a proplet, this is its ID.
            level: The configured log level.
            session: The connection.
            metrics: Counts accepted and rejected requests.
            later: Schedules a call after a number of seconds.
            place: The service's host and state folder, included in replies to identify it.
            denied_topics: Returns the topics that the broker denies, which replies also include.
            probe: Tests whether the service can read a topic, or None to ignore such requests.
        """
        self._name, self._usual = name, Level(level)
        self._shown, self._place = self._usual, place
        self._session, self._metrics, self._later = session, metrics, later
        self._denied_topics, self._probe = denied_topics, probe
        self._lock = threading.Lock()
        self._alarm: ScheduledCall | None = None
        self._order = 0
        session.subscribe(LOG_LEVEL.format(service=name), self._receive, as_published=True)

    def _receive(self, received: ReceivedMessage, token: AckToken) -> None:
        # Acknowledge immediately: a request has no effect beyond this process anyway.
        self._session.ack(token)
        try:
            request = _read(received)
        except RejectedError as error:
            self._metrics.messages.labels("refused").inc()
            get_logger().warning(
                "message.refused", topic=received.topic, why=str(error), reason=error.refusal.name
            )
            return
        self._metrics.messages.labels("accepted").inc()
        self._apply_request(request)

    def _apply_request(self, order: SetLogLevel) -> None:
        with self._lock:
            if order.ask:
                if order.probe and self._probe is not None:
                    self._probe.probe_read_access(order.probe)
                self._reply(None)
                return
            self._order += 1
            if self._alarm is not None:
                self._alarm.cancel()
                self._alarm = None
            if order.level is None:
                self._set_level(self._usual, None)
                return
            sequence = self._order
            self._alarm = self._later(order.for_s, lambda: self._restore(sequence))
            self._set_level(order.level, order.for_s)

    def _restore(self, order: int) -> None:
        with self._lock:
            if order == self._order:  # Otherwise a newer request arrived as this timer fired.
                self._alarm = None
                self._set_level(self._usual, None)

    def _set_level(self, level: Level, for_s: float | None) -> None:
        # Log the change whatever the old and new levels are. The field name `level` is reserved.
        set_level(Level.INFO)
        get_logger().info("log.level_changed", now=level.value, for_s=for_s)
        set_level(level)
        self._shown = level
        self._reply(for_s)

    def _reply(self, for_s: float | None) -> None:
        is_delivered = self._probe is not None and self._probe.probe_delivered
        reply = LogLevelNow(
            service=self._name,
            level=self._shown,
            for_s=for_s,
            place=self._place,
            denied_topics=self._denied_topics()[:MAX_DENIED_TOPICS] or None,
            probe_delivered=is_delivered or None,
        )
        topic = LOG_LEVEL_NOW.format(service=self._name)
        self._session.publish(
            Publish(topic, reply.encode(), expiry_s=_REPLY_EXPIRY_S, durable=False)
        )


def _read(received: ReceivedMessage) -> SetLogLevel:
    if received.retain:
        raise RejectedError(
            RETAINED_REQUEST, "a retained request would be repeated after every reconnect"
        )
    return decode_request(SetLogLevel, received.payload)
