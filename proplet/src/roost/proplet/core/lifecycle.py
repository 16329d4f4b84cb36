"""The life of one task on a board: what any agent does, and how its guest runs in between."""

from dataclasses import replace
from typing import Any, Final

from roost.agent.events import RETRY_TIMER, Trigger, TurnCame
from roost.agent.lifecycle import WAITING, WORKING, Action, Lifecycle, Rows, Step, table
from roost.agent.reports import about, report
from roost.agent.task import HeldTask, Identity, Phase
from roost.chassis.effects import ClearTimer, SetTimer, note
from roost.proplet.core.effects import Execute, StopGuest
from roost.proplet.core.events import BoardTrigger, PreparationEnded
from roost.proplet.core.service import checked, is_service, rested, start_again, started
from roost.protocol.task.report import ReportStatus
from roost.wire.backoff import backoff

PUT_OFF_S: Final = (5.0, 300.0)
"""The first and the longest pause before a preparation is begun again."""


def _run(held: HeldTask, event: TurnCame, _me: Identity) -> Step:
    assert held.spec is not None
    execute = Execute(held.task_id, held.attempt, held.spec, held.deadline)
    timer = SetTimer(held.timer(RETRY_TIMER), event.at + event.patience_s)
    return Step(replace(held, phase=Phase.RUNNING), (execute, timer))


def is_slow(held: HeldTask) -> bool:
    """Tell whether a task is long without its image or inputs, and takes no run slot."""
    put_off = held.phase is Phase.QUEUED and held.tries > 0
    return (put_off or held.phase is Phase.PREPARING) and not is_service(held)


def tell_preparing(held: HeldTask, _event: Any, me: Identity) -> Step:
    """Say that the attempt is here, and why it takes no run slot."""
    why = "its image or inputs are still on their way to the device"
    return Step(held, (report(held, me, ReportStatus.ACCEPTED, message=why, preparing=True),))


def _wait_without_slot(held: HeldTask, event: Any, me: Identity) -> Step:
    return tell_preparing(replace(held, phase=Phase.PREPARING), event, me)


def _compiling(held: HeldTask, _event: Any, me: Identity) -> Step:
    """Report the compilation. It takes a run slot, so the preparation is over."""
    held = replace(held, phase=Phase.RUNNING)
    news = report(held, me, ReportStatus.ACCEPTED, message="compiling its image", compiling=True)
    return Step(held, (news, ClearTimer(held.timer(RETRY_TIMER))))


def _put_off(held: HeldTask, event: PreparationEnded, _me: Identity) -> Step:
    """Let a task be prepared anew after a while, a longer one each time."""
    tries = held.tries + 1
    pause_s = backoff(tries, *PUT_OFF_S)
    return Step(
        replace(held, phase=Phase.QUEUED, resting=True, tries=tries),
        (
            SetTimer(held.timer(RETRY_TIMER), event.at + pause_s),
            note("task.put_off", **about(held.task_id, held.device), pause_s=pause_s),
        ),
    )


def _started(held: HeldTask, event: Any, me: Identity) -> Step:
    if not is_service(held):  # a service counts its restarts
        held = replace(held, tries=0)
    made = WORKING[Trigger.STARTED](held, event, me)
    return replace(made, effects=(*made.effects, ClearTimer(held.timer(RETRY_TIMER))))


def _kill_before(action: Action) -> Action:
    """Let an action end the attempt, and its guest before that."""

    def kill(held: HeldTask, event: Any, me: Identity) -> Step:
        made = action(held, event, me)
        if made.held == held:
            return made
        return replace(made, effects=(StopGuest(held.task_id, held.attempt), *made.effects))

    return kill


_ENDS: Final = (Trigger.NEW_START, Trigger.STOP, Trigger.RECORDED, Trigger.DEADLINE)
_RUNNING: Final[Rows] = {
    **WORKING,
    **{each: _kill_before(WORKING[each]) for each in _ENDS},
    **{each: start_again(WORKING[each]) for each in (Trigger.SUCCEEDED, Trigger.FAILED)},
    BoardTrigger.COMPILING: _compiling,
    Trigger.STARTED: started(_started),
    Trigger.PROGRESSED: checked(WORKING[Trigger.PROGRESSED]),
}
LIFE: Final = Lifecycle(
    HeldTask,
    table(
        {
            Phase.QUEUED: {**WAITING, Trigger.TURN: _run, Trigger.RETRY: rested},
            Phase.RUNNING: {**_RUNNING, Trigger.RETRY: _wait_without_slot},
            Phase.PREPARING: {
                **_RUNNING,
                Trigger.SAME_START: tell_preparing,
                BoardTrigger.PUT_OFF: _put_off,
            },
        }
    ),
)
"""Every transition of a held task; specs/ draws its diagram from here."""
