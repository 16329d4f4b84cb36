"""Pages and numbered changes of the fleet."""

from typing import Any

import pytest
from roost.manager.adapters import fleet_index
from roost.manager.adapters.fleet_index import FleetIndex
from roost.protocol.task.fleet import FleetPage, FleetQuery
from roost.protocol.task.presence import Presence


def announce(index: FleetIndex, name: str, **fields: Any) -> None:
    """Set a proplet's presence."""
    fields = {"proplet_id": name, "status": "online", "boot_id": name, **fields}
    presence = Presence.model_validate(fields, strict=False)
    index.set_presence(presence, presence.encode())


def ask(index: FleetIndex, max_bytes: int = 100_000, **fields: Any) -> FleetPage:
    """Query the index at time 10."""
    return index.page(FleetQuery(query_id="q", **fields), 10.0, max_bytes)


def summary(page: FleetPage) -> tuple[str, int, bool]:
    """Return a page's ids, its total and whether another follows."""
    return " ".join(entry.proplet_id for entry in page.entries), page.total, page.more


@pytest.fixture
def index() -> FleetIndex:
    """Return an index of twelve proplets in three rooms."""
    index = FleetIndex("boot_id")
    for number in reversed(range(12)):
        announce(index, f"p{number}", labels={"room": str(number % 3)})
    return index


def test_filtered_pages_follow_changes_without_a_scan(
    index: FleetIndex, monkeypatch: pytest.MonkeyPatch
) -> None:
    """TASK-271."""
    room: dict[str, Any] = {"labels": {"room": "1"}, "available": True, "limit": 2}
    assert summary(ask(index, **room)) == ("p1 p4", 4, True)
    announce(index, "p1", labels={"room": "1"}, draining=True)
    index.remove("p4")
    monkeypatch.delattr(fleet_index, "matches_labels")
    assert summary(ask(index, after="p4", **room)) == ("p7 p10", 2, False)


def test_a_sample_includes_every_policy(index: FleetIndex) -> None:
    announce(index, "p11", sums_of={"train": 5})
    assert summary(ask(index, per_profile=2, limit=2)) == ("p0 p1", 3, True)
    assert summary(ask(index, per_profile=2, after="p1")) == ("p11", 3, False)


def test_changes_are_numbered_until_they_expire(
    index: FleetIndex, monkeypatch: pytest.MonkeyPatch
) -> None:
    """TASK-272."""
    monkeypatch.setattr(fleet_index, "MAX_CHANGES", 6)
    index.remove("p3")
    announce(index, "new")
    page = ask(index, since=12, limit=1)
    assert (summary(page), page.entries[0].presence) == (("p3", 2, True), None)
    assert summary(ask(index, since=page.sequence)) == ("new", 1, False)
    assert [ask(index, since=since).expired for since in (5, 6, 14, 15)] == [
        True,
        False,
        False,
        True,
    ]


def test_an_oversized_entry_does_not_block_the_list(index: FleetIndex) -> None:
    index.set_telemetry("p0", b"expired", until=9.0)
    index.set_telemetry("p1", b" " * 2000)
    (first,) = ask(index, 2000, telemetry=True).entries
    second = ask(index, 2000, telemetry=True, after="p0")
    assert (first.telemetry, second.entries[0].oversized, second.more) == (None, True, True)


def test_pages_select_by_operator_labels_and_carry_them(index: FleetIndex) -> None:
    """TASK-401."""
    assert summary(ask(index, labels={"room": "1"}))[0] == "p1 p4 p7 p10"
    before = index.sequence
    index.set_labels("p1", {"room": "2"})
    index.set_labels("new", {"room": "1"})
    announce(index, "new", labels={"room": "0"})
    assert summary(ask(index, labels={"room": "1"}))[0] == "new p4 p7 p10"
    assert '"room":"2"' in (ask(index, since=before).entries[0].labels or "")
    index.set_labels("p1", {})
    assert ask(index, labels={"room": "1"}, after="new").entries[0].proplet_id == "p1"
