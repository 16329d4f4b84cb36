"""Per-device progress in a running round."""

from collections.abc import Sequence
from typing import Final

from pydantic import Field
from roost.client.formatting.transfers import format_transfer
from roost.client.state.entities import Round
from roost.client.state.entity_summaries import natural_sort_key
from roost.client.state.read_model import EntityKind, ReadModel
from roost.client.state.reserve_devices import parent_id
from roost.client.state.time_left import (
    TimeEstimate,
    append_time_left,
    estimate_time_left,
    parse_progress,
)
from roost.dashboard.core.response_models import DeviceProgress, ResponseModel, Transfer
from roost.protocol.round.planning.evaluation_rounds import is_local_baseline
from roost.protocol.task.queue_time import describe_queueing
from roost.protocol.task.state import TaskState, TaskStatus
from roost.wire.ids import DERIVED_SEPARATOR
from roost.wire.quantities import format_count
from roost.wire.transfers import TransferDirection

MAX_SHOWN: Final = 24
MASKED: Final = "masked"
"""The verdict on a device that delivered its update to a secure sum that was never unmasked."""
_FINAL_STATUS_TEXT: Final = {
    TaskStatus.SUCCEEDED: "sent",
    TaskStatus.CANCELLED: "was stopped",
    TaskStatus.EXPIRED: "timed out",
}


class RoundProgress(ResponseModel):
    """The progress of a running round, per device."""

    done: float = Field(description="progress from 0 to 1")
    text: str = Field(description="progress as text")
    devices: tuple[DeviceProgress, ...] = Field(
        description=f"sorted by name; limited to {MAX_SHOWN}, preferring blocked and slow devices"
    )
    more: int = Field(description="number of devices omitted")


def participant_progress(
    site: ReadModel, round_id: str, *, is_evaluation: bool
) -> list[DeviceProgress]:
    """Return the progress of each device that has a task in a round."""
    return [
        device_progress(
            site,
            task_id.rpartition(DERIVED_SEPARATOR)[2],
            site.task(task_id),
            is_evaluation=is_evaluation,
        )
        for task_id in site.child_ids(EntityKind.TASK, round_id)
    ]


def round_progress(
    devices: Sequence[DeviceProgress], updates: int, needed: int, left: TimeEstimate | None
) -> RoundProgress:
    """Summarize a round's progress.

    Args:
        devices: The progress of each participant.
        updates: The number of accepted or masked updates.
        needed: The quorum. The round's progress is the mean over that many of the fastest devices.
        left: The estimated time remaining.
    """
    shares = sorted(map(_share_of_work, devices), reverse=True)[:needed]
    urgent = sorted(
        devices, key=lambda e: (e.waits is None, e.done or 0.0, natural_sort_key(e.proplet))
    )
    shown = sorted(urgent[:MAX_SHOWN], key=lambda device: natural_sort_key(device.proplet))
    text = f"{updates:,} of {format_count(needed, 'update')} received"
    return RoundProgress(
        done=min(1.0, max(sum(shares), updates) / max(1, needed)),
        text=append_time_left(text, left),
        devices=tuple(shown),
        more=len(devices) - len(shown),
    )


def _share_of_work(device: DeviceProgress) -> float:
    """Return the fraction of its training that a device has done, whatever it is transferring."""
    if device.transfer is None:
        return device.done or 0.0
    return float(device.transfer.direction is TransferDirection.UPLOAD)


def device_progress(
    site: ReadModel, proplet: str, task: TaskState, *, is_evaluation: bool
) -> DeviceProgress:
    """Return a device's progress in a round. `is_evaluation` marks an evaluation-only round."""
    waits = site.task_blocker(task)
    done: float | None = float(task.state is TaskStatus.SUCCEEDED)
    if (transfer := site.transfer(task)) is not None:
        done, text = transfer.bytes / transfer.total, f"is {format_transfer(transfer)}"
    elif task.state is TaskStatus.RUNNING and is_local_baseline(parent_id(task.task_id)):
        done, text = _running_progress(task, "is training alone")
    elif task.state is TaskStatus.RUNNING:
        done, text = _running_progress(task, "is evaluating" if is_evaluation else "is training")
    elif task.state is TaskStatus.DISPATCHED:
        text = "is downloading the model and program"
    else:
        text = (
            _FINAL_STATUS_TEXT.get(task.state)
            or f"is waiting: {task.message or 'the manager gave no reason'}"
        )
    return DeviceProgress(
        proplet=proplet,
        done=done,
        text=waits.text if waits else text,
        waits=waits,
        transfer=Transfer.of(transfer),
    )


def count_masked_updates(site: ReadModel, round_: Round) -> int:
    """Count the updates that devices sent to a round's secure sum, unless that was unmasked."""
    if round_.updates:
        return 0
    if round_.outcome is not None:
        return sum(verdict.startswith(MASKED) for verdict in round_.outcome.verdicts.values())
    tasks = site.summaries(EntityKind.TASK)
    return sum(
        site.transfer(site.task(task_id)) is None
        for task_id in site.child_ids(EntityKind.TASK, round_.round_id)
        if tasks[task_id].summed and tasks[task_id].status == TaskStatus.SUCCEEDED
    )


def _running_progress(task: TaskState, activity: str) -> tuple[float | None, str]:
    """Return a task's fraction done (None if unreported, as in a secure sum) and status text."""
    counter = parse_progress(task.progress)
    if counter is None:
        queueing = describe_queueing(task.progress)
        return None, f"is {queueing}" if queueing else activity
    unit, done, total = counter
    return done / total, append_time_left(f"{unit} {done:,} of {total:,}", estimate_time_left(task))
