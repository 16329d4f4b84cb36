"""How far each device is in a round that runs, or why it gave nothing to one that failed."""

from collections.abc import Sequence
from typing import Final

from pydantic import Field
from roost.client.lines import natural
from roost.client.read_model import Kind, Site
from roost.client.time_left import Left, counted_by, time_left, with_time_left
from roost.client.waits import Cause
from roost.client.words import counted
from roost.dashboard.core.items import Item, Working
from roost.protocol.round.messages import RoundComplete
from roost.protocol.round.topics import ROUND_COMPLETE
from roost.protocol.task.state import TaskState, TaskStatus
from roost.wire.ids import DERIVED_SEPARATOR
from roost.wire.names import some

SHOWN: Final = 24
_NAMED: Final = 3
_ENDS: Final = {
    TaskStatus.SUCCEEDED: "sent",
    TaskStatus.CANCELLED: "was stopped",
    TaskStatus.EXPIRED: "ran out of time",
}


class AtWork(Item):
    """A round that runs, device by device."""

    done: float = Field(description="how far it is, from 0 to 1")
    text: str = Field(description="the same in words")
    devices: tuple[Working, ...] = Field(
        description=f"by name; of more than {SHOWN} those that wait, and the slowest"
    )
    more: int = Field(description="how many are left out")


def workers(site: Site, round_id: str, *, measures: bool) -> list[Working]:
    """Return what each device does that has a task in a round."""
    return [
        working(site, each.rpartition(DERIVED_SEPARATOR)[2], site.task(each), measures=measures)
        for each in site.parts(Kind.TASK, round_id)
    ]


def at_work(devices: Sequence[Working], updates: int, needed: int, left: Left | None) -> AtWork:
    """Return how far a round is.

    Args:
        devices: What each participant does.
        updates: How many were accepted.
        needed: How many close the round: it is as far as so many of the quickest are.
        left: How long it goes on.
    """
    shares = sorted((each.done or 0.0 for each in devices), reverse=True)[:needed]
    urgent = sorted(devices, key=lambda e: (e.waits is None, e.done or 0.0, natural(e.proplet)))
    shown = sorted(urgent[:SHOWN], key=lambda each: natural(each.proplet))
    text = (
        f"{updates:,} of {counted(needed, 'update')} {'is' if 1 in (updates, needed) else 'are'} in"
    )
    return AtWork(
        done=min(1.0, max(sum(shares), updates) / max(1, needed)),
        text=with_time_left(text, left),
        devices=tuple(shown),
        more=len(devices) - len(shown),
    )


def working(site: Site, proplet: str, task: TaskState, *, measures: bool) -> Working:
    """Return what a device does for a round, which trains unless it only measures."""
    waits = site.holds_up(task)
    done: float | None = float(task.state is TaskStatus.SUCCEEDED)
    if task.state is TaskStatus.RUNNING:
        done, text = _running(task, "measures" if measures else "trains")
    elif task.state is TaskStatus.DISPATCHED:
        text = "fetches model and program"
    else:
        text = _ENDS.get(task.state) or f"waits: {task.message or 'the manager gave no reason'}"
    return Working(proplet=proplet, done=done, text=waits.text if waits else text, waits=waits)


def why_failed(site: Site, round_id: str) -> str | None:
    """Say what kept the devices of a round from their work; None: their tasks do not tell."""
    outcome = site.read(ROUND_COMPLETE, RoundComplete, round_id)
    hyperparams = ((outcome and outcome.order) or {}).get("hyperparams")
    data = hyperparams.get("dataset", "train") if isinstance(hyperparams, dict) else "train"
    who: dict[str, list[str]] = {}
    for task in map(site.task, sorted(site.parts(Kind.TASK, round_id), key=natural)):
        if (why := _hindered(site, task, str(data))) is not None:
            who.setdefault(why, []).append(task.proplet or "")
    most = sorted(who.items(), key=lambda each: -len(each[1]))[:_NAMED]
    return " ".join(f"{some(names, _NAMED)}: {why}." for why, names in most) or None


def _hindered(site: Site, task: TaskState, data: str) -> str | None:
    """Say why a task gave nothing: by its own end, or else by how its device is now."""
    device = site.lines(Kind.PROPLET).get(task.proplet or "")
    if task.state is not TaskStatus.FAILED:
        is_late = task.state is not TaskStatus.SUCCEEDED
        return device.waits.text if is_late and device and device.waits else None
    presence, waits = site.presence(task.proplet or ""), site.holds_up(task)
    assert waits is not None
    if waits.reason is not Cause.FAILED:
        return waits.text
    if (
        presence is not None
        and f"/data/{data}" in (task.stderr_tail or "")
        and data not in presence.mounts
    ):
        return f"has no data “{data}”; it has {some(presence.mounts, _NAMED) or 'none'}"
    last = (task.stderr_tail or "").strip().rpartition("\n")[2]
    return (last or waits.cure or waits.text).removesuffix(".")


def _running(task: TaskState, doing: str) -> tuple[float | None, str]:
    """Return how far a program has come, if it tells: what goes into a private sum does not."""
    found = counted_by(task.progress)
    if found is None:
        return None, doing
    unit, part, whole = found
    return part / whole, with_time_left(f"{unit} {part:,} of {whole:,}", time_left(task))
