"""Reporting on an experiment that waits for its first round, or failed while it waited."""

from collections.abc import Iterable
from typing import Final

from roost.client.errors import RoostError, WaitTimeoutError
from roost.client.mqtt.connection import BrokerConnection, get_retained
from roost.client.state.participant_failures import describe_hang
from roost.client.state.service_faults import Notify
from roost.protocol.round.messages import ExperimentState, RoundComplete
from roost.protocol.round.planning.approvals import ACTIVE_CODES, PENDING, RECEIVING
from roost.protocol.round.preparation import WaitReason
from roost.protocol.task.state import TaskState
from roost.protocol.task.stderr_summary import clean_stderr
from roost.protocol.task.topics import STATE

REVIEW_HINT: Final = "Each owner runs `roost program review`, then `roost program approve`."
_DELIVERY_STEPS: Final = (WaitReason.APPROVAL, WaitReason.INSTALLATION, WaitReason.DEVICES)
_ROUTINE_CODES: Final = ACTIVE_CODES | {PENDING.code}


def approval_hint(before: ExperimentState | None, state: ExperimentState) -> str | None:
    """Explain what to do when an experiment begins to wait for owners; otherwise return None."""
    if not _awaits_owner(state) or (before is not None and _awaits_owner(before)):
        return None
    # For consent, the message names each owner's command.
    review = f"{REVIEW_HINT} " if state.waiting and state.waiting.project else ""
    return (
        f"{review}The server starts the experiment then, even if you disconnect; "
        f"`roost experiment stop {state.experiment_id}` withdraws it."
    )


def _awaits_owner(state: ExperimentState) -> bool:
    return state.waiting is not None and state.waiting.reason == WaitReason.APPROVAL


def has_wait_news(before: ExperimentState | None, state: ExperimentState) -> bool:
    """Return whether an experiment's wait before its first round deserves a new line.

    A new step does, and so does a device that needs someone's help. A device that merely advances,
    for example from approved to ready, does not.
    """
    if before is None or before.waiting is None:
        return True
    return bool(_wait_facts(state) - _wait_facts(before))


def _wait_facts(state: ExperimentState) -> set[str | None]:
    """Return the parts of a wait that are each reported once."""
    waiting = state.waiting
    if waiting is None or not waiting.needed or waiting.reason not in _DELIVERY_STEPS:
        return {state.message}
    facts: set[str | None] = {
        f"{name} {code}" for name, code in waiting.devices.items() if code not in _ROUTINE_CODES
    }
    # Once all devices have the request, one line can name every owner who must approve it.
    if waiting.devices and RECEIVING.code not in waiting.devices.values():
        facts.add(waiting.reason)
    return facts


def await_first_round(
    state: ExperimentState, changes: Iterable[ExperimentState | RoundComplete], show: Notify
) -> ExperimentState:
    """Follow an experiment until it no longer waits, and show the progress of its approvals."""
    states = (change for change in changes if isinstance(change, ExperimentState))
    before = None
    while state.waiting is not None:
        if state.waiting.needed and has_wait_news(before, state):
            show(f"{state.experiment_id} {state.message}")
        if hint := approval_hint(before, state):
            show(hint)
        before, state = state, next(states)
    return state


def preparation_error(wire: BrokerConnection, state: ExperimentState) -> RoostError:
    """Return the error of an experiment that failed early, with its program's last output."""
    lines, step = (
        [state.message or f"experiment {state.experiment_id} failed immediately"],
        state.failed_while,
    )
    if (
        step
        and step.task_id
        and (task := get_retained(wire, STATE, TaskState, task_id=step.task_id))
    ):
        output = describe_hang(task) or clean_stderr(task.stderr_tail or "").strip()
        lines += [] if output in lines[0] else [output]
    return (WaitTimeoutError if step and step.timed_out else RoostError)("\n".join(lines))
