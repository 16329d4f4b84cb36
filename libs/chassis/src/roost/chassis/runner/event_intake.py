"""Event intake: decodes messages, calls the core, and collects the changes in a batch.

A decision is atomic, because all of it is checked for storage before any of it is applied. An event
that cannot be decoded, makes the core raise, or cannot be serialized changes nothing and is
dead-lettered.
"""

import hashlib
from collections.abc import Callable
from functools import cache
from typing import Any, Final, TypeAlias

from roost.chassis.audit import Auditor
from roost.chassis.clock import Clock
from roost.chassis.core import (
    Connected,
    Core,
    DeadLettered,
    Decision,
    Disconnected,
    Key,
    TimerFired,
)
from roost.chassis.effects import ClearTimer, Note, SetTimer, note
from roost.chassis.errors import SerializationError
from roost.chassis.log_text import SUMMARY
from roost.chassis.logs import get_logger
from roost.chassis.metrics import Metrics
from roost.chassis.received_message import (
    ReceivedMessage,
    require_supported_release,
    resolve_requester,
)
from roost.chassis.runner.commit import CommitBatch
from roost.chassis.runner.queue import EffectResult, InternalEvent, QueuedMessage, StopRequest
from roost.chassis.runner.states import EntityStates, Timers
from roost.chassis.storage.disk_faults import is_storage_error
from roost.chassis.storage.serialization import OutboxRow, Serializer, StorableState
from roost.chassis.wall_time import STATE_KEY, ClockSteps
from roost.wire.refusal import SET_ASIDE, RejectedError, sanitize_text

_MAX_EVENT_CHARS: Final = 10_000
_MAX_REASON_CHARS: Final = 300

Decode: TypeAlias = Callable[[ReceivedMessage, float], Any]
"""A function from a message and its time to an event, or None to skip it. May raise Refused."""

_Serialized: TypeAlias = tuple[dict[Key, StorableState | None], list[OutboxRow | None]]
"""A decision's serialized states and effects."""


