"""Faults of devices. `roost.manager.core.fleet.alerts` sends their alerts."""

from typing import Final

from roost.chassis.problems.records import Fault
from roost.manager.core.states import KnownProplet
from roost.protocol.task.compatibility import find_incompatibility
from roost.protocol.task.presence import PresenceStatus
from roost.protocol.task.problem_codes import ProblemCode

OFFLINE_GRACE_S: Final = 60.0
"""Long enough for a device to reboot."""
_TEXTS: Final = {
    ProblemCode.DEVICE_OFFLINE: "is offline",
    ProblemCode.DEVICE_FAULT: "reports a fault",
    ProblemCode.DEVICE_DUPLICATE: "is the id of two devices",
}
_FIXES: Final = {
    ProblemCode.DEVICE_OFFLINE: (
        "Run `roost doctor` on that device for details. If it will not return, run "
        "`roost device remove {id}`"
    ),
    ProblemCode.DEVICE_FAULT: "Run `roost doctor` on that device for details",
    ProblemCode.DEVICE_DUPLICATE: (
        "Stop one, remove its `proplet.env`, and enroll it again with `roost device invite`"
    ),
}


def find_device_fault(id_: str, known: KnownProplet, offline_before: float) -> Fault | None:
    """Return a device's most important fault, or None.

    A drained device is offline on purpose, and one that was never seen online is not missed.

    Args:
        id_: The device's id.
        known: Its record.
        offline_before: The latest time at which it may have gone offline for that to count.
    """
    is_missed = known.card.status is PresenceStatus.OFFLINE and not known.card.draining
    if is_missed and known.since is not None and known.since <= offline_before:
        cause = known.why
        if known.trouble is not None:
            cause = f"{cause}; before that it reported: {known.trouble}"
        return _fault(ProblemCode.DEVICE_OFFLINE, id_, known.since, cause)
    if known.rivals_at is not None:
        cause = "for example, a memory card was cloned"
        return _fault(ProblemCode.DEVICE_DUPLICATE, id_, known.rivals_at, cause)
    if known.trouble is not None:
        return _fault(ProblemCode.DEVICE_FAULT, id_, known.trouble_since, known.trouble)
    if found := find_incompatibility(known.card):
        code, cause = ProblemCode.DEVICE_INCOMPATIBLE, f"it {found.cause}"
        return Fault(code, "proplet", id_, "gets no new work", found.fix, cause, has_own_alert=True)
    return None


def _fault(code: ProblemCode, id_: str, since: float | None, cause: str | None) -> Fault:
    grace_s = OFFLINE_GRACE_S if code is ProblemCode.DEVICE_OFFLINE else 0.0
    fix = _FIXES[code].format(id=id_)
    return Fault(code, "proplet", id_, _TEXTS[code], fix, cause, since, grace_s, has_own_alert=True)
