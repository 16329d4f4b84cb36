"""The fault of a program whose single tasks keep failing, such as those of a workload binding."""

from collections.abc import Iterator
from itertools import takewhile
from typing import Final

from roost.chassis.pending_changes import TypedChanges
from roost.chassis.problems.records import Fault
from roost.manager.core.states import ENDED, KNOWN_PROPLET, KnownProplet
from roost.manager.core.task.model import Task
from roost.protocol.task.failure_remedies import describe_failure, suggest_remedy
from roost.protocol.task.problem_codes import ProblemCode
from roost.protocol.task.report import FailureReason
from roost.protocol.task.state import TaskStatus
from roost.protocol.task.topics import SCHEDULE_RUN, SCHEDULE_SET
from roost.wire.ids import DERIVED_SEPARATOR

MIN_FAILURES: Final = 3
"""This many failures in a row are unlikely to be a coincidence."""
RECENT_S: Final = 3600.0
"""How long the failures remain a problem, since the program may have been replaced."""


def find_failing_programs(state: TypedChanges, at: float) -> Iterator[Fault]:
    """Yield a fault for each program whose latest tasks on an enrolled device all failed."""
    ended = state.all(ENDED).values()
    runs: dict[tuple[str, str | None], list[Task]] = {
        (task.request.image, task.proplet): []
        for task in ended
        if task.status is TaskStatus.FAILED and at - task.since < RECENT_S and _counts(task)
    }
    for task in ended if runs else ():
        if (key := (task.request.image, task.proplet)) in runs and _counts(task):
            runs[key].append(task)
    for (image, device), history in runs.items():
        newest_first = sorted(history, key=lambda task: task.since, reverse=True)
        failed = list(takewhile(lambda task: task.status is TaskStatus.FAILED, newest_first))
        known = state.get(KNOWN_PROPLET, device or "")
        failed = [task for task in failed if known and not _lacked_data(task, known)]
        if len(failed) >= MIN_FAILURES:
            last = failed[0]
            cause = describe_failure(last.reason, last.message, last.stderr_tail)
            yield Fault(
                ProblemCode.TASKS_FAILING,
                "image",
                f"{image} on {device}",
                f"has failed {len(failed)} times in a row",
                suggest_remedy(cause, f"`roost task show {last.id}` has the details"),
                cause,
                failed[-1].since,
            )


def _lacked_data(task: Task, known: KnownProplet) -> bool:
    """Return whether a task only asked for optional mounts, of which its device has none."""
    mounts = task.request.mounts
    return bool(mounts) and all(m.endswith("?") and m[:-1] not in known.card.mounts for m in mounts)


def _counts(task: Task) -> bool:
    """Return whether a task shows if its program works, and nothing else reports on it.

    Services, schedules and requests for several devices report on their tasks. An owner's refusal
    is a decision, and no fault.
    """
    topic = task.launch.topic if task.launch else ""
    is_scheduled = SCHEDULE_SET.match(topic) or SCHEDULE_RUN.match(topic)
    return (
        task.status in (TaskStatus.FAILED, TaskStatus.SUCCEEDED)
        and task.reason not in (FailureReason.DATA_REFUSED, FailureReason.IMAGE_REFUSED)
        and not (task.request.is_service or is_scheduled or DERIVED_SEPARATOR in task.id)
    )
