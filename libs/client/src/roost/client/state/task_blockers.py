"""Reasons why a device starts no tasks or a task is blocked, phrased to follow a device's name."""

from collections.abc import Mapping
from dataclasses import dataclass, replace
from enum import StrEnum
from typing import Final

from roost.client.formatting.timestamps import unix_seconds
from roost.protocol.phone.messages import PhoneLine
from roost.protocol.phone.readiness_policy import ENOUGH_BATTERY, Why
from roost.protocol.task.presence import Presence, PresenceStatus, Telemetry
from roost.protocol.task.proplet_state import PropletState
from roost.protocol.task.reason_codes import MessageCode, TroubleCode
from roost.protocol.task.report import FailureReason
from roost.protocol.task.state import TaskState, TaskStatus
from roost.wire.quantities import format_count


class BlockerCause(StrEnum):
    """The kind of obstacle that blocks a device or a task."""

    CHARGER = "charger"
    HEAT = "heat"
    BATTERY = "battery"
    LOW_POWER = "low_power"
    METERED = "metered"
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
class Blocker:
    """The reason why a device or a task is blocked, and its remedy.

    Attributes:
        reason: The kind of obstacle.
        text: A description that follows the device's name: `is waiting for its charger`.
        cure: The suggested remedy.
        since: When it began, in Unix seconds; None if unknown.
    """

    reason: BlockerCause
    text: str
    cure: str
    since: float | None = None


_PAUSE_BLOCKERS: Final[Mapping[str, Blocker]] = {
    Why.NOT_CHARGING: Blocker(
        BlockerCause.CHARGER,
        "is waiting for its charger",
        "Connect its charger. In Safari, also turn on “On the charger” on its page.",
    ),
    Why.METERED: Blocker(
        BlockerCause.METERED,
        "is waiting for Wi-Fi",
        "Connect it to Wi-Fi and turn off its data saving mode, or allow mobile data on it.",
    ),
    Why.HEAT: Blocker(
        BlockerCause.HEAT, "is paused because it is too warm", "It resumes when it has cooled down."
    ),
    Why.LOW_BATTERY: Blocker(
        BlockerCause.BATTERY,
        "is paused because its battery is low",
        f"Charge it: it resumes at {ENOUGH_BATTERY:.0f}%.",
    ),
    Why.LOW_POWER: Blocker(
        BlockerCause.LOW_POWER, "is paused in Low Power Mode", "It resumes when that is turned off."
    ),
}
_LAPTOP: Final = replace(
    _PAUSE_BLOCKERS[Why.NOT_CHARGING],
    cure="Connect its charger, or start `roost work` with `--on-battery`.",
)
_ASLEEP: Final = Blocker(
    BlockerCause.ASLEEP, "is asleep", "Open Roost on it, tap Start, and keep the screen on."
)
_BLOCKS_RUNNING_TASKS: Final = frozenset(
    {
        BlockerCause.OFFLINE,
        BlockerCause.ASLEEP,
        BlockerCause.HEAT,
        BlockerCause.BATTERY,
        BlockerCause.LOW_POWER,
    }
    | {BlockerCause.DISK_FULL}
)
"""The causes that also block tasks that are already running."""
INCOMPATIBLE: Final = (BlockerCause.TOO_OLD, BlockerCause.TOO_NEW)
_BLOCKS_ONLY_DISPATCH: Final = (BlockerCause.DRAINED, *INCOMPATIBLE)
_FAILURES: Final[Mapping[str | None, tuple[BlockerCause, str]]] = {
    FailureReason.DATA_REFUSED: (BlockerCause.DATA_REFUSED, "denies this task access to its data"),
    FailureReason.MOUNT_UNKNOWN: (BlockerCause.NO_DATA, "does not have the data"),
}


