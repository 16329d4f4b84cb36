"""The manager's records in a page of proplets."""

from unittest.mock import Mock

import pytest
from roost.manager.core.events import FleetQueried
from roost.manager.core.fleet.pages import on_fleet_queried
from roost.manager.core.states import KnownProplet
from roost.protocol.task.fleet import FleetEntry, FleetPage
from roost.protocol.task.presence import Presence, PresenceStatus


@pytest.mark.parametrize(
    ("room", "expected"), [(None, (False, None)), (9000, (True, None)), (9, (False, True))]
)
def test_states_are_added_if_they_fit(room: int | None, expected: object) -> None:
    changes = Mock()
    changes.get.return_value = KnownProplet(
        Presence(proplet_id="a", status=PresenceStatus.ONLINE, boot_id="b")
    )
    page = FleetPage(query_id="q", boot_id="e", sequence=1, entries=(FleetEntry(proplet_id="a"),))
    on_fleet_queried(changes, FleetQueried(0.0, "ann", page, room))
    (reply,) = changes.emit.call_args.args
    (entry,) = FleetPage.decode(reply.payload).entries
    assert (reply.topic, reply.durable) == ("replies/ann/fleet", False)
    assert (entry.state is not None, entry.oversized) == expected
