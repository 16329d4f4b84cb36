"""One device over time: its rounds, what happened to it, and what has left it."""

from itertools import islice
from statistics import median
from typing import Final

from pydantic import Field
from roost.client.lateness import ACCEPTED, MISSING
from roost.client.lines import Line
from roost.client.read_model import Kind, Site
from roost.client.reserve import whole_of
from roost.client.waits import Cause
from roost.client.words import counted
from roost.dashboard.core import leaving
from roost.dashboard.core.items import Item, Leaves
from roost.dashboard.core.progress import working
from roost.protocol.round.messages import RoundComplete
from roost.protocol.round.topics import ROUND_COMPLETE
from roost.protocol.task.report import Usage
from roost.protocol.task.state import TaskStatus

ROUNDS: Final = 50


class PartInRound(Item):
    """What a device did in one round."""

    round_id: str
    at: float = Field(description="when its task ended, in Unix seconds")
    text: str = Field(description="what came of it, in words that follow the device's name")
    counted: bool = Field(description="whether it has a part in the round's outcome")
    took_s: float = Field(description="from the launch of its task to the end")
    cpu_s: float | None
    sent: int | None = Field(description="bytes that its program put out")


class Event(Item):
    """A change of how a device is."""

    at: float = Field(description="Unix seconds")
    text: str = Field(description="how it is from then on, in words that follow its name")


class History(Item):
    """One device over time."""

    summary: str
    rounds: tuple[PartInRound, ...] = Field(description=f"the last {ROUNDS}, the newest first")
    events: tuple[Event, ...] = Field(description="since the dashboard looks, the newest first")
    load: tuple[tuple[float, float], ...] = Field(
        description="Unix seconds and load average: one a minute, of the last hour online"
    )
    leaves: Leaves


def history(site: Site, name: str) -> History | None:
    """Return the history of a device; None: there is none of this name."""
    presence = site.presence(name)
    if presence is None or name not in site.lines(Kind.PROPLET):
        return None
    tasks = site.tasks_at(name).falling()
    ended = (each for each in tasks if each.is_of_round and TaskStatus(each.status).final)
    rounds = tuple(_part(site, name, each) for each in islice(ended, ROUNDS))
    known = site.history(name)
    return History(
        summary=_summary(rounds),
        rounds=rounds,
        events=tuple(Event(at=at, text=text) for at, text in reversed(known.events)),
        load=tuple(known.load),
        leaves=leaving.of_device(site, presence),
    )


def _part(site: Site, name: str, line: Line) -> PartInRound:
    task, round_id = site.task(line.id), whole_of(line.id)
    outcome = site.read(ROUND_COMPLETE, RoundComplete, round_id)
    verdict = None if outcome is None else outcome.verdicts.get(name)
    own = working(site, name, task, measures=False)
    counts = verdict == ACCEPTED or (verdict is None and task.state is TaskStatus.SUCCEEDED)
    if counts:
        text = "took part"
    elif own.waits is not None:
        text = f"failed: {own.waits.cure}" if own.waits.reason is Cause.FAILED else own.text
    elif verdict is not None and not verdict.startswith(MISSING):
        text = f"was refused: {verdict}"
    else:
        text = "was not done when the round closed"
    spent, usage = task.durations, task.usage or Usage()
    return PartInRound(
        round_id=round_id,
        at=line.ended_at,
        text=text,
        counted=counts,
        took_s=round(spent.queued_s + spent.dispatched_s + spent.running_s, 3),
        cpu_s=usage.cpu_s,
        sent=usage.out_bytes,
    )


def _summary(rounds: tuple[PartInRound, ...]) -> str:
    if not rounds:
        return "No round has invited it, as far as Roost remembers."
    times = [each.took_s for each in rounds if each.counted]
    usually = f"; usually done after {float(f'{median(times):.2g}'):,g} s" if times else ""
    last = counted(len(rounds), "round")
    return f"Took part in {len(times)} of the last {last} that invited it{usually}."
