"""Schedule state and planning: which run is due, and when the next one is.

Plans follow the wall clock, which can jump in either direction or be wrong for a while after boot.
The plan is therefore recomputed after each jump, and the last run is used to avoid repeats.
"""

from dataclasses import dataclass, replace
from hashlib import sha256
from typing import Final

from roost.manager.core.control_topics import check_no_control_topics
from roost.protocol.task.cron import MIN_VALID_TIME, format_time, last_run_until, next_run_after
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
from roost.wire.json import dump_compact
from roost.wire.refusal import RejectedError
from roost.wire.requester import Requester, name_of

MISFIRE_GRACE_S: Final = 300.0
"""How late a run can start without counting as missed; allows for a reboot."""


@dataclass(frozen=True, slots=True)
class ClockReading:
    """The current time on both the service's clock and the wall clock.

    Attributes:
        at: The time on the manager's own clock, which never jumps.
        wall: The wall-clock time.
    """

    at: float
    wall: float


@dataclass(frozen=True, slots=True)
class LastScheduledRun:
    """The last run of a schedule.

    Attributes:
        planned: The wall-clock time for which it was planned.
        at: When it was launched, on the manager's own clock.
        task_id: The id of its task.
        outcome: The task's final status; None while it is open.
        reason: The reason, if it did not succeed.
    """

    planned: float
    at: float
    task_id: str
    outcome: TaskStatus | None = None
    reason: str | None = None


@dataclass(frozen=True, slots=True)
class FailedRuns:
    """The runs of a schedule that have failed since its last success.

    Attributes:
        count: Their number, which is 0 after a success.
        since: When the first ended, or else that success, on the manager's own clock.
        task_id: The id of the last one's task.
        cause: Why that task failed.
        proplet: Its device, or None if it had none or several.
    """

    count: int = 0
    since: float = 0.0
    task_id: str = ""
    cause: str = ""
    proplet: str | None = None


@dataclass(frozen=True, slots=True)
class Schedule:
    """The stored state of a schedule.

    Attributes:
        request: The task that each run launches; its task id is the schedule's id.
        cron: The cron expression.
        zone: The time zone of the cron expression.
        missed: The policy for missed runs.
        sha256: Digest of the request that set the schedule.
        paused: Whether the schedule is paused.
        planned: The wall-clock time of the next run; None if not planned yet.
        last: The last run.
        skipped: The planned time of the last skipped run, and the reason.
        problem: The reason that the next run cannot be planned.
        file: The binding file that defines it; None if it was set by a message.
        paused_at: The wall-clock time of the pause; None if active or paused by an older release.
        requester: The user who last set it; None if that request named nobody.
        failed_runs: The latest failures; None until this release has seen a run end.
    """

    request: TaskRequest
    cron: str
    zone: str
    missed: MissedRule
    sha256: str
    paused: bool = False
    planned: float | None = None
    last: LastScheduledRun | None = None
    skipped: tuple[float, str] | None = None
    problem: str | None = None
    file: str | None = None
    paused_at: float | None = None
    requester: Requester | None = None
    failed_runs: FailedRuns | None = None

    @property
    def id(self) -> str:
        """The schedule's id."""
        return self.request.task_id

    def state(self) -> ScheduleState:
        """Return the schedule's published state."""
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
            requested_by=name_of(self.requester),
        )  # fmt: skip

    def _words(self, moment: float) -> str:
        return format_time(moment, self.zone)


def read_schedule(schedule_id: str, payload: bytes) -> Schedule:
    """Parse a request into a new schedule.

    Raises:
        RejectedError: If the request is invalid (malformed, launch_task or schedule_invalid).
    """
    message = SetSchedule.decode(payload)
    request = TaskRequest.decode(dump_compact({**message.task, "task_id": schedule_id}).encode())
    check_no_control_topics(request)
    if request.after or request.is_service:
        text = (
            "a scheduled task cannot depend on other tasks; use a binding to launch follow-up tasks"
        )
        if request.is_service:
            text = "a scheduled task cannot have restart 'always'; launch it once"
        raise RejectedError(SCHEDULE_INVALID, f"'{schedule_id}': {text}")
    next_run_after(message.cron, message.zone, MIN_VALID_TIME)
    digest = sha256(payload).hexdigest()
    return Schedule(request, message.cron, message.zone, message.missed, digest)


def due_run_time(schedule: Schedule, now: ClockReading) -> float | None:
    """Return the planned time of a schedule's due run, or None if a missed run is to be skipped.

    Args:
        schedule: A schedule whose planned time has been reached.
        now: The current time.
    """
    assert schedule.planned is not None  # the schedule is due
    since = max(schedule.planned - 1.0, now.wall - MISFIRE_GRACE_S)
    on_time = last_run_until(schedule.cron, schedule.zone, since, now.wall)
    if on_time is None and schedule.missed is MissedRule.ONCE:
        return schedule.planned
    return on_time


def plan_next_run(schedule: Schedule, now: ClockReading) -> Schedule:
    """Return the schedule with its next run planned.

    Raises:
        RejectedError: If planning fails (schedule_invalid), e.g. for a time zone that no longer
            exists.
    """
    planned = next_run_after(schedule.cron, schedule.zone, now.wall)
    last = schedule.last
    if last is not None and planned <= last.planned:
        # The clock was set back. Do not repeat a run just because its time comes again, but do not
        # pause a frequent schedule until the clock catches up either.
        following = next_run_after(schedule.cron, schedule.zone, planned)
        since_last = now.at - last.at + planned - now.wall
        if since_last < (following - planned) / 2:
            planned = following
    return replace(schedule, planned=planned, problem=None)