class EventIntake:
    """A builder of change batches from queued events. It stores, sends and acknowledges nothing.

    Attributes:
        decode: Converts messages to events.
        auditor: Derives audit records from decisions, unless it is None.
        serves_clients: Whether to reject clients of unsupported releases. A device must not,
            because it may be behind them.
        read_clock_steps: Returns the steps of the wall clock; None if the clock is simulated.
        timers: All pending timers.
        heard_at: The last time the queue was fully drained, or None if it never was.
    """

    def __init__(
        self,
        core: Core,
        states: EntityStates,
        bodies: Serializer,
        decode: Decode,
        clock: Clock,
        metrics: Metrics,
    ) -> None:
        """Initialize the intake.

        Args:
            core: The service's decision logic.
            states: The states the core reads. Updated immediately, so the next event sees them.
            bodies: Serializes the core's decisions.
            decode: Converts messages to events.
            clock: Returns Unix seconds.
            metrics: Counts messages and events.
        """
        self._core, self._states, self.decode = core, states, decode
        self._bodies = bodies
        self._clock, self._metrics = clock, metrics
        self._accepted = metrics.messages.labels("accepted")
        self._event_counter = cache(metrics.events.labels)  # The lookup costs more than a count.
        self._log = get_logger()
        self.auditor: Auditor | None = None
        self.serves_clients = False
        self.read_clock_steps: Callable[[], ClockSteps] | None = None
        self.timers = Timers({})
        self.heard_at: float | None = None
        self._passing: set[str] = set()

    def take(self, item: Any, batch: CommitBatch) -> None:
        """Process one queued message, event or effect result, and add its changes to the batch.

        Raises:
            OSError: If the payload could not be saved. The item must be retried.
            MemoryError: If memory runs out. The process must exit, and messages are redelivered.
        """
        match item:
            case QueuedMessage(received, token):
                message, event = self._decoded(received, batch)
                batch.tokens.append(token)
                if event is not None:
                    self._handle(event, batch, message)
            case InternalEvent(event):
                if isinstance(event, Connected | Disconnected):
                    batch.republish = isinstance(event, Connected) or batch.republish
                    self._metrics.connected.set(isinstance(event, Connected))
                self._handle(event, batch)
            case EffectResult():
                self._take_performed(item, batch)
            case StopRequest():
                batch.stops = True

    def dead_letter_poison(self, message: QueuedMessage, batch: CommitBatch, deaths: int) -> None:
        """Dead-letter a message without decoding it, because ``deaths`` processes crashed on it."""
        batch.tokens.append(message.token)
        self._metrics.messages.labels("failed").inc()
        reason = f"the service crashed {deaths} times while processing this message"
        self._dead_letter(None, reason, batch, message.received)

    def fire_timers(self, batch: CommitBatch, limit: int) -> None:
        """Fire up to ``limit`` timers that are due."""
        now = self._clock()
        for at, key in self.timers.due(now, limit):
            if not self.timers.take(key, at):
                continue  # An earlier timer's handler cleared or rescheduled it.
            self._forget(key, batch)
            self._handle(TimerFired(now, key, self.heard_at), batch)

    def _take_performed(self, performed: EffectResult, batch: CommitBatch) -> None:
        if performed.entry is not None:
            batch.done.append(performed.entry)
        if performed.problem is not None and performed.entry is not None:
            self._note(note("effect.failed", "error", "effect", problem=performed.problem))
            batch.dead_letters.append(
                (self._clock(), _safe_repr(performed.given_up), performed.problem)
            )
        for event in performed.events:
            self._handle(event, batch)

    def _decoded(
        self, received: ReceivedMessage, batch: CommitBatch
    ) -> tuple[ReceivedMessage | None, Any]:
        """Return a message under its ordinary topic, and its event or None."""
        try:
            if self.serves_clients:
                require_supported_release(received)
            message = resolve_requester(received)
            event = None if message is None else self.decode(message, self._clock())
        except RejectedError as error:
            self._metrics.messages.labels("refused").inc()
            reason = error.refusal.name
            self._note(
                note("message.refused", "warning", reason, topic=received.topic, why=str(error))
            )
            return None, None
        except Exception as error:
            if _is_host_error(error):
                raise
            self._metrics.messages.labels("failed").inc()
            self._dead_letter(None, repr(error), batch, received, error)
            return None, None
        self._accepted.inc()
        return message, event

    def _handle(
        self, event: Any, batch: CommitBatch, received: ReceivedMessage | None = None
    ) -> None:
        if self.read_clock_steps is not None:
            self._states.put(STATE_KEY, self.read_clock_steps())
        try:
            decision = self._core.handle(event, self._states)
            written = self._write(decision)
            if self.auditor is not None:  # If it fails, the decision does not take effect.
                batch.audit += tuple(self.auditor(event, received, decision, self._states))
        except Exception as error:
            if isinstance(error, MemoryError):
                raise
            reason = str(error) if isinstance(error, SerializationError) else repr(error)
            self._dead_letter(event, reason, batch, received, error)
        else:
            self._apply(decision, written, batch)

    def _write(self, decision: Decision) -> _Serialized:
        """Serialize the state changes and effects that the core returned for one event.

        Raises:
            SerializationError: If any part cannot be serialized. The whole decision is then
                discarded.
        """
        in_memory = self._states.in_memory
        bodies = {
            key: None if state is None else self._bodies.check_state(key, state, in_memory(key))
            for key, state in decision.puts.items()
            if key[0] not in self._core.volatile
        }
        rows = [
            None if isinstance(effect, Note) else self._bodies.dump_effect(effect)
            for effect in decision.effects
        ]
        return bodies, rows

    def _apply(self, decision: Decision, written: _Serialized, batch: CommitBatch) -> None:
        bodies, rows = written
        for key, state in decision.puts.items():
            self._states.put(key, state)
        batch.puts.update(bodies)
        for effect, row in zip(decision.effects, rows, strict=True):
            match effect:
                case SetTimer(key=timer, at=at, durable=durable):
                    self.timers.set(timer, at)
                    if durable:
                        batch.timers[timer] = at
                    else:
                        self._passing.add(timer)
                case ClearTimer(key=timer):
                    if self.timers.clear(timer):
                        self._forget(timer, batch)
                case Note():
                    self._note(effect)
                case _:
                    batch.effects.append(effect)
                    batch.rows.append(row)

    def _dead_letter(
        self,
        event: Any,
        why: str,
        batch: CommitBatch,
        received: ReceivedMessage | None,
        error: Exception | None = None,
    ) -> None:
        """Dead-letter an event for inspection, and notify the core so that it can report it."""
        at, why = self._clock(), sanitize_text(why[:_MAX_REASON_CHARS])
        kind = type(event if event is not None else received).__name__
        log_fields: dict[str, Any] = {"event_type": kind}
        if received is not None:
            sha256 = hashlib.sha256(received.payload).hexdigest()
            topic = sanitize_text(received.topic[:_MAX_REASON_CHARS])
            log_fields |= {"topic": topic, "bytes": len(received.payload), "sha256": sha256}
        fix = SET_ASIDE.cure
        self._log.error("event.set_aside", **log_fields, why=why, cure=fix, exc_info=error)
        text = " ".join(f"{name}={value}" for name, value in log_fields.items())
        item = event if event is not None else received
        batch.dead_letters.append((at, f"{text}: {_safe_repr(item)}"[:_MAX_EVENT_CHARS], why))
        self._metrics.events.labels("event.set_aside", kind).inc()
        if not isinstance(event, DeadLettered):
            self._handle(DeadLettered(at, f"{text}: {why}"), batch)

    def _forget(self, timer: str, batch: CommitBatch) -> None:
        """Delete a fired or cleared timer from the store, if it was durable."""
        if timer in self._passing:
            self._passing.discard(timer)
        else:
            batch.timers[timer] = None

    def _note(self, note_: Note) -> None:
        self._event_counter(note_.event, note_.reason or "").inc()
        log_note(self._log, note_)


def log_note(log: Any, note_: Note) -> None:
    """Write a note to a structlog logger."""
    fields = dict(note_.fields)
    if note_.reason is not None:
        fields["reason"] = note_.reason
    if note_.summary:
        fields[SUMMARY] = {"reason": note_.reason, **dict(note_.summary)}
    getattr(log, note_.level)(note_.event, **fields)


def _is_host_error(error: Exception) -> bool:
    """Return whether an error comes from the machine, not the message, so a retry may succeed."""
    return isinstance(error, MemoryError) or (
        isinstance(error, OSError) and is_storage_error(error)
    )


def _safe_repr(what: object) -> str:
    """Return a truncated, storable representation of a dead-lettered item."""
    try:
        text = repr(what)
    except Exception as error:  # noqa: BLE001 - it may have failed for being nested too deeply
        text = f"a {type(what).__name__} that cannot be shown: {type(error).__name__}"
    return text[:_MAX_EVENT_CHARS].encode(errors="backslashreplace").decode()
