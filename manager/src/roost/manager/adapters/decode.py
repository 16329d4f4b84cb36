"""Turns messages into events."""

from typing import Any, Final

from roost.chassis.received import Received
from roost.manager.core.events import (
    LifeSign,
    Ordered,
    PresenceArrived,
    PresenceCleared,
    ReportArrived,
)
from roost.manager.core.strain import strain_of, why_resting
from roost.protocol.task.presence import Presence, Telemetry
from roost.protocol.task.report import Report
from roost.protocol.task.topics import (
    CANCEL,
    DISCARD,
    LAUNCH,
    PRESENCE,
    REPORT,
    RERUN,
    RESEND,
    SCHEDULE_PAUSE,
    SCHEDULE_REMOVE,
    SCHEDULE_RUN,
    SCHEDULE_SET,
    TELEMETRY,
    WORKLOADS_RELOAD,
)
from roost.wire.refusal import MALFORMED, Refused

CONTROL: Final = (
    LAUNCH, CANCEL, RESEND, DISCARD, RERUN, WORKLOADS_RELOAD, REPORT, PRESENCE, TELEMETRY,
    SCHEDULE_SET, SCHEDULE_PAUSE, SCHEDULE_RUN, SCHEDULE_REMOVE,
)  # fmt: skip


def decode(received: Received, at: float) -> Any:
    """Return the event that a message is, or None.

    Orders go to the core undecoded: it refuses them where their senders can see it.

    Raises:
        Refused: what a proplet said is malformed.
    """
    if ids := REPORT.match(received.topic):
        report = Report.decode(received.payload)
        return ReportArrived(at, ids["proplet_id"], ids["task_id"], report)
    if ids := PRESENCE.match(received.topic):
        return _presence(received, ids["proplet_id"], at)
    if ids := TELEMETRY.match(received.topic):
        if not received.payload:
            return None  # cleared, like a presence
        feels = Telemetry.decode(received.payload)
        if received.retain:
            return None
        who, free_mb = ids["proplet_id"], feels.memory_free_mb
        rests, strain = why_resting(feels), strain_of(feels)
        return LifeSign(at, who, free_mb, feels.trouble, feels.ended, rests, strain, feels.clock)
    return Ordered(
        at,
        received.topic,
        received.payload,
        received.retain,
        received.response_topic,
        received.correlation,
    )


def _presence(received: Received, proplet_id: str, at: float) -> PresenceArrived | PresenceCleared:
    if not received.payload:
        return PresenceCleared(at, proplet_id)  # by an operator, for a proplet that is gone
    presence = Presence.decode(received.payload)
    if presence.proplet_id != proplet_id:
        text = f"the presence of '{presence.proplet_id}' came on {received.topic}"
        raise Refused(MALFORMED, text)
    return PresenceArrived(at, presence, received.retain)
