"""The persistent record of each enrolled proplet: its status, since when, why, and last presence.

A retained presence has neither the time nor the cause of a status change, and is lost with the
broker's disk. The manager therefore stores these records until an operator revokes the proplet.
"""

from dataclasses import replace
from typing import Final

from roost.chassis.effects import Publish, SetTimer
from roost.chassis.pending_changes import Kind
from roost.chassis.wall_time import ClockSteps
from roost.manager.core.changes import ManagerChanges
from roost.manager.core.effects import IndexLabels
from roost.manager.core.placement.proplet import (
    NO_TASKS,
    Proplet,
    differ_only_in_tasks,
    quiet_since,
)
from roost.manager.core.states import HEARD, KNOWN_PROPLET, SINGLETON_ID, UPDATE, KnownProplet
from roost.manager.core.stored_messages import offline_code
from roost.protocol.task.compatibility import find_incompatibility
from roost.protocol.task.cron import format_time
from roost.protocol.task.input_faults import InputFault
from roost.protocol.task.labels import OperatorLabels
from roost.protocol.task.presence import Presence, PresenceStatus
from roost.protocol.task.proplet_state import PropletState
from roost.protocol.task.reason_codes import OfflineCode
from roost.protocol.task.release import UPDATE as ROLLOUT
from roost.protocol.task.topics import LABELS, PROPLET_STATE
from roost.wire.ids import derive_id

TIMER: Final = "known"
CHECK_INTERVAL_S: Final = 60.0
SILENT_S: Final = 60.0
"""Silence that marks a proplet offline. Longer than a lease, to outlast a broker restart."""
_STALL_S: Final = 15.0
"""A check this late shows that the manager was suspended, and received nothing meanwhile."""
CHECK_DUE: Final[Kind[float]] = Kind("silence_check_due")
CHECKPOINT_INTERVAL_S: Final = 600.0
DUPLICATE_ID_FLAG_S: Final = 180.0
"""How long a duplicate id stays flagged. Two running duplicates alternate within seconds."""
JUMP_S: Final = 240.0
"""The clock change that counts as a jump; longer than telemetry can wait at the broker."""
MAX_SKEW_S: Final = 300.0
"""The largest offset of a device's clock that is not a problem."""
_STARTS: Final = 4
_LOST_KEPT: Final = 8
_LOST_CHARS: Final = 200
_STOPPED: Final = "it was stopped, or its device was shut down"
_UPDATING: Final = "it is restarting to change its release of Roost"
_LOST: Final = "it disconnected unexpectedly: network failure, power loss or a crash"


def update_record(changes: ManagerChanges, proplet: Proplet, before: Proplet, at: float) -> None:
    """Update a proplet's record after a message from it or its last will."""
    presence = proplet.presence
    is_same = presence is before.presence and proplet.online(at) == before.online(at)
    if presence is None or is_same:
        return  # the common case for heartbeats
    known = changes.get(KNOWN_PROPLET, proplet.id)
    if known is not None and _is_recorded(known, presence):
        return  # the common case for a task that starts or ends
    after = _detect_duplicate_id(
        known or KnownProplet(_without_tasks(presence), since=at), presence, at
    )
    if known is None or known.rivals_at is None:  # duplicates alternate several times a second
        drained_since = _drained_since(after, presence, at)
        lost = _lost(after, presence, at)
        after = replace(_with_presence(after, presence, at), drained_since=drained_since, lost=lost)
        if offline_code(after) == OfflineCode.STOPPED and _is_updating(changes, proplet.id):
            after = replace(after, why=_UPDATING, why_code=OfflineCode.UPDATING)
    _store(changes, after, known)


def _is_recorded(known: KnownProplet, card: Presence) -> bool:
    """Return whether a record already holds everything that an online presence shows."""
    return (
        card.status is PresenceStatus.ONLINE
        and not card.draining
        and (known.drained_since, known.lost) == (None, ())
        and _boot_ids(card) in known.starts[-1:]
        and differ_only_in_tasks(card, known.card)
    )


