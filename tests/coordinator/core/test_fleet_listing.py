"""Experiments wait while the manager lists a large fleet (TASK-275)."""

import pytest
from roost.coordinator.core.events import FleetPageRead, PropletPresenceReceived

from tests.coordinator.fleet import Fleet


@pytest.mark.parametrize("is_answered", [True, False])
def test_sampling_waits_for_the_last_page(*, is_answered: bool) -> None:
    fleet = Fleet()
    fleet.handle(FleetPageRead(fleet.now, (), is_listing=True))
    fleet.connect()
    fleet.handle(FleetPageRead(fleet.now, (), is_listing=True))
    fleet.bring_online("a", "b")
    fleet.index()
    fleet.start_experiment()
    fleet.advance_time(10)
    assert not fleet.starts
    if is_answered:
        events = (PropletPresenceReceived(fleet.now, "c"),)
        fleet.handle(FleetPageRead(fleet.now, events, is_listing=False))
    fleet.advance_time(10 if is_answered else 30)
    assert fleet.invited_names("e:0001") == ("abc" if is_answered else "ab")
