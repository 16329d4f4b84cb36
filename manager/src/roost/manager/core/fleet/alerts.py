"""Alerts for devices that stay offline, report a fault or recover."""

from dataclasses import replace
from typing import Final

from roost.manager.core.changes import ManagerChanges
from roost.manager.core.effects import Alert
from roost.manager.core.placement.proplet import LINK
from roost.manager.core.states import KNOWN_PROPLET, SINGLETON_ID, KnownProplet
from roost.protocol.task.presence import PresenceStatus
from roost.protocol.task.refusals import STALE_INPUT
from roost.protocol.task.request import TaskRequest

_MANAGER: Final = "the manager"
# These three values are stored in `KnownProplet.alerted`. Never reword them.
_OFFLINE: Final = "is away"
_FAULT: Final = "has trouble"
_DUPLICATE_ID: Final = "is the name of two boards"
_DESCRIPTIONS: Final = {
    _OFFLINE: "is offline",
    _FAULT: "reports a fault",
    _DUPLICATE_ID: "is the id of two devices",
}
_HINTS: Final = {
    _OFFLINE: (
        "Run `roost proplet list` for details. If it will not return, run `roost proplet revoke "
        "{id}`"
    ),
    _FAULT: "Run `roost doctor` on that device for details",
    _DUPLICATE_ID: (
        "Stop one, remove its `proplet.env`, and enroll it again with `roost proplet invite`"
    ),
}


def check_alerts(changes: ManagerChanges, at: float) -> None:
    """Emit alerts for problems that began or ended since the last check, if alerts are enabled."""
    after_s = changes.alert_after_s
    if after_s is None:
        return
    if not changes.link.up:
        _alert_broker_down(changes, at - after_s)
        return
    for id_, known in list(changes.all(KNOWN_PROPLET).items()):
        problem = _problem(known, at - after_s, changes.link.since)
        if problem == known.alerted:
            continue
        _emit(
            changes, _recovery_alert(id_, known) if problem is None else _alert(id_, known, problem)
        )
        changes.put(KNOWN_PROPLET, id_, replace(known, alerted=problem))


def on_connected(changes: ManagerChanges, at: float) -> None:
    """Emit a recovery alert on reconnecting, if an alert reported the broker connection as lost."""
    if changes.link.alerted:
        _emit(changes, Alert(_MANAGER, "has reconnected to the broker", at))


def alert_rollback(changes: ManagerChanges, request: TaskRequest) -> None:
    """Alert that a service with followed inputs was rolled back, since nobody watches those."""
    if request.followed_inputs and changes.alert_after_s is not None:
        id_ = request.task_id
        fix = f"Run `roost task show {id_}` for the cause, and `roost task restart {id_}` to retry"
        _emit(changes, Alert(f"service {id_}", "rolled back an update", cure=fix))


def alert_stale_input(changes: ManagerChanges, topic: str, why: str) -> None:
    """Alert that the broker's copy of a followed input was ignored, if alerts are enabled."""
    if changes.alert_after_s is not None:
        what = f"ignored a stale copy of {topic}"
        _emit(changes, Alert(_MANAGER, what, why=why, cure=STALE_INPUT.cure.removesuffix(".")))


def _emit(changes: ManagerChanges, alert: Alert) -> None:
    """Emit an alert, dated by the wall clock."""
    since = alert.since and changes.clock_steps.wall_time(alert.since)
    changes.emit(replace(alert, since=since))


def _alert_broker_down(changes: ManagerChanges, before: float) -> None:
    """Emit one alert if the broker connection has been down since a given time or earlier."""
    link = changes.link
    if not link.alerted and link.since <= before:
        problem, fix = "has no connection to the broker", "Run `roost doctor` to find the cause"
        _emit(changes, Alert(_MANAGER, problem, link.since, cure=fix))
        changes.put(LINK, SINGLETON_ID, replace(link, alerted=True))


def _problem(known: KnownProplet, before: float, heard_since: float) -> str | None:
    """Return a device's current problem, or None. A drained device is offline on purpose."""
    is_away = known.card.status is PresenceStatus.OFFLINE
    if is_away and known.alerted == _OFFLINE:
        return _OFFLINE
    # Devices need time to reconnect after the site starts. A device that was already offline when
    # the manager first saw it causes no alert.
    is_long = is_away and known.since is not None and max(known.since, heard_since) <= before
    if is_long and not known.card.draining:
        return _OFFLINE
    if known.rivals_at is not None:
        return _DUPLICATE_ID
    if known.trouble is not None:
        return _FAULT
    return known.alerted if is_away else None


def _alert(id_: str, known: KnownProplet, problem: str) -> Alert:
    since, cause = {
        _OFFLINE: (known.since, known.why),
        _FAULT: (known.trouble_since, known.trouble),
        _DUPLICATE_ID: (known.rivals_at, "for example, a memory card was cloned"),
    }[problem]
    if problem == _OFFLINE and known.trouble is not None:
        cause = f"{cause}; before that it reported: {known.trouble}"
    return Alert(id_, _DESCRIPTIONS[problem], since, cause, _HINTS[problem].format(id=id_))


def _recovery_alert(id_: str, known: KnownProplet) -> Alert:
    was_offline = known.alerted == _OFFLINE
    cause = f"it was offline because {known.why}" if was_offline and known.why else None
    return Alert(id_, "has recovered", known.since if was_offline else None, cause)