def _boot_ids(card: Presence) -> tuple[str, str]:
    return card.device_boot_id or card.boot_id, card.boot_id


def _is_updating(changes: ManagerChanges, proplet_id: str) -> bool:
    """Return whether a proplet is upgrading to a Roost release that is not yet proven healthy."""
    update = changes.get(UPDATE, ROLLOUT)
    given = None if update is None else update.given.get(derive_id(ROLLOUT, proplet_id))
    return given is not None and not given.proven


def record_retained_presence(changes: ManagerChanges, card: Presence) -> None:
    """Create a record for an unknown proplet from its retained presence, which may be stale."""
    if changes.get(KNOWN_PROPLET, card.proplet_id) is None:
        _store(changes, KnownProplet(_without_tasks(card)), None)


def record_fault(changes: ManagerChanges, proplet_id: str, trouble: str | None, at: float) -> None:
    """Record the fault that a proplet reports, or clear it if ``trouble`` is None."""
    known = changes.get(KNOWN_PROPLET, proplet_id)
    if known is not None and known.trouble != trouble:
        since = None if trouble is None else at
        _store(changes, replace(known, trouble=trouble, trouble_since=since), known)


def record_input_faults(
    changes: ManagerChanges, proplet_id: str, faults: tuple[InputFault, ...]
) -> None:
    """Store the current faults of a proplet's local inputs."""
    known = changes.get(KNOWN_PROPLET, proplet_id)
    if known is not None and known.input_faults != faults:
        changes.put(KNOWN_PROPLET, proplet_id, replace(known, input_faults=faults))


def record_clock_offset(
    changes: ManagerChanges, proplet_id: str, ahead_s: float, at: float
) -> None:
    """Record a large change in a proplet's clock offset, without judging which clock is right."""
    known = changes.get(KNOWN_PROPLET, proplet_id)
    if known is None:
        return
    was_skewed = abs(known.clock_ahead_s) > MAX_SKEW_S
    # The two limits differ, so that an offset near one of them is not recorded repeatedly.
    has_crossed = abs(ahead_s) < JUMP_S if was_skewed else abs(ahead_s) > MAX_SKEW_S
    if has_crossed or abs(ahead_s - known.clock_ahead_s) > JUMP_S:
        _store(changes, replace(known, clock_ahead_s=ahead_s, clock_since=at), known)


def record_idle_period(changes: ManagerChanges, proplet: Proplet) -> None:
    """Store a proplet's heartbeat period, so that a restarted manager waits long enough for it."""
    known = changes.get(KNOWN_PROPLET, proplet.id)
    if known is not None and known.idle_period_s != proplet.idle_period_s:
        changes.put(KNOWN_PROPLET, proplet.id, replace(known, idle_period_s=proplet.idle_period_s))


def delete_record(changes: ManagerChanges, proplet_id: str) -> None:
    """Delete a proplet's record and clear its retained state and labels."""
    if (known := changes.get(KNOWN_PROPLET, proplet_id)) is not None:
        if known.operator_labels:
            _publish_labels(changes, proplet_id, {})
        changes.put(KNOWN_PROPLET, proplet_id, None)
        changes.emit(Publish(PROPLET_STATE.format(proplet_id=proplet_id), retain=True))


def record_labels(changes: ManagerChanges, known: KnownProplet, labels: dict[str, str]) -> None:
    """Replace the operator's labels in a proplet's record, and publish them even if unchanged."""
    _store(changes, replace(known, operator_labels=labels), known)
    _publish_labels(changes, known.card.proplet_id, labels)


def _publish_labels(changes: ManagerChanges, proplet_id: str, labels: dict[str, str]) -> None:
    """Announce a proplet's operator labels, on their retained topic and in the fleet directory."""
    payload = OperatorLabels(labels=labels).encode() if labels else b""
    topic = LABELS.format(proplet_id=proplet_id)
    changes.emit(IndexLabels(proplet_id, labels), Publish(topic, payload, retain=True))


