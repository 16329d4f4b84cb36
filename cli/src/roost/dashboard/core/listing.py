"""Lists of things: sorted, filtered, a page at a time."""

from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from itertools import islice
from typing import Final

from roost.client.lines import Line, Place, place
from roost.client.read_model import Kind, Site, topic_of
from roost.dashboard.core.making import experiment_of
from roost.protocol.round.messages import MAX_RESERVE
from roost.protocol.round.reserve import launch_id
from roost.protocol.round.topics import ROUND_STATE
from roost.wire.ids import derive

_BETWEEN: Final = "~"
LISTED_BY_NAME: Final = (Kind.PROPLET, Kind.MODEL, Kind.SCHEDULE)
"""All others are listed newest first, and before those what has not ended."""


@dataclass(frozen=True, slots=True)
class Wanted:
    """What a list is to show; what is empty leaves nothing out.

    Attributes:
        status: Only things that stand so, in any of these ways.
        proplet: Only tasks and rounds of this proplet.
        experiment: Only rounds and tasks of this experiment.
        text: Only things that have each word of this in their id, or in a label.
        group: Only the tasks that this one has on each of its devices; empty: a task for several
            devices only once, without these.
        rounds: Whether tasks that rounds launched are among them.
        labels: Only devices that have all of these, such as `room=attic`.
    """

    status: frozenset[str] = frozenset()
    proplet: str = ""
    experiment: str = ""
    text: str = ""
    group: str | None = None
    rounds: bool = True
    labels: frozenset[str] = frozenset()


@dataclass(frozen=True, slots=True)
class Page:
    """A part of a list.

    Attributes:
        ids: Of its things, in order.
        total: How many the whole list has.
        next: Where the next page begins; None: this is the last one.
    """

    ids: tuple[str, ...]
    total: int
    next: str | None


def page(site: Site, kind: Kind, wanted: Wanted, limit: int, after: str | None = None) -> Page:
    """Return a page of a list.

    The next one begins after the last thing of this one, wherever that stands by then: what is new
    meanwhile shifts nothing.

    Args:
        site: What there is.
        kind: Things of this kind.
        wanted: Which of them.
        limit: How many at most.
        after: `next` of the page before; None: from the beginning.

    Raises:
        ValueError: `after` comes from no page.
    """
    lines = site.lines(kind)
    order = lines.rising if kind in LISTED_BY_NAME else lines.falling
    is_all = wanted == Wanted()
    left = _wanted(site, kind, wanted, order(None if after is None else _read_cursor(after)))
    shown = list(islice(left, limit + 1))
    cursor = None
    if len(shown) > limit:
        shown.pop()
        cursor = f"{shown[-1].ended_at}{_BETWEEN}{shown[-1].id}"
    total = len(lines) if is_all else sum(1 for _ in _wanted(site, kind, wanted, lines.rising()))
    return Page(tuple(line.id for line in shown), total, cursor)


def _read_cursor(text: str) -> Place:
    time, _, id_ = text.partition(_BETWEEN)
    return place(float(time), id_)


def _wanted(site: Site, kind: Kind, wanted: Wanted, lines: Iterable[Line]) -> Iterator[Line]:
    """Yield those of the lines that are wanted."""
    words = wanted.text.casefold().split()
    if wanted.status:
        lines = (line for line in lines if line.status in wanted.status)
    if wanted.experiment:
        lines = (line for line in lines if experiment_of(line.id) == wanted.experiment)
    if wanted.proplet:
        lines = (line for line in lines if _has_part(site, kind, line, wanted.proplet))
    if not wanted.rounds:
        lines = (line for line in lines if not line.is_of_round)
    if wanted.group is not None:
        lines = (line for line in lines if _group(site, line) == wanted.group)
    if wanted.labels:
        lines = (line for line in lines if wanted.labels.issubset(labels_of(site, line.id)))
    return iter(lines) if not words else (line for line in lines if says(site, kind, line, words))


def labels_of(site: Site, proplet: str) -> list[str]:
    """Return the labels of a device that is listed, each as `name=value`."""
    presence = site.presence(proplet)
    assert presence is not None
    return [f"{name}={value}" for name, value in presence.labels.items()]


def says(site: Site, kind: Kind, line: Line, words: Iterable[str]) -> bool:
    """Tell whether each of some words in lower case is in a thing's id, or in one of its labels."""
    labels = labels_of(site, line.id) if kind is Kind.PROPLET else ()
    text = " ".join((line.id, *labels)).casefold()
    return all(word in text for word in words)


def _group(site: Site, line: Line) -> str:
    """Return the task for several devices that a task belongs to, if that is listed, or nothing."""
    return line.group if line.group is not None and line.group in site.lines(Kind.TASK) else ""


def _calls(site: Site, line: Line) -> int:
    """Count the calls of a round's reserve; nearly none has any, and reading each would be slow."""
    kept = site.kept.get(topic_of(ROUND_STATE, line.id))
    return MAX_RESERVE if kept is not None and b'"reserve"' in kept.payload else 0


def _has_part(site: Site, kind: Kind, line: Line, proplet: str) -> bool:
    """Whether a thing is a proplet's: a task that runs there, or a round with such a task."""
    if kind is Kind.ROUND:
        calls = (launch_id(line.id, n + 1) for n in range(_calls(site, line)))
        return any(derive(each, proplet) in site.lines(Kind.TASK) for each in (line.id, *calls))
    return proplet in (line.proplet, line.id)
