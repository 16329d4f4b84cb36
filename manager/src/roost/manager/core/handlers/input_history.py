"""Detection and repair of a broker's stale copy of a followed topic (TASK-314 ff.).

A broker that is killed comes back with the retained messages of its last save. The manager
therefore stores a fingerprint of each message that a newer one has replaced.
"""

from dataclasses import replace
from typing import Final

from roost.manager.core.changes import ManagerChanges
from roost.manager.core.dispatch.input_pinning import followed_topic
from roost.manager.core.effects import RestoreInput
from roost.manager.core.events import InputChanged, InputCopied, InputOrigin
from roost.manager.core.fleet.alerts import alert_stale_input
from roost.manager.core.handlers.workloads_state import record_rejection
from roost.manager.core.states import FINGERPRINT_DIGITS, INPUT_HISTORY, InputHistory
from roost.protocol.task.refusals import STALE_INPUT
from roost.wire.refusal import RejectedError

MAX_REPLACED: Final = 2000
"""The history's length. It covers a change per second between two saves of Roost's Mosquitto."""


def admit_message(changes: ManagerChanges, event: InputChanged) -> bool:
    """Record a message on a followed topic, and return whether its content counts."""
    history, fingerprint = _load(changes, event.topic), event.fingerprint
    # Without a copy of any content, an old one is better than none.
    is_stale = fingerprint in history.replaced and history.copied is not None
    if event.origin is InputOrigin.ECHO:
        # The manager's copy may have overwritten a message that a user sent at the same time.
        _store(changes, event.topic, replace(history, is_outdated=fingerprint != history.current))
        return False
    if event.origin is InputOrigin.RETAINED and is_stale:
        if not event.has_owner and fingerprint not in (history.copied, history.ignored):
            _report_stale(changes, event)
        _store(changes, event.topic, replace(history, is_outdated=True, ignored=fingerprint))
        return False
    earlier = (*history.replaced, history.current or "")
    updated = InputHistory(
        current=fingerprint,
        copied=history.copied,
        replaced=tuple(old for old in earlier if old not in ("", fingerprint))[-MAX_REPLACED:],
        has_owner=event.has_owner if fingerprint else history.has_owner,
        ignored=history.ignored if fingerprint == history.current else None,
    )
    _store(changes, event.topic, updated)
    return True


def record_copy(changes: ManagerChanges, event: InputCopied) -> None:
    """Record which message the latest content is from. Call this after storing that content."""
    if (history := changes.get(INPUT_HISTORY, event.topic)) is not None:
        _store(changes, event.topic, replace(history, copied=event.fingerprint))


def restore_if_missing(changes: ManagerChanges, topic: str) -> None:
    """Republish a topic's content after a connect, unless the broker has a message there."""
    history = changes.get(INPUT_HISTORY, topic)
    if history is not None and history.current and history.can_restore:
        latest = followed_topic(changes, topic).latest
        changes.emit(RestoreInput(topic, latest, history.current, only_if_missing=True))


# Stored: 0.4.0, for the history that is derived from the copies.
def _load(changes: ManagerChanges, topic: str) -> InputHistory:
    """Return a topic's history. For the state of an earlier release, derive it from the copies."""
    history = changes.get(INPUT_HISTORY, topic)
    if history is not None:
        return history
    followed = followed_topic(changes, topic)
    current = followed.latest and followed.latest[:FINGERPRINT_DIGITS]
    older = (sha256[:FINGERPRINT_DIGITS] for sha256 in followed.stored if sha256 != followed.latest)
    return InputHistory(current, current, tuple(older))


def _store(changes: ManagerChanges, topic: str, history: InputHistory) -> None:
    """Store a history, and replace the broker's outdated message once that is possible."""
    if history.is_outdated and history.can_restore:
        latest = followed_topic(changes, topic).latest
        changes.emit(RestoreInput(topic, latest, history.current or ""))
        history = replace(history, is_outdated=False)
    if history != changes.get(INPUT_HISTORY, topic):
        changes.put(INPUT_HISTORY, topic, history)


def _report_stale(changes: ManagerChanges, event: InputChanged) -> None:
    why = "the broker held an earlier version of this input, so its services keep the newer one"
    record_rejection(changes, RejectedError(STALE_INPUT, why), event.topic, event.at)
    alert_stale_input(changes, event.topic, why)
