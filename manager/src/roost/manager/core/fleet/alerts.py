"""Alerts for devices that stay offline, report a fault or recover."""

from collections.abc import Mapping
from dataclasses import replace
from math import inf
from typing import Final

from roost.manager.core.changes import ManagerChanges
from roost.manager.core.effects import Alert
from roost.manager.core.fleet.device_faults import find_device_fault
from roost.manager.core.placement.proplet import LINK
from roost.manager.core.states import KNOWN_PROPLET, SINGLETON_ID, KnownProplet
from roost.protocol.task.presence import PresenceStatus
from roost.protocol.task.problem_codes import ProblemCode
from roost.protocol.task.refusals import STALE_INPUT

_MANAGER: Final = "the manager"
# These values are stored in `KnownProplet.alerted`. Never reword them.
_OFFLINE: Final = "is away"
_FAULT: Final = "has trouble"
_DUPLICATE_ID: Final = "is the name of two boards"
_STORED_NAMES: Final[Mapping[str, str]] = {
    ProblemCode.DEVICE_OFFLINE: _OFFLINE,
    ProblemCode.DEVICE_FAULT: _FAULT,
    ProblemCode.DEVICE_DUPLICATE: _DUPLICATE_ID,
    ProblemCode.DEVICE_INCOMPATIBLE: "is incompatible",
}


def check_alerts(changes: ManagerChanges, at: float) -> None:
    """Emit alerts for problems that began or ended since the last check, if alerts are enabled."""
    after_s = changes.alert_after_s
    if after_s is None:
        return
    if not changes.link.up:
        _alert_broker_down(changes, at - after_s)
        return
    # Devices need time to reconnect after the site starts.
    before = at - after_s if changes.link.since <= at - after_s else -inf
    for id_, known in list(changes.all(KNOWN_PROPLET).items()):
        fault = find_device_fault(id_, known, before)
        problem = None if fault is None else _STORED_NAMES[fault.code]
        is_offline = known.card.status is PresenceStatus.OFFLINE
        if problem == known.alerted or (is_offline and (not fault or known.alerted == _OFFLINE)):
            continue
        if fault is None:
            _emit(changes, _recovery_alert(id_, known))
        else:
            _emit(changes, Alert(id_, fault.text, fault.since, fault.cause, fault.fix))
        changes.put(KNOWN_PROPLET, id_, replace(known, alerted=problem))


def on_connected(changes: ManagerChanges, at: float) -> None:
    """Emit a recovery alert on reconnecting, if an alert reported the broker connection as lost."""
    if changes.link.alerted:
        _emit(changes, Alert(_MANAGER, "has reconnected to the broker", at))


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


def _recovery_alert(id_: str, known: KnownProplet) -> Alert:
    was_offline = known.alerted == _OFFLINE
    cause = f"it was offline because {known.why}" if was_offline and known.why else None
    return Alert(id_, "has recovered", known.since if was_offline else None, cause)