def check_silent_proplets(changes: ManagerChanges, at: float, heard_at: float) -> None:
    """Mark silent proplets as offline and expire duplicate-id flags.

    Args:
        changes: The changes of the current event.
        at: The current time.
        heard_at: The time up to which proplet messages have been processed.
    """
    was_suspended = at - (changes.get(CHECK_DUE, SINGLETON_ID) or at) >= _STALL_S
    schedule_silence_check(changes, at)
    if was_suspended:
        changes.put(CHECK_DUE, SINGLETON_ID, None)  # The next check runs, however late it is.
        return
    if not changes.link.up:
        return  # silence is meaningless without a broker connection
    for id_, known in list(changes.all(KNOWN_PROPLET).items()):
        proplet = changes.proplet(id_)
        if known.rivals_at is not None and known.rivals_at + DUPLICATE_ID_FLAG_S <= at:
            presence = (proplet and proplet.presence) or known.card
            _store(changes, _with_presence(replace(known, rivals_at=None), presence, at), known)
        if quiet_since(proplet, changes.link) + SILENT_S <= heard_at:
            _mark_silent(changes, known, proplet)
    if at - (changes.get(HEARD, SINGLETON_ID) or 0.0) >= CHECKPOINT_INTERVAL_S:
        changes.put(HEARD, SINGLETON_ID, at)


def schedule_silence_check(changes: ManagerChanges, at: float) -> None:
    """Schedule the next check for silent proplets."""
    changes.put(CHECK_DUE, SINGLETON_ID, at + CHECK_INTERVAL_S)
    changes.emit(SetTimer(TIMER, at + CHECK_INTERVAL_S, durable=False))


def on_disconnected(changes: ManagerChanges, at: float) -> None:
    """Record when the manager lost the broker connection and stopped receiving proplet messages."""
    if changes.link.up and changes.link.since + SILENT_S <= at:  # else too early to detect silence
        changes.put(HEARD, SINGLETON_ID, at)


def _mark_silent(changes: ManagerChanges, known: KnownProplet, proplet: Proplet | None) -> None:
    """Record that a silent proplet is offline or asleep, if its status changed."""
    last_presence = (proplet and proplet.presence) or known.card
    presence = (
        last_presence
        if last_presence.status is not PresenceStatus.ONLINE
        else _offline(last_presence)
    )
    if presence.status is known.card.status:
        return
    seen_at = (proplet and proplet.seen_at) or changes.get(HEARD, SINGLETON_ID)
    _store(
        changes,
        _with_presence(known, presence, max(seen_at or 0.0, known.since or 0.0) or None),
        known,
    )


def _detect_duplicate_id(known: KnownProplet, card: Presence, at: float) -> KnownProplet:
    """Detect two devices that share one id, for example after a memory card was cloned.

    A restarted device never reuses an earlier boot id, whereas duplicates alternate because the
    broker admits only one of them at a time.
    """
    start = _boot_ids(card)
    if card.status is PresenceStatus.OFFLINE or start in known.starts[-1:]:
        return known
    is_rival = any(
        new_id == earlier_id != last_id
        for earlier in known.starts[:-1]
        for new_id, earlier_id, last_id in zip(start, earlier, known.starts[-1], strict=True)
    )
    if is_rival and known.rivals_at is not None and at < known.rivals_at + CHECK_INTERVAL_S:
        return known
    rivals_at = at if is_rival else known.rivals_at
    return replace(known, starts=(*known.starts, start)[-_STARTS:], rivals_at=rivals_at)


def _with_presence(known: KnownProplet, card: Presence, since: float | None) -> KnownProplet:
    """Return a proplet's record updated with a presence or last will."""
    card = _without_tasks(card)
    if card.status is known.card.status:
        return replace(known, card=card)
    was_away = known.card.status is PresenceStatus.OFFLINE
    is_back = was_away and card.status is PresenceStatus.ONLINE
    code, why = _offline_reason(card)
    return replace(
        known,
        card=card,
        since=since,
        why=_past_offline_reason(known, card) if is_back else why,
        why_code=code,
        away_since=known.since if is_back else None,
    )


