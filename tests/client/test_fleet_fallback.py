"""Listing proplets without the manager's pages (TASK-274)."""

from unittest.mock import Mock

import pytest
from roost.chassis.received_message import ReceivedMessage
from roost.client.errors import ForbiddenError, RoostError
from roost.client.mqtt.fleet_reader import FleetReader, NoDirectoryError
from roost.client.state.proplet_pages import load_proplet_page
from roost.protocol.task.fleet import FleetDirectory
from roost.wire.topic import matches

_PRESENCE = b'{"proplet_id":"p%d","status":"online","boot_id":"b"}'
PRESENCES = [ReceivedMessage(f"proplets/p{n}/presence", _PRESENCE % n) for n in range(8, 12)]


def test_an_older_acl_gives_the_retained_topics_if_they_are_complete() -> None:
    directory = FleetDirectory(boot_id="e", sequence=0, total=4)
    retained = [ReceivedMessage("proplets/directory", directory.encode()), *PRESENCES]
    reader = FleetReader(
        Mock(),
        "ann",
        Mock(side_effect=ForbiddenError("denied")),
        lambda name: [received for received in retained if matches(name, received.topic)],
    )
    assert reader.collect(["proplets/+/presence"]) == PRESENCES
    retained.pop()
    with pytest.raises(RoostError, match="3 of 4, and ann may not publish replies/ann/fleet-query"):
        reader.collect(["proplets/+/presence"])


def test_a_small_fleet_is_paged_by_the_client() -> None:
    connection = Mock()
    connection.fleet.pages.side_effect = NoDirectoryError("small")
    connection.collect.return_value = PRESENCES
    page = load_proplet_page(connection, {}, "p8", 2)
    assert (page.names, page.total, page.has_more) == (["p9", "p10"], 4, True)
