"""Following the manager's pages and numbered changes (TASK-275)."""

from typing import Any

import pytest
from roost.protocol.task.fleet import FleetDirectory, FleetEntry, FleetPage, FleetQuery
from roost.protocol.task.fleet_follower import FleetFollower

TOPIC = "proplets/a/presence"


def announce(follower: FleetFollower, sequence: int, at: float = 0) -> Any:
    """Return the query that follows an announcement."""
    return follower.on_directory(FleetDirectory(boot_id="e", sequence=sequence, total=1), at)


def answer(follower: FleetFollower, query: FleetQuery, presence: str | None, **fields: Any) -> Any:
    """Answer a query with the presence of proplet `a`."""
    entry = FleetEntry(proplet_id="a", presence=presence, telemetry=fields.pop("telemetry", None))
    entry = entry.model_copy(update={"labels": fields.pop("labels", None)})
    fields = {"boot_id": "e", "sequence": 2, **fields}
    return follower.on_page(FleetPage(query_id=query.query_id, entries=(entry,), **fields), 0)


@pytest.fixture
def follower() -> FleetFollower:
    """Return a follower that has listed the fleet at change 1."""
    follower = FleetFollower("n")
    answer(follower, announce(follower, 1), "old", sequence=1)
    return follower


def test_a_list_survives_lost_and_repeated_pages() -> None:
    follower = FleetFollower("n")
    follower.on_message(TOPIC, b"p")
    assert answer(follower, announce(follower, 1), None, loading=5) == ({}, None)
    first = announce(follower, 1)
    assert (announce(follower, 1, at=1), announce(follower, 1, at=5)) == (None, first)
    payloads, second = answer(follower, first, "p", telemetry="t", more=True, sequence=1)
    assert (payloads, second.after) == ({TOPIC: b"p", "proplets/a/telemetry": b"t"}, "a")
    assert answer(follower, first, "p") == ({}, None)
    follower.on_message(TOPIC, b"p")
    assert answer(follower, second, "p") == ({}, None)
    assert announce(follower, 2).since == 1


@pytest.mark.parametrize(
    ("presence", "missed"), [("old", {}), ("new", {TOPIC: b"new"}), (None, {TOPIC: b""})]
)
def test_only_missed_changes_are_applied(
    follower: FleetFollower, presence: str | None, missed: object
) -> None:
    assert answer(follower, announce(follower, 2), presence) == (missed, None)
    assert announce(follower, 2) is None


def test_a_deletion_that_arrived_is_not_repeated(follower: FleetFollower) -> None:
    """The repeat would lack the property that tells a cleanup from a removal."""
    follower.on_message(TOPIC, b"")
    assert answer(follower, announce(follower, 2), None) == ({}, None)


def test_an_overtaken_entry_is_requested_again(follower: FleetFollower) -> None:
    query = announce(follower, 2)
    follower.on_message(TOPIC, b"direct")
    assert answer(follower, query, "paged") == ({}, None)
    again = announce(follower, 2)
    assert again.ids == ("a",)
    assert answer(follower, again, "paged") == ({TOPIC: b"paged"}, None)


@pytest.mark.parametrize("gap", [{"boot_id": "next"}, {"expired": True}])
def test_a_gap_restarts_the_list(follower: FleetFollower, gap: dict[str, Any]) -> None:
    payloads, query = answer(follower, announce(follower, 2), "new", **gap)
    assert (payloads, query.since, query.after, follower.is_listing) == ({}, None, None, True)


def test_missed_operator_labels_are_applied(follower: FleetFollower) -> None:
    topic = "proplets/a/labels"
    assert answer(follower, announce(follower, 2), "old", labels="x")[0] == {topic: b"x"}
    assert answer(follower, announce(follower, 3), "old", labels="x", sequence=3)[0] == {}
    query = announce(follower, 4)
    follower.on_message(topic, b"y")
    assert answer(follower, query, "old", sequence=4)[0] == {}
    assert answer(follower, announce(follower, 4), "old")[0] == {topic: b""}