def _drained_since(known: KnownProplet, card: Presence, at: float) -> float | None:
    if card.status is PresenceStatus.OFFLINE:
        return known.drained_since  # a last will may predate the drain request
    if not card.draining:
        return None
    return known.drained_since or (None if known.card.draining else at)


def _lost(known: KnownProplet, card: Presence, at: float) -> tuple[tuple[str, float], ...]:
    """Return the labels, mounts and programs that a proplet no longer reports, oldest loss first.

    Each comes with the time when it was lost.
    """
    if card.status is not PresenceStatus.ONLINE:
        return known.lost  # a last will is as old as its connection
    current, lost = _capabilities(card), dict(known.lost)
    for item in sorted(_capabilities(known.card) - current):
        lost.setdefault(item, at)
    return tuple(item for item in lost.items() if item[0] not in current)[-_LOST_KEPT:]


def _capabilities(card: Presence) -> set[str]:
    return {
        *(f"label {name}={value}"[:_LOST_CHARS] for name, value in card.labels.items()),
        *(f"mount {name}" for name in card.mounts),
        *(f"program {name}" for name in card.programs),
    }


def _offline_reason(card: Presence) -> tuple[OfflineCode | None, str | None]:
    if card.status is not PresenceStatus.OFFLINE:
        return None, None
    return (OfflineCode.STOPPED, _STOPPED) if card.stopped else (OfflineCode.LOST, _LOST)


def _past_offline_reason(known: KnownProplet, card: Presence) -> str:
    """Infer why a returning proplet was offline, from its process and device boot ids."""
    before = known.card
    if card.boot_id == before.boot_id:
        cause = "it had no connection"
    elif None in (card.device_boot_id, before.device_boot_id) or (
        card.device_boot_id == before.device_boot_id
    ):
        cause = "its proplet was stopped" if before.stopped else "its proplet exited and restarted"
        if offline_code(known) == OfflineCode.UPDATING:
            cause = "it restarted to change its release of Roost"
    elif before.stopped:
        cause = "its device was shut down, or restarted"
    else:
        cause = "its device rebooted unexpectedly after a power loss or a crash"
    return cause if known.trouble is None else f"{cause}; before that it reported: {known.trouble}"


def _offline(card: Presence) -> Presence:
    return card.model_copy(update={"status": PresenceStatus.OFFLINE})


def _without_tasks(card: Presence) -> Presence:
    """Return a presence without its lists of running and served tasks, which change constantly."""
    has_tasks = card.running or card.serving
    return card.model_copy(update=NO_TASKS) if has_tasks else card


def _store(changes: ManagerChanges, after: KnownProplet, before: KnownProplet | None) -> None:
    """Store a proplet's record and publish its state, if they changed."""
    if after == before:
        return
    id_ = after.card.proplet_id
    changes.put(KNOWN_PROPLET, id_, after)
    state = published_state(after, changes.clock_steps)
    if before is None or state != published_state(before, changes.clock_steps):
        topic = PROPLET_STATE.format(proplet_id=id_)
        changes.emit(Publish(topic, state.encode(), retain=True))


def published_state(known: KnownProplet, steps: ClockSteps) -> PropletState:
    """Return the retained state message of a proplet."""
    card = known.card
    replaced = tuple(f"label {name}=" for name in known.operator_labels)
    lost = ((what, at) for what, at in known.lost if not what.startswith(replaced))
    return PropletState(
        proplet_id=card.proplet_id,
        status=card.status,
        since=_moment(known.since, steps),
        why=known.why,
        why_code=offline_code(known),
        away_since=_moment(known.away_since, steps),
        trouble=known.trouble,
        trouble_since=_moment(known.trouble_since, steps),
        drained_since=_moment(known.drained_since, steps),
        rivals_at=_moment(known.rivals_at, steps),
        clock_since=_moment(known.clock_since, steps),
        lost={what: format_time(steps.wall_time(at), "UTC") for what, at in lost},
        incompatibility=find_incompatibility(card),
        card=card,
    )


def _moment(at: float | None, steps: ClockSteps) -> str | None:
    return None if at is None else format_time(steps.wall_time(at), "UTC")
