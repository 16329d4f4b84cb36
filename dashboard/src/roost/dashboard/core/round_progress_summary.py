"""Per-device progress in a running round, and the reasons why a round failed."""

from collections.abc import Sequence
from typing import Final

from pydantic import Field
from roost.client.formatting.quantities import format_count
from roost.client.formatting.transfers import format_transfer
from roost.client.state.entity_summaries import natural_sort_key
from roost.client.state.read_model import EntityKind, ReadModel
from roost.client.state.task_blockers import BlockerCause
from roost.client.state.time_left import (
    TimeEstimate,
    append_time_left,
    estimate_time_left,
    parse_progress,
)
from roost.dashboard.core.response_models import DeviceProgress, ResponseModel, Transfer
from roost.protocol.round.messages import RoundComplete
from roost.protocol.round.topics import ROUND_COMPLETE
from roost.protocol.task.state import TaskState, TaskStatus
from roost.wire.ids import DERIVED_SEPARATOR
from roost.wire.name_lists import abbreviate_names
from roost.wire.transfers import TransferDirection

MAX_SHOWN: Final = 24
_MAX_NAMES_SHOWN: Final = 3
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
        updates: The number of accepted updates.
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


def explain_round_failure(site: ReadModel, round_id: str) -> str | None:
    """Explain why a round's devices sent no updates, based on their tasks; None if unknown."""
    outcome = site.read(ROUND_COMPLETE, RoundComplete, round_id)
    hyperparams = ((outcome and outcome.order) or {}).get("hyperparams")
    data = hyperparams.get("dataset", "train") if isinstance(hyperparams, dict) else "train"
    devices_by_reason: dict[str, list[str]] = {}
    for task in map(
        site.task, sorted(site.child_ids(EntityKind.TASK, round_id), key=natural_sort_key)
    ):
        if (reason := _failure_reason(site, task, str(data))) is not None:
            devices_by_reason.setdefault(reason, []).append(task.proplet or "")
    commonest = sorted(devices_by_reason.items(), key=lambda entry: -len(entry[1]))[
        :_MAX_NAMES_SHOWN
    ]
    return (
        " ".join(
            f"{abbreviate_names(names, _MAX_NAMES_SHOWN)}: {reason}." for reason, names in commonest
        )
        or None
    )


def _failure_reason(site: ReadModel, task: TaskState, data: str) -> str | None:
    """Explain why a task had no result, from its failure or else its device's current state."""
    device = site.summaries(EntityKind.PROPLET).get(task.proplet or "")
    if task.state is not TaskStatus.FAILED:
        is_late = task.state is not TaskStatus.SUCCEEDED
        return device.waits.text if is_late and device and device.waits else None
    presence, waits = site.presence(task.proplet or ""), site.task_blocker(task)
    assert waits is not None
    if waits.reason is not BlockerCause.FAILED:
        return waits.text
    if (
        presence is not None
        and f"/data/{data}" in (task.stderr_tail or "")
        and data not in presence.mounts
    ):
        return (
            f"has no dataset “{data}”; it has "
            f"{abbreviate_names(presence.mounts, _MAX_NAMES_SHOWN) or 'none'}"
        )
    last = (task.stderr_tail or "").strip().rpartition("\n")[2]
    return (last or waits.cure or waits.text).removesuffix(".")


def _running_progress(task: TaskState, activity: str) -> tuple[float | None, str]:
    """Return a task's fraction done (None if unreported, as in a secure sum) and status text."""
    counter = parse_progress(task.progress)
    if counter is None:
        return None, activity
    unit, done, total = counter
    return done / total, append_time_left(f"{unit} {done:,} of {total:,}", estimate_time_left(task))
