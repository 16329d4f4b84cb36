"""Where the rows of the proplet's table lead: each is tried out on a task made for it.

The table maps (phase, trigger) to an action, and the action decides on the next phase. So each
action is given a task in that phase and an event of that kind, and what comes out is looked at.
"""

from collections.abc import Iterator
from importlib import import_module
from typing import Any, Final

_NOW: Final = 1000.0
_ID: Final = "task"
_UNHELD: Final = "[*]"


def walk() -> Iterator[tuple[str, str, str | None]]:
    """Yield phase before (``[*]``: not held), trigger, and phase after (None: forgotten)."""
    life = import_module("roost.proplet.core.lifecycle").LIFE
    trigger = import_module("roost.agent.events").Trigger
    states = import_module("roost.agent.task")
    me = states.Identity("proplet", "boot")
    for what in (trigger.NEW_START, trigger.STOP):
        event = _event(what, attempt=1)
        yield _UNHELD, what.value, _phase(life.step(None, event, me))
    for (phase, what), action in life.table.items():
        for held in _tasks(states, phase, both=what is trigger.SUCCEEDED):
            attempt = 2 if what is trigger.NEW_START else 1
            event = _event(what, attempt)
            after = _phase(action(held, event, me))
            yield phase.value, _told(what.value, held, states.Phase.RUNNING), after


def _told(what: str, held: Any, running: Any) -> str:
    if held.phase is running and what == "guest succeeded":
        return f"{what}, {'outputs to send' if held.spec.outputs else 'no outputs'}"
    return what


def _phase(step: Any) -> str | None:
    return None if step.held is None else str(step.held.phase.value)


def _tasks(states: Any, phase: Any, *, both: bool) -> Iterator[Any]:
    """Yield a task in this phase, with outputs and, where it matters, one without."""
    request = import_module("roost.protocol.task.request")
    outcome = import_module("roost.protocol.task.outcome").Outcome(None)
    output = request.TaskOutput(file="out", topic="t")
    for outputs in ((output,), ()) if both else ((output,),):
        spec = request.TaskSpec(image="file:x", outputs=outputs)
        yield states.HeldTask(_ID, 1, phase, _NOW + 60, spec, outcome)


def _event(what: Any, attempt: int) -> Any:
    """Return an event that means this to a task whose attempt is 1."""
    events = import_module("roost.agent.events")
    orders = import_module("roost.protocol.task.orders")
    outcome = import_module("roost.protocol.task.outcome").Outcome
    report = import_module("roost.protocol.task.report")
    request = import_module("roost.protocol.task.request")
    board = import_module("roost.proplet.core.events")
    is_a = events.Trigger
    spec = request.TaskSpec(image="file:x")
    bad = outcome(report.FailureReason.TRAP)
    reasons = orders.StopReason
    made = {
        is_a.NEW_START: (events.StartArrived, attempt, 60.0, spec),
        is_a.SAME_START: (events.StartArrived, attempt, 60.0, spec),
        is_a.STOP: (events.StopArrived, attempt, reasons.CANCELLED),
        is_a.RECORDED: (events.StopArrived, attempt, reasons.RECORDED),
        is_a.RESEND: (events.ResendArrived,),
        is_a.TURN: (events.TurnCame,),
        is_a.STARTED: (events.GuestStarted, attempt),
        is_a.PROGRESSED: (events.GuestProgressed, attempt, {}),
        is_a.SUCCEEDED: (events.GuestEnded, attempt, outcome(None)),
        is_a.FAILED: (events.GuestEnded, attempt, bad),
        is_a.SENT: (events.OutputsSent, attempt),
        is_a.REFUSED: (events.OutputsSent, attempt, bad),
        is_a.DELAYED: (events.OutputsDelayed, attempt),
        is_a.RETRY: (events.RetryDue,),
        is_a.DEADLINE: (events.DeadlinePassed,),
        board.BoardTrigger.COMPILING: (board.GuestCompiling, attempt),
        board.BoardTrigger.PUT_OFF: (board.PreparationEnded, attempt),
    }
    kind, *says = made[what]
    return kind(_NOW, _ID, *says)
