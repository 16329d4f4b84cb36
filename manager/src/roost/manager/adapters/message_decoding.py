"""Decoding of MQTT messages into events."""

from typing import Any, Final

from roost.chassis.received_message import ReceivedMessage
from roost.manager.core.events import (
    ConsumerAnnounced,
    Heartbeat,
    LaunchDecided,
    PresenceArrived,
    PresenceCleared,
    ReportArrived,
    RequestReceived,
)
from roost.manager.core.placement.node_pressure import node_pressure, pause_reason_of
from roost.protocol.task.presence import CLEANUP_PROPERTY, Presence, Telemetry
from roost.protocol.task.report import Report
from roost.protocol.task.topics import (
    CANCEL,
    CONSUMER,
    CONSUMER_DECISION,
    DISCARD,
    LAUNCH,
    PRESENCE,
    RELABEL,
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
from roost.protocol.task.workloads import LaunchConsumer, LaunchDecision
from roost.wire.refusal import MALFORMED, RejectedError

CONTROL: Final = (
    LAUNCH, CANCEL, RESEND, DISCARD, RERUN, WORKLOADS_RELOAD, REPORT, PRESENCE, TELEMETRY,
    SCHEDULE_SET, SCHEDULE_PAUSE, SCHEDULE_RUN, SCHEDULE_REMOVE, CONSUMER, CONSUMER_DECISION,
    RELABEL,
)  # fmt: skip


def decode(received: ReceivedMessage, at: float) -> Any:
    """Decode a message into an event, or return None if it should be ignored.

    Requests are passed on undecoded, so that the core can report rejections to their senders.

    Raises:
        RejectedError: If a proplet's or a consumer's message is malformed.
    """
    if ids := REPORT.match(received.topic):
        report = Report.decode(received.payload)
        return ReportArrived(at, ids["proplet_id"], ids["task_id"], report)
    if ids := PRESENCE.match(received.topic):
        return _presence(received, ids["proplet_id"], at)
    if ids := TELEMETRY.match(received.topic):
        if not received.payload:
            return None  # cleared, like a presence
        telemetry = Telemetry.decode(received.payload)
        if received.retain:
            return None
        proplet_id, free_mb = ids["proplet_id"], telemetry.memory_free_mb
        pause_reason, strain = pause_reason_of(telemetry), node_pressure(telemetry)
        return Heartbeat(
            at,
            proplet_id,
            free_mb,
            telemetry.trouble,
            telemetry.ended,
            pause_reason,
            strain,
            telemetry.clock,
            telemetry.period_s,
            telemetry.input_faults or (),
        )
    return _request(received, at)


def _request(
    received: ReceivedMessage, at: float
) -> ConsumerAnnounced | LaunchDecided | RequestReceived:
    if ids := CONSUMER.match(received.topic):
        announcement = LaunchConsumer.decode(received.payload) if received.payload else None
        return ConsumerAnnounced(at, ids["consumer"], announcement)
    if CONSUMER_DECISION.match(received.topic) and not received.retain:
        decision = LaunchDecision.decode(received.payload)
        return LaunchDecided(at, decision.sha256, decision.accepted, decision.retries)
    return RequestReceived(
        at,
        received.topic,
        received.payload,
        received.retain,
        received.response_topic,
        received.correlation,
        received.requester,
        received.packet_id,
        received.is_redelivery,
    )


def _presence(
    received: ReceivedMessage, proplet_id: str, at: float
) -> PresenceArrived | PresenceCleared:
    if not received.payload:
        return PresenceCleared(at, proplet_id, CLEANUP_PROPERTY not in received.properties)
    presence = Presence.decode(received.payload)
    if presence.proplet_id != proplet_id:
        text = f"the presence of '{presence.proplet_id}' was published on {received.topic}"
        raise RejectedError(MALFORMED, text)
    return PresenceArrived(at, presence, received.retain)