def device_blocker(
    presence: Presence,
    telemetry: Telemetry | None,
    state: PropletState | None,
    phone: PhoneLine | None,
) -> Blocker | None:
    """Return the reason why a device cannot start a task now, or None if it can.

    Args:
        presence: The device's presence.
        telemetry: The device's latest telemetry.
        state: The manager's record of the device.
        phone: The bridge's record of the device, if it is a phone.
    """
    record = state or PropletState(proplet_id="unknown", status=presence.status, card=presence)
    if presence.status is not PresenceStatus.ONLINE:
        return _offline_blocker(presence, record)
    if found := record.incompatibility:
        return Blocker(BlockerCause(found.skew), found.cause, f"{found.fix}.")
    if telemetry is not None and telemetry.trouble:
        return _fault_blocker(telemetry, _parse_time(record.trouble_since))
    if presence.draining:
        return Blocker(
            BlockerCause.DRAINED,
            "is being drained" if presence.unfinished else "is drained",
            f"`roost device drain {presence.proplet_id} --undo` lets it accept new tasks again.",
            _parse_time(record.drained_since),
        )
    return _power_blocker(telemetry or Telemetry(), phone)


def _power_blocker(telemetry: Telemetry, phone: PhoneLine | None) -> Blocker | None:
    """Return any power or heat issue that blocks new tasks; running ones finish if unplugged."""
    if phone is None:
        return (
            _LAPTOP
            if telemetry.is_paused and telemetry.on_power is False and not telemetry.running
            else None
        )
    return (
        None
        if phone.why in (Why.NOT_CHARGING, Why.METERED) and telemetry.running
        else _PAUSE_BLOCKERS.get(phone.why)
    )


def task_blocker(task: TaskState, device: Blocker | None, others: int) -> Blocker | None:
    """Return the reason why a task is blocked on its device or failed there, or None.

    Args:
        task: The task's state.
        device: The reason why its device cannot start tasks, if any.
        others: The number of other tasks running there if they fill all slots, otherwise 0.
    """
    if task.state is TaskStatus.FAILED:
        reason, text = _FAILURES.get(task.reason, (BlockerCause.FAILED, "failed"))
        if reason is BlockerCause.DATA_REFUSED and task.message_code == MessageCode.BUDGET_EXCEEDED:
            reason, text = BlockerCause.BUDGET, "has too little privacy budget left"
        return Blocker(reason, text, task.message or task.reason or "", _parse_time(task.since))
    if task.state.final:
        return None
    if device is not None and _blocks_task(device, task.state):
        return device
    if task.state is TaskStatus.DISPATCHED and others:
        text = f"is busy with {format_count(others, 'other task')}"
        return Blocker(
            BlockerCause.BUSY,
            text,
            "This task starts when a slot is free.",
            _parse_time(task.since),
        )
    return None


def _blocks_task(device: Blocker, status: TaskStatus) -> bool:
    """Return whether the reason a device takes no new work also blocks a task in this status."""
    if status is TaskStatus.RUNNING:
        return device.reason in _BLOCKS_RUNNING_TASKS
    return status is TaskStatus.QUEUED or device.reason not in _BLOCKS_ONLY_DISPATCH


def _offline_blocker(presence: Presence, known: PropletState) -> Blocker:
    """Describe an offline or sleeping device, adding the manager's details if up to date."""
    is_known = known.status is presence.status
    since = _parse_time(known.since) if is_known else None
    if presence.status is PresenceStatus.ASLEEP:
        return replace(_ASLEEP, since=since)
    why = f"Reason: {known.why}. " if is_known and known.why else ""
    last_fault = f"Last reported fault: {known.trouble}. " if known.trouble else ""
    remedy = f"{why}{last_fault}It resumes when it is switched on and can reach this Roost."
    return Blocker(BlockerCause.OFFLINE, "is offline", remedy, since)


def _fault_blocker(telemetry: Telemetry, since: float | None) -> Blocker:
    remedy = f"It reports: {telemetry.trouble}. It resumes automatically once that is fixed."
    if telemetry.trouble_code == TroubleCode.DISK_FULL:
        return Blocker(BlockerCause.DISK_FULL, "has a full disk", remedy, since)
    return Blocker(BlockerCause.TROUBLE, "is not accepting tasks", remedy, since)


def _parse_time(text: str | None) -> float | None:
    return None if text is None else unix_seconds(text)
