"""A summary of tasks that failed recently. The manager reports services and schedules."""

from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping
from itertools import islice, takewhile

from roost.client.formatting.timestamps import unix_seconds
from roost.client.state.table_queries import is_table_query
from roost.doctor.finding import WARNING, Finding, fault_finding
from roost.protocol.task.failure_remedies import describe_failure, suggest_remedy
from roost.protocol.task.report import FailureReason
from roost.protocol.task.state import TaskState, TaskStatus
from roost.protocol.task.topics import SCHEDULE_RUN, SCHEDULE_SET

_REFUSALS = frozenset({FailureReason.DATA_REFUSED, FailureReason.IMAGE_REFUSED})
_RECENT_S = 86_400.0
# Further findings of one kind probably have the same cause.
_MAX_FINDINGS = 5
# This many failures are no coincidence.
_MIN_FAILURES = 3
_JUST_NOW_S = 900.0


def check_tasks(
    tasks: Iterable[TaskState], now: float, projects: Mapping[str, str] | None = None
) -> Iterator[Finding]:
    """Run all task checks.

    Args:
        tasks: All tasks that the broker retains.
        now: The current time, in Unix seconds.
        projects: The name of each known project version, by its image.
    """
    single_device = [
        task
        for task in tasks
        if task.tally is None and not is_refused_probe(task.task_id, task.reason)
    ]
    yield from islice(check_rejected_tasks(single_device, now), _MAX_FINDINGS)
    yield from islice(check_failing_tasks(single_device, now, projects or {}), _MAX_FINDINGS)


def is_refused_probe(task_id: str, reason: str | None) -> bool:
    """Return whether an owner's policy refused one of Roost's own table queries.

    That is no fault: the command continues without the reply, or reports the refusal itself.
    """
    return reason == FailureReason.DATA_REFUSED and is_table_query(task_id)


def check_rejected_tasks(tasks: Iterable[TaskState], now: float) -> Iterator[Finding]:
    """Report tasks that a device owner's policy rejected within the last day."""
    for task in tasks:
        if task.reason not in _REFUSALS or not task.since:
            continue
        if now - unix_seconds(task.since) < _RECENT_S:
            yield fault_finding(
                f"proplet {task.proplet}",
                f"refused the task {task.task_id}",
                f"`roost task show {task.task_id}` has the details",
                since=task.since,
                why=task.message or task.reason,
                level=WARNING,
            )


def check_failing_tasks(
    tasks: Iterable[TaskState], now: float, projects: Mapping[str, str]
) -> Iterator[Finding]:
    """Report unscheduled tasks that failed repeatedly or recently, unless a later one succeeded.

    Any version of a project counts as a success, and any device for a failure that had none.
    """
    runs: dict[tuple[str, str | None], list[TaskState]] = defaultdict(list)
    for task in tasks:
        has_outcome = task.since and task.state.final and task.state is not TaskStatus.CANCELLED
        if has_outcome and schedule_id_of_task(task) is None:
            image = str(task.image)
            program = f"project {projects[image]}" if image in projects else image
            runs[program, task.proplet].append(task)
            if task.proplet is not None and task.state is TaskStatus.SUCCEEDED:
                runs[program, None].append(task)
    for (program, device), history in runs.items():
        history.sort(key=lambda run: unix_seconds(run.since or ""), reverse=True)
        failed = list(takewhile(lambda run: run.state is not TaskStatus.SUCCEEDED, history))
        if not failed or (len(failed) < _MIN_FAILURES and not _just_failed(failed[0], now)):
            continue
        last = failed[0]
        if last.reason in _REFUSALS:
            continue  # It is reported as a rejection.
        times = f", {len(failed)} times in a row," if len(failed) > 1 else ""
        why = describe_failure(last.reason, last.message, last.stderr_tail)
        yield fault_finding(
            program if str(last.image).startswith("program:") else f"task {last.task_id}",
            f"fails{f' on {device}' if device else ''}{times}",
            suggest_remedy(why, f"`roost task show {last.task_id}` has the details"),
            since=failed[-1].since,
            why=why,
            level=WARNING,
        )


def is_old_task_of_revoked_device(task: TaskState, devices: Collection[str], now: float) -> bool:
    """Return whether a task ended some time ago on a device that has since been revoked."""
    if not task.state.final or task.proplet is None or task.proplet in devices:
        return False
    return not (task.since and _just_failed(task, now))


def _just_failed(task: TaskState, now: float) -> bool:
    """Return whether a task has just failed, which can go unnoticed if its round continues."""
    return task.state is TaskStatus.FAILED and now - unix_seconds(task.since or "") < _JUST_NOW_S


def schedule_id_of_task(task: TaskState) -> str | None:
    """Return the ID of the schedule that launched a task, or None."""
    topic = "" if task.launch is None else task.launch.topic
    match = SCHEDULE_SET.match(topic) or SCHEDULE_RUN.match(topic)
    return None if match is None else match["schedule_id"]
