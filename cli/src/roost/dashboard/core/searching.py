"""One search over the names of all things and the labels of devices."""

from collections import Counter
from collections.abc import Iterator, Sequence
from heapq import nsmallest
from typing import Final

from pydantic import BaseModel, Field
from roost.client.read_model import Kind, Site
from roost.dashboard.core.listing import LISTED_BY_NAME, labels_of, says
from roost.protocol.task.presence import PresenceStatus

_KINDS: Final = (Kind.PROPLET, Kind.EXPERIMENT, Kind.MODEL, Kind.SCHEDULE, Kind.TASK, Kind.ROUND)
"""In the order in which they are shown: there are few of the first, and thousands of the last."""


class Hit(BaseModel):
    """A thing that was found."""

    kind: Kind
    id: str
    status: str
    label: str | None = Field(description="by which a device was found, if not by its name")


class Hits(BaseModel):
    """What was found: first what is called exactly so."""

    items: list[Hit]
    total: int


class LabelItem(BaseModel):
    """A label that devices have."""

    label: str = Field(description="such as room=attic")
    proplets: int = Field(description="how many have it")
    online: int


class Labels(BaseModel):
    """All labels, by name."""

    items: list[LabelItem]


def search(site: Site, text: str, limit: int) -> Hits:
    """Return things that have each word of a text in their names or labels, in any letter case."""
    text = text.strip().casefold()
    found = list(_hits(site, text.split())) if text else []
    first = nsmallest(limit, found, key=lambda hit: hit[1].casefold() != text)
    items = [
        Hit(kind=kind, id=id_, status=status, label=label) for kind, id_, status, label in first
    ]
    return Hits(items=items, total=len(found))


def _hits(site: Site, words: Sequence[str]) -> Iterator[tuple[Kind, str, str, str | None]]:
    for kind in _KINDS:
        lines = site.lines(kind)
        for line in lines.rising() if kind in LISTED_BY_NAME else lines.falling():
            if not line.is_of_round and says(site, kind, line, words):
                yield kind, line.id, line.status, _label(site, line.id, words)


def _label(site: Site, id_: str, words: Sequence[str]) -> str | None:
    """Return the first label that has one of the words which an id lacks."""
    lacking = [word for word in words if word not in id_.casefold()]
    own = labels_of(site, id_) if lacking else ()
    return next((each for each in own if any(word in each.casefold() for word in lacking)), None)


def labels(site: Site) -> Labels:
    """Return the labels of all devices."""
    known, online = Counter[str](), Counter[str]()
    for line in site.lines(Kind.PROPLET).rising():
        own = labels_of(site, line.id)
        known.update(own)
        online.update(own if line.status == PresenceStatus.ONLINE else ())
    items = [
        LabelItem(label=each, proplets=known[each], online=online[each]) for each in sorted(known)
    ]
    return Labels(items=items)
