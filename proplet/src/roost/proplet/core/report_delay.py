"""The delay of a new attempt's status reports, so that a short task sends only one (TASK-034).

Each report costs the manager a commit, and most also cost every reader of the task's state a
message. Within the delay, a newer status replaces an older one. Progress is never replaced.
"""

from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import Any, Final

from roost.agent.events import GuestProgressed, GuestStarted, StartRequested, TaskScheduled
from roost.chassis.effects import ClearTimer, Effect, Publish, SetTimer
from roost.chassis.pending_changes import Kind
from roost.proplet.core.state_changes import Changes
from roost.protocol.task.timeouts import REPORT_DELAY_S

DELAYED_REPORT: Final[Kind["DelayedReport"]] = Kind("delayed_report")
"""The kind of the unsent reports, by task id. After a restart, the manager repeats the start."""
TIMER_PREFIX: Final = "report/"


@dataclass(frozen=True, slots=True)
class DelayedReport:
    """The latest status report of an attempt, which has not been sent yet."""

    message: Publish
    has_progress: bool = False


def delay_reports(changes: Changes, event: Any, effects: Sequence[Effect]) -> Sequence[Effect]:
    """Return the effects of a task's event, without a report that can wait.

    Args:
        changes: The pending changes, without those of this event.
        event: The event.
        effects: The effects of the event's transition.
    """
    task_id = event.task_id
    reports = [effect for effect in effects if isinstance(effect, Publish)]
    others = [effect for effect in effects if not isinstance(effect, Publish)]
    delayed = changes.get(DELAYED_REPORT, task_id)
    if delayed is None:
        if not (reports and _may_delay(changes, event)):
            return effects
        others.append(SetTimer(TIMER_PREFIX + task_id, event.at + REPORT_DELAY_S, durable=False))
    elif isinstance(event, TaskScheduled):
        return effects
    elif delayed.has_progress or not (
        reports and isinstance(event, GuestStarted | GuestProgressed)
    ):
        return (*release_report(changes, task_id), *effects)
    # Outputs are sent ahead of the commit, and their consumer needs the progress first. A guest
    # runs only after its task is committed, whereas `accepted` must wait for that commit.
    (report,) = reports
    report = replace(report, ahead=not isinstance(event, StartRequested))
    changes.put(DELAYED_REPORT, task_id, DelayedReport(report, isinstance(event, GuestProgressed)))
    return others


def release_report(changes: Changes, task_id: str) -> tuple[Effect, ...]:
    """End the delay of a task's reports, and return the effects that send the latest one."""
    delayed = changes.get(DELAYED_REPORT, task_id)
    if delayed is None:
        return ()
    changes.put(DELAYED_REPORT, task_id, None)
    return delayed.message, ClearTimer(TIMER_PREFIX + task_id)


def release_all_reports(changes: Changes) -> None:
    """Send every delayed report."""
    for task_id in list(changes.all(DELAYED_REPORT)):
        changes.emit(*release_report(changes, task_id))


def _may_delay(changes: Changes, event: Any) -> bool:
    """Return whether an event starts a new task that may be short, and permits a delay."""
    return (
        isinstance(event, StartRequested)
        and event.may_delay_reports
        and changes.link.connected
        and changes.task(event.task_id) is None
        and not (event.spec.is_service or event.spec.stream)
    )
