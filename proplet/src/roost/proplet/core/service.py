"""Programs that stay up: what ends is started again, after pauses that grow."""

from collections.abc import Callable
from dataclasses import replace
from typing import Any, Final

from roost.agent.events import RETRY_TIMER, GuestEnded, RetryDue
from roost.agent.lifecycle import Action, Step, tell_running
from roost.agent.reports import about
from roost.agent.task import HeldTask, Identity, Phase
from roost.chassis.effects import SetTimer, note
from roost.proplet.core.events import HealthChecked
from roost.protocol.task.health import Health, ServiceStatus, restart_message
from roost.wire.backoff import backoff

FIRST_PAUSE_S: Final = 1.0
LONGEST_PAUSE_S: Final = 300.0
STEADY_S: Final = 60.0
"""After a run of this length the pauses begin anew."""


def is_service(held: HeldTask) -> bool:
    """Tell whether a task is to stay up."""
    return held.spec is not None and held.spec.stays_up


def start_again(otherwise: Action) -> Callable[[Any, Any, Identity], Step]:
    """Let a service rest after its program has ended, and any other task do what it does."""

    def ended(held: HeldTask, event: GuestEnded, me: Identity) -> Step:
        return _rest(held, event, me) if is_service(held) else otherwise(held, event, me)

    return ended


def _rest(held: HeldTask, event: GuestEnded, me: Identity) -> Step:
    outcome = event.outcome
    ran_s = (outcome.usage.wall_s if outcome.usage is not None else None) or 0.0
    tries = 1 if ran_s >= STEADY_S else held.tries + 1
    pause_s = backoff(tries, FIRST_PAUSE_S, LONGEST_PAUSE_S)
    why = f"{outcome.reason}: {outcome.message}" if outcome.reason else "it ended with exit code 0"
    restarts = 1 + (held.service.restarts if held.service is not None else 0)
    resting = replace(
        held,
        phase=Phase.QUEUED,
        tries=tries,
        resting=True,
        service=_status(held, Health.UNHEALTHY, restarts),
        said=restart_message(pause_s, why),
    )
    return Step(
        resting,
        (
            SetTimer(held.timer(RETRY_TIMER), event.at + pause_s),
            *tell_running(resting, event, me).effects,
            note("service.ended", "warning", **about(held.task_id, held.device), why=why),
        ),
    )


def _status(held: HeldTask, health: Health, restarts: int | None = None) -> ServiceStatus:
    """Return how a service does now; only one with a health check can be well or not."""
    assert held.spec is not None  # it runs, or has run
    if restarts is None:
        restarts = held.service.restarts if held.service is not None else 0
    checked = held.spec.health is not None
    return ServiceStatus(restarts=restarts, health=health if checked else None)


def started(otherwise: Action) -> Action:
    """Let a service begin to be watched."""

    def begin(held: HeldTask, event: Any, me: Identity) -> Step:
        if is_service(held):
            held = replace(held, service=_status(held, Health.STARTING))
        return otherwise(held, event, me)

    return begin


def checked(otherwise: Action) -> Action:
    """Tell what a health check found, and progress as any other task does."""

    def tell(held: HeldTask, event: Any, me: Identity) -> Step:
        if not isinstance(event, HealthChecked):
            return otherwise(held, event, me)
        said = None if event.problem is None else f"{event.health.value}: {event.problem}"
        return tell_running(
            replace(held, service=_status(held, event.health), said=said), event, me
        )

    return tell


def rested(held: HeldTask, _event: RetryDue, _me: Identity) -> Step:
    """Let a service have its turn again."""
    return Step(replace(held, resting=False))
