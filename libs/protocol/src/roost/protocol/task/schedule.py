"""Schedules: tasks that the manager launches at the times of a cron expression."""

from enum import StrEnum

from pydantic import Field
from roost.protocol.task.field_types import Images, ShortText
from roost.protocol.task.request import Proplets, TaskRequest
from roost.protocol.task.state import TaskStatus
from roost.wire.ids import DerivedId, Id, Sha256
from roost.wire.message import AnyJson, Message, MessagePart
from roost.wire.spelling import FieldTree


class MissedRule(StrEnum):
    """The policy for scheduled runs that were missed while the manager could not launch them."""

    SKIP = "skip"
    ONCE = "once"


class SetSchedule(Message):
    """Request to run a task repeatedly, at the times of a cron expression."""

    cron: ShortText = Field(
        description="minute, hour, day of month, month, day of week, as in a crontab; "
        "or @hourly, @daily, @weekly, @monthly, @yearly"
    )
    zone: ShortText = Field(
        default="UTC", description="IANA time zone of the cron expression, such as Europe/Berlin"
    )
    missed: MissedRule = Field(
        default=MissedRule.SKIP,
        description="policy for runs missed while the manager was down: skip them, or run once",
    )
    task: dict[str, AnyJson] = Field(
        description="task to run: a TaskRequest without `task_id`, which is generated for each run"
    )

    @classmethod
    def known_fields(cls) -> FieldTree:
        """Return the names of the message's fields, including those of its task."""
        return {**super().known_fields(), "task": TaskRequest.known_fields()}


class PauseSchedule(Message):
    """Request to pause or resume a schedule."""

    pause: bool = Field(default=True, description="true to pause, false to resume")


class ScheduledRun(MessagePart):
    """The last task that a schedule launched."""

    planned: str = Field(description="scheduled time, in the schedule's time zone")
    task_id: DerivedId
    outcome: TaskStatus | None = Field(default=None, description="absent until it has ended")
    reason: str | None = None


class SkippedRun(MessagePart):
    """The most recent scheduled run that was skipped."""

    planned: str
    reason: str


class ScheduleState(Message):
    """Retained state of a schedule."""

    schedule_id: Id
    cron: str
    zone: str
    missed: MissedRule
    image: Images = Field(description="image that it runs")
    proplet: Id | None = Field(default=None, description="proplet that it runs on")
    proplets: Proplets | None = Field(
        default=None, description="proplets that it runs on, if several"
    )
    selector: dict[Id, ShortText] | None = Field(
        default=None, description="labels that its proplets must have; absent if not reported"
    )
    paused: bool = False
    paused_since: str | None = Field(
        default=None, description="when it was paused, in the schedule's time zone"
    )
    next_run: str | None = Field(
        default=None, description="time of the next run, in the schedule's time zone"
    )
    last_run: ScheduledRun | None = None
    last_skipped: SkippedRun | None = None
    problem: str | None = Field(default=None, description="why the next run cannot be scheduled")
    sha256: Sha256 = Field(description="SHA-256 of the request that set the schedule")
    requested_by: Id | None = Field(
        default=None, description="user who set it; absent if the request named nobody"
    )
