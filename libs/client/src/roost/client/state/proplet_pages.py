"""One page of the list of proplets, with the number of all matches."""

import time
from collections.abc import Mapping
from dataclasses import dataclass

from roost.client.mqtt.connection import BrokerConnection
from roost.client.mqtt.fleet_reader import NoDirectoryError
from roost.client.state.queries import load_snapshot
from roost.client.state.read_model import EntityKind, ReadModel
from roost.protocol.phone.topics import PHONES
from roost.protocol.task.fleet import MAX_PAGE_SIZE, FleetEntry, page_order


@dataclass(frozen=True, slots=True)
class PropletPage:
    """Part of the list of proplets.

    Attributes:
        site: The state of at least the proplets on the page.
        names: Their ids, in natural order.
        total: The number of matching proplets on all pages.
        has_more: Whether another page follows.
    """

    site: ReadModel
    names: list[str]
    total: int
    has_more: bool


def load_proplet_page(
    connection: BrokerConnection, labels: Mapping[str, str], after: str | None, limit: int | None
) -> PropletPage:
    """Return up to `limit` proplets that have the labels and follow the id `after`.

    Raises:
        RoostError: If the list would be incomplete.
    """
    entries: list[FleetEntry] = []
    size = min(limit or MAX_PAGE_SIZE, MAX_PAGE_SIZE)
    try:
        for page in connection.fleet.pages(
            labels=dict(labels), after=after, limit=size, telemetry=True, state=True
        ):
            entries += page.entries
            if limit is not None and len(entries) >= limit:
                break
    except NoDirectoryError:
        return _cut_page(load_snapshot(connection, EntityKind.PROPLET), labels, after, limit)
    site, shown = ReadModel(keeps_read=True), entries[:limit]
    for received in (*connection.collect(PHONES.filter), *connection.fleet.messages(shown)):
        site.apply(received, time.time())
    has_more = page.more or len(shown) < len(entries)
    return PropletPage(site, site.names(EntityKind.PROPLET), page.total, has_more)


def _cut_page(
    site: ReadModel, labels: Mapping[str, str], after: str | None, limit: int | None
) -> PropletPage:
    matching = [
        name
        for name in site.names(EntityKind.PROPLET)
        if (presence := site.presence(name)) and presence.has_labels(labels)
    ]
    rest = [name for name in matching if after is None or page_order(name) > page_order(after)]
    return PropletPage(site, rest[:limit], len(matching), limit is not None and len(rest) > limit)
