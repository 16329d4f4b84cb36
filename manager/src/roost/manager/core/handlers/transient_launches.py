"""Launches that form a long series, of which only the latest are stored (BIND-040)."""

from collections.abc import Sequence
from typing import Final

from roost.chassis.effects import Publish
from roost.manager.core.changes import ManagerChanges
from roost.manager.core.dispatch.secure_sums import clear_sum_request
from roost.manager.core.states import ENDED, LAUNCH, REQUEST, SERIES, LaunchSeries
from roost.protocol.task.request import TaskRequest
from roost.protocol.task.topics import STATE
from roost.wire.ids import DERIVED_SEPARATOR

STORED_LAUNCHES: Final = 3


def add_launch(changes: ManagerChanges, record: str, requests: Sequence[TaskRequest]) -> None:
    """Add a new launch to its series, and forget the older ones whose tasks have all ended.

    Args:
        changes: The changes of the current event.
        record: The id of its launch record: the rule's topic, a space and the key.
        requests: Its tasks, or its follow-up runs. Those have no states, so the launch that they
            continue stays among the latest.
    """
    name = record.rpartition(DERIVED_SEPARATOR)[0] or record.rpartition(" ")[0]
    launches = dict((changes.get(SERIES, name) or LaunchSeries()).launches)
    continued = f"{record.rpartition(' ')[0]} {requests[0].continues}"
    if continued in launches:
        launches[continued] = launches.pop(continued)
    launches[record] = tuple(request.task_id for request in requests if not request.continues)
    for old in list(launches)[:-STORED_LAUNCHES]:
        tasks = (changes.task(task_id) for task_id in launches[old])
        if all(task is None or task.status.final for task in tasks):
            for task_id in launches.pop(old):
                forget_task(changes, task_id)
            changes.put(LAUNCH, old, None)
            clear_sum_request(changes, old.rpartition(" ")[2], requests[0])
    changes.put(SERIES, name, LaunchSeries(tuple(launches.items())))


def forget_task(changes: ManagerChanges, task_id: str) -> None:
    """Delete an ended task and its retained state."""
    changes.put(ENDED, task_id, None)
    changes.put(REQUEST, task_id, None)
    changes.emit(Publish(STATE.format(task_id=task_id), retain=True))


def forget_ended_series(changes: ManagerChanges) -> None:
    """Delete each series whose tasks have all been forgotten."""
    for name, series in list(changes.all(SERIES).items()):
        if not any(changes.task(task_id) for _, ids in series.launches for task_id in ids):
            changes.put(SERIES, name, None)
