"""A schedule and its plan: which run is due, and when the next one is.

The plan follows the wall clock, which may be set forth and back, or be wrong for a while after a
machine started. So it is made anew after each jump, and what has run tells it what not to repeat.
"""

from dataclasses import dataclass, replace
from hashlib import sha256
from typing import Final

from roost.manager.core.control_topics import refuse_control_outputs
from roost.protocol.task import calendar
from roost.protocol.task.refusals import SCHEDULE_INVALID
from roost.protocol.task.request import TaskRequest
from roost.protocol.task.schedule import (
    MissedRule,
    ScheduledRun,
    ScheduleState,
    SetSchedule,
    SkippedRun,
)
from roost.protocol.task.state import TaskStatus
from roost.wire.json import compact
from roost.wire.refusal import Refused

ON_TIME_S: Final = 300.0
"""A run that is so late is not missed: a machine may have been restarted."""


@dataclass(frozen=True, slots=True)
class Now:
    """The time by both clocks.

    Attributes:
        at: On the manager's own clock, which never jumps.
        wall: On the wall clock.
    """

    at: float
    wall: float


@dataclass(frozen=True, slots=True)
class Run:
    """The last run of a schedule.

    Attributes:
        planned: For when, on the wall clock.
        at: When it was launched, on the manager's own clock.
        task_id: Its task.
        outcome: How that ended; None: it has not.
        reason: Why, if it did not succeed.
    """

    planned: float
    at: float
    task_id: str
    outcome: TaskStatus | None = None
    reason: str | None = None


@dataclass(frozen=True, slots=True)
class Schedule:
    """Everything the manager keeps of a schedule.

    Attributes:
        request: What each run launches; its task id is the schedule's own.
        cron: When.
        zone: Where it is that time.
        missed: What becomes of times that passed.
        sha256: Digest of the order that set it.
        paused: Whether it launches nothing now.
        planned: The next run, on the wall clock; None: not planned yet.
        last: The last run.
        skipped: The last planned time without a run, and why.
        problem: Why it cannot be planned.
        file: The binding file that has it; None: somebody set it by a message.
        paused_at: When it was paused; None: it is not, or an earlier Roost did that.
    """

    request: TaskRequest
    cron: str
    zone: str
    missed: MissedRule
    sha256: str
    paused: bool = False
    planned: float | None = None
    last: Run | None = None
    skipped: tuple[float, str] | None = None
    problem: str | None = None
    file: str | None = None
    paused_at: float | None = None

    @property
    def id(self) -> str:
        """The schedule's id."""
        return self.request.task_id

    def state(self) -> ScheduleState:
        """Return what people see of it."""
        last, skipped = self.last, self.skipped
        return ScheduleState(
            schedule_id=self.id,
            cron=self.cron,
            zone=self.zone,
            missed=self.missed,
            image=self.request.image,
            proplet=self.request.proplet,
            proplets=self.request.proplets,
            selector=self.request.selector,
            paused=self.paused,
            paused_since=None if self.paused_at is None else self._words(self.paused_at),
            next_run=None if self.planned is None else self._words(self.planned),
            last_run=None if last is None else ScheduledRun(
                planned=self._words(last.planned), task_id=last.task_id, outcome=last.outcome,
                reason=last.reason,
            ),
            last_skipped=None if skipped is None else SkippedRun(
                planned=self._words(skipped[0]), reason=skipped[1]
            ),
            problem=self.problem,
            sha256=self.sha256,
        )  # fmt: skip

    def _words(self, moment: float) -> str:
        return calendar.in_words(moment, self.zone)


def read_schedule(schedule_id: str, payload: bytes) -> Schedule:
    """Return a new schedule as an order describes it.

    Raises:
        Refused: malformed, launch_task or schedule_invalid.
    """
    wanted = SetSchedule.decode(payload)
    request = TaskRequest.decode(compact({**wanted.task, "task_id": schedule_id}).encode())
    refuse_control_outputs(request)
    if request.after or request.stays_up:
        text = "a scheduled task cannot run after others; let a binding launch what follows it"
        if request.stays_up:
            text = "a scheduled task cannot have restart 'always'; launch it once"
        raise Refused(SCHEDULE_INVALID, f"'{schedule_id}': {text}")
    calendar.first_after(wanted.cron, wanted.zone, calendar.NOT_SET)
    digest = sha256(payload).hexdigest()
    return Schedule(request, wanted.cron, wanted.zone, wanted.missed, digest)


def due(schedule: Schedule, now: Now) -> float | None:
    """Return the planned time that is to be run now; None: it was missed, and is skipped.

    Args:
        schedule: Its planned time has come.
        now: The present.
    """
    assert schedule.planned is not None  # it has come
    since = max(schedule.planned - 1.0, now.wall - ON_TIME_S)
    on_time = calendar.last_until(schedule.cron, schedule.zone, since, now.wall)
    if on_time is None and schedule.missed is MissedRule.ONCE:
        return schedule.planned
    return on_time


def plan(schedule: Schedule, now: Now) -> Schedule:
    """Return a schedule with its next planned time.

    Raises:
        Refused: schedule_invalid; the time zone is no longer known, for example.
    """
    planned = calendar.first_after(schedule.cron, schedule.zone, now.wall)
    last = schedule.last
    if last is not None and planned <= last.planned:
        # The clock was set back. What ran an hour ago is not repeated because it is that time
        # again, but what runs every minute does not pause for an hour either.
        following = calendar.first_after(schedule.cron, schedule.zone, planned)
        since_last = now.at - last.at + planned - now.wall
        if since_last < (following - planned) / 2:
            planned = following
    return replace(schedule, planned=planned, problem=None)
