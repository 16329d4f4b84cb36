"""Effects that any core may return. The runner performs them after the commit.

A core's other effects are its own frozen dataclasses with a ``lane``. Effects in the same lane run
sequentially. Every effect must be idempotent, because a crash between performing it and marking it
done makes it run again.

An effect with ``ahead = True`` starts while its decision is still being committed, which hides the
disk latency. Use it only for effects that just read or compute, or that are harmless if the process
exits before the commit and handles the event again.
"""

from dataclasses import dataclass
from typing import Any, Literal, Protocol, TypeAlias, runtime_checkable

Level: TypeAlias = Literal["debug", "info", "warning", "error"]


@dataclass(frozen=True, slots=True)
class Publish:
    """An effect that publishes one message at QoS 1. It completes when the broker acknowledges it.

    Attributes:
        topic: The topic, without the configured prefix.
        payload: The payload. An empty payload with ``retain`` clears the topic.
        retain: Whether the broker retains the message. If ``durable``, it is also stored and
            republished after every reconnect, because a broker may lose it.
        expiry_s: MQTT 5 message expiry in seconds, or None for no expiry.
        content_type: MQTT 5 content type.
        correlation: MQTT 5 correlation data.
        properties: MQTT 5 user properties, in order.
        durable: If False, the message is sent once after the commit, and not journaled or retried.
        tell: If set, the core receives ``Published(tell)`` when the broker responds.
        ahead: Whether a message that is not ``durable`` is sent before the commit, so that no
            other effect that runs ahead overtakes it. It waits for the commit if an earlier
            message on its topic does.
    """

    topic: str
    payload: bytes = b""
    retain: bool = False
    expiry_s: float | None = None
    content_type: str | None = None
    correlation: bytes | None = None
    properties: tuple[tuple[str, str], ...] = ()
    durable: bool = True
    tell: str | None = None
    ahead: bool = False


@dataclass(frozen=True, slots=True)
class SetTimer:
    """An effect that schedules ``TimerFired(key)``, replacing any timer with the same key.

    Attributes:
        key: The timer's key.
        at: When to fire, in Unix seconds on this service's clock.
        durable: If False, the timer needs no commit and is lost when the process exits. Always
            use the same value for a given key.
    """

    key: str
    at: float
    durable: bool = True


@dataclass(frozen=True, slots=True)
class ClearTimer:
    """An effect that cancels the timer with this key, if there is one."""

    key: str


@dataclass(frozen=True, slots=True)
class Note:
    """An effect that logs an event and counts it in ``roost_events_total{event,reason}``.

    Notes are not journaled.

    Attributes:
        event: The event name, in the form ``noun.verb_past``.
        level: The log level.
        reason: The reason code, if something was rejected, ignored or failed.
        fields: Additional log fields, in order.
        summary: The fields that the text format shows instead; empty to show `fields`.
    """

    event: str
    level: Level = "info"
    reason: str | None = None
    fields: tuple[tuple[str, Any], ...] = ()
    summary: tuple[tuple[str, Any], ...] = ()


@runtime_checkable
class ServiceEffect(Protocol):
    """A service-specific effect, journaled as JSON and performed by its registered function."""

    @property
    def lane(self) -> str:
        """The name of the effect's queue (lane). Effects in one lane are performed in order."""


Effect: TypeAlias = Publish | SetTimer | ClearTimer | Note | ServiceEffect


def note(event: str, level: Level = "info", reason: str | None = None, **fields: Any) -> Note:
    """Build a ``Note`` effect, which logs and counts an event, with keywords as log fields."""
    return Note(event, level, reason, tuple(fields.items()))
