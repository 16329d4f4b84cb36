"""Decoding of the manager's task requests into events."""

from collections.abc import Callable, Mapping
from typing import Final

from roost.agent.events import ResendRequested, StartRequested, StopRequested, TaskEvent
from roost.protocol.task import topics
from roost.protocol.task.proplet_requests import StartTask, StopTask
from roost.wire.topic import Topic


def _start(payload: bytes, at: float, task_id: str, device: str) -> StartRequested:
    request = StartTask.decode(payload)
    return StartRequested(
        at,
        task_id,
        request.attempt,
        request.remaining_s,
        request.task,
        bool(request.may_delay_reports),
        device=device,
    )


def _stop(payload: bytes, at: float, task_id: str, device: str) -> StopRequested:
    request = StopTask.decode(payload)
    return StopRequested(at, task_id, request.attempt, request.reason, device=device)


def _resend(_payload: bytes, at: float, task_id: str, device: str) -> ResendRequested:
    return ResendRequested(at, task_id, device=device)


REQUEST_DECODERS: Final[Mapping[Topic, Callable[[bytes, float, str, str], TaskEvent]]] = {
    topics.START: _start,
    topics.STOP: _stop,
    topics.RESEND_OUTPUTS: _resend,
}
"""The decoder for each request topic. It takes the payload, time, task ID and device."""
