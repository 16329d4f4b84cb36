"""Experiments wait while the manager lists a large fleet (TASK-275)."""

import pytest
from roost.coordinator.core.events import FleetPageRead, PropletPresenceReceived

from tests.coordinator.fleet import Fleet


@pytest.mark.parametrize("is_answered", [True, False])
def test_sampling_waits_for_the_last_page(*, is_answered: bool) -> None:
    fleet = Fleet()
    fleet.happen(FleetPageRead(fleet.now, (), is_listing=True))
    fleet.connect()
    fleet.happen(FleetPageRead(fleet.now, (), is_listing=True))
    fleet.come("a", "b")
    fleet.index()
    fleet.begin()
    fleet.pass_time(10)
    assert not fleet.starts
    if is_answered:
        events = (PropletPresenceReceived(fleet.now, "c"),)
        fleet.happen(FleetPageRead(fleet.now, events, is_listing=False))
    fleet.pass_time(10 if is_answered else 30)
    assert fleet.asked("e:0001") == ("abc" if is_answered else "ab")
