"""Long-running tasks (services), which are restarted with exponential backoff when they exit."""

import re
from collections.abc import Callable
from dataclasses import replace
from typing import Any, Final

from roost.agent.events import RETRY_TIMER, GuestEnded, RetryDue
from roost.agent.lifecycle import Action, TransitionResult, report_running
from roost.agent.reports import task_log_fields
from roost.agent.task import AgentIdentity, HeldTask, Phase
from roost.chassis.effects import SetTimer, note
from roost.proplet.core.events import HealthChecked
from roost.protocol.task.health import Health, ServiceStatus, restart_message
from roost.wire.backoff import backoff

INITIAL_BACKOFF_S: Final = 1.0
MAX_BACKOFF_S: Final = 300.0
STEADY_S: Final = 60.0
"""A run of at least this length resets the backoff."""


def is_service(held: HeldTask) -> bool:
    """Return whether a task is a long-running service."""
    return held.spec is not None and held.spec.is_service


def with_service_restart(
    otherwise: Action,
) -> Callable[[Any, Any, AgentIdentity], TransitionResult]:
    """Wrap a task-exit action so that a long-running task is scheduled to restart instead."""

    def ended(held: HeldTask, event: GuestEnded, me: AgentIdentity) -> TransitionResult:
        return _back_off(held, event, me) if is_service(held) else otherwise(held, event, me)

    return ended


def drop_repeated_code(reason: str) -> str:
    """Shorten an exit reason of the form `code: code (209): text` to `code: text`."""
    return re.sub(r"^(\w+): \1 \(\d+\): ", r"\1: ", reason)


def _back_off(held: HeldTask, event: GuestEnded, me: AgentIdentity) -> TransitionResult:
    outcome = event.outcome
    ran_s = (outcome.usage.wall_s if outcome.usage is not None else None) or 0.0
    tries = 1 if ran_s >= STEADY_S else held.tries + 1
    pause_s = backoff(tries, INITIAL_BACKOFF_S, MAX_BACKOFF_S)
    reason = (
        drop_repeated_code(f"{outcome.reason}: {outcome.message}")
        if outcome.reason
        else "it ended with exit code 0"
    )
    restarts = 1 + (held.service.restarts if held.service is not None else 0)
    backing_off = replace(
        held,
        phase=Phase.QUEUED,
        tries=tries,
        resting=True,
        service=_status(held, Health.UNHEALTHY, restarts, pause_s),
        said=restart_message(pause_s, reason),
    )
    return TransitionResult(
        backing_off,
        (
            SetTimer(held.timer_key(RETRY_TIMER), event.at + pause_s),
            *report_running(backing_off, event, me).effects,
            note(
                "service.ended", "warning", **task_log_fields(held.task_id, held.device), why=reason
            ),
        ),
    )


def _status(
    held: HeldTask, health: Health, restarts: int | None = None, pause_s: float | None = None
) -> ServiceStatus:
    """Return a service's status. Its health is None unless it has a health check."""
    assert held.spec is not None  # the service is running or has run
    if restarts is None:
        restarts = held.service.restarts if held.service is not None else 0
    has_check = held.spec.health is not None
    return ServiceStatus(restarts=restarts, pause_s=pause_s, health=health if has_check else None)


def with_health_reset(otherwise: Action) -> Action:
    """Wrap an action so that it first sets a service's health to starting."""

    def begin(held: HeldTask, event: Any, me: AgentIdentity) -> TransitionResult:
        if is_service(held):
            pause_s = None if held.service is None else held.service.pause_s
            held = replace(held, service=_status(held, Health.STARTING, pause_s=pause_s))
        return otherwise(held, event, me)

    return begin


def with_health_report(otherwise: Action) -> Action:
    """Wrap a state machine action so that health check events are reported instead of passed on."""

    def report(held: HeldTask, event: Any, me: AgentIdentity) -> TransitionResult:
        if not isinstance(event, HealthChecked):
            return otherwise(held, event, me)
        message = None if event.problem is None else f"{event.health.value}: {event.problem}"
        return report_running(
            replace(held, service=_status(held, event.health), said=message), event, me
        )

    return report


def end_backoff(held: HeldTask, _event: RetryDue, _me: AgentIdentity) -> TransitionResult:
    """End a task's backoff so that it can be scheduled again."""
    return TransitionResult(replace(held, resting=False))
