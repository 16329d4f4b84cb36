"""Long-running tasks (services), which are restarted with exponential backoff when they exit."""

import re
from collections.abc import Callable, Iterable
from dataclasses import replace
from typing import Any, Final

from roost.agent.events import RETRY_TIMER, GuestEnded, RetryDue
from roost.agent.lifecycle import Action, TransitionResult, report_running
from roost.agent.reports import task_log_fields
from roost.agent.task import AgentIdentity, HeldTask, Phase
from roost.chassis.effects import SetTimer, note
from roost.proplet.core.events import FirstMessageHandled, HealthChecked
from roost.protocol.task.input_faults import LOCAL_BROKER_UNREACHABLE
from roost.protocol.task.presence import StartedService
from roost.protocol.task.report import FailureReason
from roost.protocol.task.services.health import (
    Health,
    ServiceStatus,
    restart_message,
    strip_restart_prefix,
)
from roost.wire.backoff import backoff

INITIAL_BACKOFF_S: Final = 1.0
MAX_BACKOFF_S: Final = 300.0
MAX_BROKER_BACKOFF_S: Final = 30.0
"""The longest pause of a service that waits for its local broker."""
STEADY_S: Final = 60.0
"""A run of at least this length resets the backoff."""
_CRASHES: Final = (FailureReason.EXIT_CODE, FailureReason.TRAP, FailureReason.MEMORY_LIMIT)
"""The exits that the program causes. A failed health check may only mean that no input came."""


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
    lacks_broker = outcome.reason is FailureReason.INPUT_UNAVAILABLE and outcome.message.startswith(
        LOCAL_BROKER_UNREACHABLE
    )
    limit_s = MAX_BROKER_BACKOFF_S if lacks_broker else MAX_BACKOFF_S
    pause_s = backoff(tries, INITIAL_BACKOFF_S, limit_s)
    reason = (
        drop_repeated_code(f"{outcome.reason}: {outcome.message}")
        if outcome.reason
        else "it ended with exit code 0"
    )
    assert held.spec is not None  # it is a service
    before = held.service or ServiceStatus()
    is_early = held.spec.stream is not None and not before.has_handled
    crashes = (before.early_crashes or 0) + (is_early and outcome.reason in _CRASHES)
    status = _status(
        held,
        Health.UNHEALTHY,
        restarts=before.restarts + 1,
        pause_s=pause_s,
        restarting=True,
        early_crashes=crashes or None,
    )
    backing_off = replace(
        held,
        phase=Phase.QUEUED,
        tries=tries,
        resting=True,
        service=status,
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


def _status(held: HeldTask, health: Health, **changed: object) -> ServiceStatus:
    """Return a service's changed status. Its health is None unless it has a health check."""
    assert held.spec is not None  # the service is running or has run
    changed["health"] = None if held.spec.health is None else health
    return (held.service or ServiceStatus()).model_copy(update=changed)


def describe_started(held: HeldTask) -> StartedService | None:
    """Return a service's status for the presence, or None if this attempt has not started.

    Other devices can read a presence, so it reveals nothing about the service's messages.
    """
    if (status := held.service) is None:
        return None
    return StartedService(
        restarts=status.restarts, health=status.health, restarting=status.restarting
    )


def with_health_reset(otherwise: Action) -> Action:
    """Wrap an action so that it first sets a service's health to starting."""

    def begin(held: HeldTask, event: Any, me: AgentIdentity) -> TransitionResult:
        if is_service(held):
            restarting = False if held.service and held.service.restarts else None
            held = replace(held, service=_status(held, Health.STARTING, restarting=restarting))
        return otherwise(held, event, me)

    return begin


def with_health_report(otherwise: Action) -> Action:
    """Wrap a state machine action so that changes of a service's status are reported."""

    def report(held: HeldTask, event: Any, me: AgentIdentity) -> TransitionResult:
        if isinstance(event, FirstMessageHandled):
            return _record_handled(held, event, me)
        if not isinstance(event, HealthChecked):
            return otherwise(held, event, me)
        message = None if event.problem is None else f"{event.health.value}: {event.problem}"
        status = _status(held, event.health, pause_s=None)
        return report_running(replace(held, service=status, said=message), event, me)

    return report


def _record_handled(
    held: HeldTask, event: FirstMessageHandled, me: AgentIdentity
) -> TransitionResult:
    if held.service is None or held.service.has_handled:
        return TransitionResult(held)
    status = held.service.model_copy(update={"has_handled": True})
    return report_running(replace(held, service=status), event, me)


def retry_refused(tasks: Iterable[HeldTask], at: float) -> list[SetTimer]:
    """End the backoff of the services that the owner's terms refused, after the terms changed."""
    return [
        SetTimer(held.timer_key(RETRY_TIMER), at)
        for held in tasks
        if held.resting
        and strip_restart_prefix(held.said or "").partition(":")[0] == FailureReason.DATA_REFUSED
    ]


def end_backoff(held: HeldTask, _event: RetryDue, _me: AgentIdentity) -> TransitionResult:
    """End a task's backoff so that it can be scheduled again."""
    return TransitionResult(replace(held, resting=False))
