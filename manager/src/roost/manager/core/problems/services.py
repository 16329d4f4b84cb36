"""Faults of long-running tasks: one for each service and code, however many devices it has."""

from collections import defaultdict
from collections.abc import Iterator
from dataclasses import replace
from typing import Final

from roost.chassis.pending_changes import TypedChanges
from roost.chassis.problems.records import Fault
from roost.manager.core.problems.tasks import is_device_absent
from roost.manager.core.states import ENDED, INACTIVE_MEMBER, TASK
from roost.manager.core.task.model import Task
from roost.manager.core.task.service_faults import STEADY_S, is_exit_loop, is_recovering, steady_at
from roost.protocol.task.failure_remedies import describe_failure, suggest_remedy
from roost.protocol.task.problem_codes import ProblemCode
from roost.protocol.task.release import UPDATE
from roost.protocol.task.services.health import Health
from roost.protocol.task.services.output_rules import find_broken_rule
from roost.protocol.task.state import TaskStatus

START_GRACE_S: Final = 300.0
"""How long a service may take to start, for example to download and compile its image."""
FAILED_FOR_S: Final = 86_400.0
"""How long a service that failed permanently remains a problem, unless it is relaunched."""


def find_service_faults(state: TypedChanges, at: float) -> Iterator[Fault]:
    """Yield each service's oldest fault of each type, and count the other devices that have it."""
    faults = defaultdict[tuple[str, str], list[Fault]](list)
    for fault in (*_running_faults(state, at), *_failed_services(state, at)):
        if fault.subject != UPDATE:  # `roost device update` reports on Roost's own upgrade.
            faults[fault.code, fault.subject].append(fault)
    for task in state.all(TASK).values():  # A restart or an update resets the count of exits.
        code, subject = ProblemCode.SERVICE_CRASHING, _service(task)
        if task.request.is_service and task.tally is None and (code, subject) not in faults:
            is_new = task.status is not TaskStatus.RUNNING or at - task.since < STEADY_S
            if (is_new or is_recovering(task, at)) and not is_device_absent(state, task):
                yield Fault(code, "service", subject, "", "", is_unproven=True)
    for first, *others in (sorted(same, key=lambda f: f.since or 0.0) for same in faults.values()):
        more = f" and {len(others):,} more" if others else ""
        yield replace(first, text=first.text + more)


def _running_faults(state: TypedChanges, at: float) -> Iterator[Fault]:
    for task in state.all(TASK).values():
        if not task.request.is_service:
            continue
        if task.tally is not None:
            if task.deployment is not None and not task.deployment.desired:
                yield _not_started(task, "has no device", task.message, START_GRACE_S)
            continue
        if fault := _crash_loop(state, task, at) or _output_fault(task):
            yield fault
        elif task.status is not TaskStatus.RUNNING and not is_device_absent(state, task):
            yield _not_started(task, f"has not started{_on(task)}", task.message, START_GRACE_S)


def _failed_services(state: TypedChanges, at: float) -> Iterator[Fault]:
    for id_, member in state.all(INACTIVE_MEMBER).items():
        if not member.is_stopped:
            task = state.get(ENDED, id_)
            cause = describe_failure(member.reason, None if task is None else task.message)
            fix = suggest_remedy(cause, f"`roost task show {id_}` has the details")
            code, text = ProblemCode.SERVICE_NOT_STARTED, f"failed on {member.proplet}"
            yield Fault(code, "service", member.service, text, fix, cause)
    for task in state.all(ENDED).values():
        is_recent = task.status is TaskStatus.FAILED and at - task.since < FAILED_FOR_S
        if is_recent and task.request.is_service and task.group is None:
            cause = describe_failure(task.reason, task.message)
            yield _not_started(task, f"failed{_on(task)}", cause, 0.0)


def _crash_loop(state: TypedChanges, task: Task, at: float) -> Fault | None:
    """Return the fault of a service that fails its health check, or exits again and again."""
    status, (first, _) = task.service, task.ends or (0.0, 0.0)
    if status is None:
        return None
    is_known = at < steady_at(task) or not is_device_absent(state, task)
    since: float | None
    if is_exit_loop(task) and is_recovering(task, at) and is_known:
        text, since = f"exited {status.restarts} times{_on(task)}", first
    elif status.health is Health.UNHEALTHY:
        text, since = f"fails its health check{_on(task)}", None
    else:
        return None
    cause = describe_failure(task.reason, task.message, task.stderr_tail)
    fix = suggest_remedy(cause, f"`roost task logs {task.id}` shows what it printed")
    return Fault(ProblemCode.SERVICE_CRASHING, "service", _service(task), text, fix, cause, since)


def _output_fault(task: Task) -> Fault | None:
    rates = {
        ProblemCode.SERVICE_ERRORS: task.error_rate,
        ProblemCode.SERVICE_INPUT_MISSING: task.incomplete_rate,
        ProblemCode.SERVICE_FLAGGING: task.flagged_rate,
        ProblemCode.SERVICE_OUT_OF_RANGE: task.warning_rate,
    }
    if (broken := find_broken_rule(rates)) is None:
        return None
    rule, since = broken
    text, fix = rule.text + _on(task), rule.describe_fix(task.stream.to if task.stream else "")
    return Fault(rule.code, "service", _service(task), text, fix, None, since, rule.grace_s)


def _not_started(task: Task, text: str, cause: str | None, grace_s: float) -> Fault:
    fix = suggest_remedy(cause or "", f"`roost task show {task.id}` has the details")
    code = ProblemCode.SERVICE_NOT_STARTED
    return Fault(code, "service", _service(task), text, fix, cause, task.since, grace_s)


def _service(task: Task) -> str:
    return task.group or task.id


def _on(task: Task) -> str:
    device = task.proplet or task.request.proplet
    return f" on {device}" if device else ""
