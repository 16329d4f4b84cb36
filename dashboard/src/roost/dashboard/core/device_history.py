"""A device's history: its rounds, its status changes and the data that it has sent."""

from itertools import islice
from statistics import median
from typing import Final

from pydantic import Field
from roost.client.state.entity_summaries import EntitySummary
from roost.client.state.read_model import EntityKind, ReadModel
from roost.client.state.reserve_devices import parent_id
from roost.client.state.stragglers import ACCEPTED, MISSING
from roost.client.state.task_blockers import BlockerCause
from roost.dashboard.core import data_egress
from roost.dashboard.core.response_models import DataEgress, ResponseModel
from roost.dashboard.core.round_progress_summary import MASKED, device_progress
from roost.protocol.round.messages import RoundComplete
from roost.protocol.round.topics import ROUND_COMPLETE
from roost.protocol.task.report import Usage
from roost.protocol.task.state import TaskStatus
from roost.wire.quantities import format_count

MAX_ROUNDS: Final = 50


class Participation(ResponseModel):
    """A device's participation in one round."""

    round_id: str
    at: float = Field(description="when its task finished, in Unix seconds")
    text: str = Field(description="the outcome, as a phrase that follows the device's name")
    counted: bool = Field(description="whether it contributed to the round's result")
    took_s: float = Field(description="seconds from the launch of its task to completion")
    cpu_s: float | None
    sent: int | None = Field(description="output size in bytes")


class StatusChange(ResponseModel):
    """A change in a device's status."""

    at: float = Field(description="Unix seconds")
    text: str = Field(description="the new status, as a phrase that follows the device's name")


class DeviceHistory(ResponseModel):
    """The history of one device."""

    summary: str
    rounds: tuple[Participation, ...] = Field(description=f"the last {MAX_ROUNDS}, newest first")
    events: tuple[StatusChange, ...] = Field(
        description="since the dashboard started, newest first"
    )
    load: tuple[tuple[float, float], ...] = Field(
        description="Unix seconds and load average, once a minute for the last hour online"
    )
    leaves: DataEgress


def build_history(site: ReadModel, name: str) -> DeviceHistory | None:
    """Return a device's history, or None if the device is unknown."""
    presence = site.presence(name)
    if presence is None or name not in site.summaries(EntityKind.PROPLET):
        return None
    tasks = site.tasks_on(name).descending()
    ended = (task for task in tasks if task.is_of_round and TaskStatus(task.status).final)
    rounds = tuple(_participation(site, name, task) for task in islice(ended, MAX_ROUNDS))
    recorded = site.history(name)
    return DeviceHistory(
        summary=_summary(rounds),
        rounds=rounds,
        events=tuple(StatusChange(at=at, text=text) for at, text in reversed(recorded.events)),
        load=tuple(recorded.load),
        leaves=data_egress.device_egress(site, presence),
    )


def _participation(site: ReadModel, name: str, line: EntitySummary) -> Participation:
    task, round_id = site.task(line.id), parent_id(line.id)
    outcome = site.read(ROUND_COMPLETE, RoundComplete, round_id)
    verdict = None if outcome is None else outcome.verdicts.get(name)
    progress = device_progress(site, name, task, is_evaluation=False)
    is_counted = verdict == ACCEPTED or (verdict is None and task.state is TaskStatus.SUCCEEDED)
    if is_counted:
        text = "participated"
    elif progress.waits is not None:
        text = (
            f"failed: {progress.waits.cure}"
            if progress.waits.reason is BlockerCause.FAILED
            else progress.text
        )
    elif verdict is not None and verdict.startswith(MASKED):
        text = "sent its masked update, but the round ended without the sum"
    elif verdict is not None and not verdict.startswith(MISSING):
        text = f"was rejected: {verdict}"
    else:
        text = "had not finished when the round closed"
    spent, usage = task.durations, task.usage or Usage()
    return Participation(
        round_id=round_id,
        at=line.ended_at,
        text=text,
        counted=is_counted,
        took_s=round(spent.queued_s + spent.dispatched_s + spent.running_s, 3),
        cpu_s=usage.cpu_s,
        sent=usage.out_bytes,
    )


def _summary(rounds: tuple[Participation, ...]) -> str:
    if not rounds:
        return "Not selected for any round in the retained history."
    times = [entry.took_s for entry in rounds if entry.counted]
    usually = f"; median duration {float(f'{median(times):.2g}'):,g} s" if times else ""
    last = format_count(len(rounds), "round")
    return f"Participated in {len(times)} of the last {last} it was selected for{usually}."
