"""Requests to a proplet: start an attempt, stop an attempt, or drain."""

from enum import StrEnum

from pydantic import Field
from roost.protocol.task.field_types import Attempt
from roost.protocol.task.request import TaskSpec
from roost.wire.ids import DerivedId
from roost.wire.message import Count, Message, MessagePart, Seconds


class StopReason(StrEnum):
    """The reason why the manager asks a proplet to stop an attempt or stop resending its report."""

    CANCELLED = "cancelled"
    STALE = "stale"
    EXPIRED = "expired"
    RECORDED = "recorded"


class FollowUp(MessagePart):
    """A further run of a lingering task, with the inputs and output in the request's `task`."""

    run_id: DerivedId | None = Field(
        default=None, description="id of the run in the device's logs; absent: end the task"
    )


class StartTask(Message):
    """Request to a proplet to run an attempt of a task."""

    attempt: Attempt
    remaining_s: Seconds = Field(description="seconds left until the deadline")
    task: TaskSpec
    follow_up: FollowUp | None = Field(
        default=None, description="present if the attempt is already running, and lingers"
    )
    may_delay_reports: bool | None = Field(
        default=None, description="true if the first status reports may be combined (TASK-034)"
    )


class StopTask(Message):
    """Request to a proplet to stop an attempt. ``recorded`` acknowledges a final report."""

    attempt: Count = Field(description="applies to this attempt and all earlier ones")
    reason: StopReason


class DrainProplet(Message):
    """Request to a proplet to finish its tasks and accept no new ones, or to stop draining."""

    drain: bool = Field(description="true to start draining, false to stop")
