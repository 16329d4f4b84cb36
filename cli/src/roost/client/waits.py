"""Why a device begins nothing, or a task does not get on, in words that follow a device's name."""

from collections.abc import Mapping
from dataclasses import dataclass, replace
from enum import StrEnum
from typing import Final

from roost.client._legacy_messages import is_disk_full, is_over_budget
from roost.client.moments import unix_seconds
from roost.client.words import counted
from roost.protocol.phone.messages import PhoneLine
from roost.protocol.phone.policy import ENOUGH_BATTERY, Why
from roost.protocol.task import versions
from roost.protocol.task.presence import Presence, PresenceStatus, Telemetry
from roost.protocol.task.proplet_state import PropletState
from roost.protocol.task.report import FailureReason
from roost.protocol.task.state import TaskState, TaskStatus


class Cause(StrEnum):
    """What stands in the way."""

    CHARGER = "charger"
    HEAT = "heat"
    BATTERY = "battery"
    LOW_POWER = "low_power"
    ASLEEP = "asleep"
    OFFLINE = "offline"
    DRAINED = "drained"
    DISK_FULL = "disk_full"
    TROUBLE = "trouble"
    TOO_OLD = "too_old"
    TOO_NEW = "too_new"
    BUSY = "busy"
    DATA_REFUSED = "data_refused"
    BUDGET = "budget"
    NO_DATA = "no_data"
    FAILED = "failed"


@dataclass(frozen=True, slots=True)
class Wait:
    """What keeps a device from its work.

    Attributes:
        reason: What it is.
        text: The same in words that follow the device's name: `waits for its charger`.
        cure: What helps.
        since: Since when, in Unix seconds; None: nobody knows.
    """

    reason: Cause
    text: str
    cure: str
    since: float | None = None


_RESTS: Final[Mapping[str, Wait]] = {
    Why.NOT_CHARGING: Wait(
        Cause.CHARGER,
        "waits for its charger",
        "Connect its charger. In Safari, also turn on “On the charger” on its page.",
    ),
    Why.HEAT: Wait(Cause.HEAT, "is too warm, and rests", "It goes on when it has cooled down."),
    Why.LOW_BATTERY: Wait(
        Cause.BATTERY,
        "has a low battery, and rests",
        f"Charge it: it goes on at {ENOUGH_BATTERY:.0f}%.",
    ),
    Why.LOW_POWER: Wait(
        Cause.LOW_POWER, "is in Low Power Mode, and rests", "It goes on when that is turned off."
    ),
}
_LAPTOP: Final = replace(
    _RESTS[Why.NOT_CHARGING], cure="Connect its charger, or start `roost work` with `--on-battery`."
)
_ASLEEP: Final = Wait(
    Cause.ASLEEP, "is asleep", "Open Roost on it, tap Start, and keep the screen on."
)
_HOLDS_UP: Final = frozenset(
    {Cause.OFFLINE, Cause.ASLEEP, Cause.HEAT, Cause.BATTERY, Cause.LOW_POWER} | {Cause.DISK_FULL}
)
"""What holds up work that has begun, too."""
_FAILURES: Final[Mapping[str | None, tuple[Cause, str]]] = {
    FailureReason.DATA_REFUSED: (Cause.DATA_REFUSED, "refuses its data to this task"),
    FailureReason.MOUNT_UNKNOWN: (Cause.NO_DATA, "does not have the data"),
}


def of_device(
    presence: Presence,
    telemetry: Telemetry | None,
    state: PropletState | None,
    phone: PhoneLine | None,
) -> Wait | None:
    """Return why a device begins no task now; None: it does.

    Args:
        presence: What it says of itself.
        telemetry: How it feels.
        state: What its manager knows.
        phone: What the bridge knows, if it is a phone.
    """
    known = state or PropletState(proplet_id="unknown", status=presence.status, card=presence)
    if presence.status is not PresenceStatus.ONLINE:
        return _away(presence, known)
    if found := _of_version(presence):
        return found
    if telemetry is not None and telemetry.trouble:
        return _of_trouble(telemetry, _moment(known.trouble_since))
    if presence.draining:
        return Wait(
            Cause.DRAINED,
            "is being drained" if presence.unfinished else "is drained",
            f"`roost proplet drain {presence.proplet_id} --undo` lets it take new tasks again.",
            _moment(known.drained_since),
        )
    return _of_power(telemetry or Telemetry(), phone)


def _of_power(feels: Telemetry, phone: PhoneLine | None) -> Wait | None:
    """Without its charger a device ends what it has begun."""
    if phone is None:
        return _LAPTOP if feels.rests and feels.on_power is False and not feels.running else None
    return None if phone.why == Why.NOT_CHARGING and feels.running else _RESTS.get(phone.why)


def of_task(task: TaskState, device: Wait | None, others: int) -> Wait | None:
    """Return why a task does not get on at its device, or failed there; None: nothing is amiss.

    Args:
        task: How it stands.
        device: What keeps its device from work.
        others: How many other tasks run there, if they take all its slots; else 0.
    """
    if task.state is TaskStatus.FAILED:
        reason, text = _FAILURES.get(task.reason, (Cause.FAILED, "failed"))
        if reason is Cause.DATA_REFUSED and is_over_budget(task):
            reason, text = Cause.BUDGET, "has too little of its privacy budget left"
        return Wait(reason, text, task.message or task.reason or "", _moment(task.since))
    if task.state.final:
        return None
    if device is not None and _concerns(device, task.state):
        return device
    if task.state is TaskStatus.DISPATCHED and others:
        text = f"is busy with {counted(others, 'other task')}"
        return Wait(Cause.BUSY, text, "This one begins when there is room.", _moment(task.since))
    return None


def _concerns(device: Wait, status: TaskStatus) -> bool:
    """Tell whether what keeps a device from new work holds up a task that has come so far."""
    if status is TaskStatus.RUNNING:
        return device.reason in _HOLDS_UP
    return status is TaskStatus.QUEUED or device.reason is not Cause.DRAINED


def _away(presence: Presence, known: PropletState) -> Wait:
    """A manager that has not heard of the change knows nothing of it."""
    is_known = known.status is presence.status
    since = _moment(known.since) if is_known else None
    if presence.status is PresenceStatus.ASLEEP:
        return replace(_ASLEEP, since=since)
    why = f"Why: {known.why}. " if is_known and known.why else ""
    said = f"It said last: {known.trouble}. " if known.trouble else ""
    cure = f"{why}{said}It goes on when it is switched on and reaches this Roost."
    return Wait(Cause.OFFLINE, "is offline", cure, since)


def _of_version(presence: Presence) -> Wait | None:
    theirs = versions.version_of(presence.protocols)
    if versions.work_together(versions.VERSION, theirs):
        return None
    if theirs < versions.VERSION:
        cure = "Install the newest Roost on the device."
        return Wait(Cause.TOO_OLD, "has a version of Roost that is too old", cure)
    return Wait(Cause.TOO_NEW, "has a version of Roost that is too new", "Update this server.")


def _of_trouble(telemetry: Telemetry, since: float | None) -> Wait:
    cure = f"It says: {telemetry.trouble}. Then it goes on by itself."
    if is_disk_full(telemetry):
        return Wait(Cause.DISK_FULL, "has a full disk", cure, since)
    return Wait(Cause.TROUBLE, "takes no tasks", cure, since)


def _moment(text: str | None) -> float | None:
    return None if text is None else unix_seconds(text)
