"""Tasks in words for people."""

from roost.cli import success
from roost.client.time_left import time_left
from roost.protocol.task.state import TaskState
from roost.protocol.task.update import UpdateState, UpdateStatus
from roost.protocol.task.warnings import WARNINGS


def task_progress(state: TaskState) -> str:
    """A task's progress in one line."""
    where = f" on {state.proplet}" if state.proplet else ""
    progress = f", {reported(state)}" if state.progress else ""
    return f"task {state.task_id}: {state.state}{where}{progress}"


def reported(state: TaskState) -> str:
    """The time that a task has left, and the values that it reported last, each with its name."""
    told = (state.progress or {}).items()
    values = [f"{name} {value}" for name, value in told if name != WARNINGS]
    left = time_left(state)  # first: terminals and tables cut a line's end
    return ", ".join([str(left), *values] if left else values)


def update_text(status: UpdateStatus) -> str:
    """How an update stands, in one line."""
    if status.state is UpdateState.ROLLED_BACK:
        return f"the update failed, and all devices have the version before: {status.message}"
    if status.state is UpdateState.COMPLETED and status.updated == status.devices:
        return success.UPDATED(devices=status.devices)
    have = f"{status.updated} of {status.devices} devices have the new version"
    if status.state is UpdateState.UPDATING:
        return f"updating: {have}"
    return f"{have}; {status.message or 'the others were away, and get it when they are back'}"


def update_news(state: TaskState) -> str | None:
    """What there is to know of a service's last update, if it goes on or was in vain."""
    update = state.update
    if update is None or (update.state is UpdateState.COMPLETED and not update.message):
        return None
    return update_text(update)
