"""Listing proplets without the manager's pages (TASK-274)."""

from unittest.mock import Mock

import pytest
from roost.chassis.received_message import ReceivedMessage
from roost.client.errors import ForbiddenError, RoostError, UsageError
from roost.client.mqtt import fleet_reader
from roost.client.mqtt.fleet_reader import FleetReader, NoDirectoryError
from roost.client.requests import large_fleet
from roost.client.state.proplet_pages import load_proplet_page
from roost.protocol.task.fleet import FleetDirectory, FleetEntry, FleetPage, FleetQuery
from roost.wire.topic import matches

from tests.support.partial_requests import partial_request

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


def impatient_reader(monkeypatch, presences, *, is_manager_up):
    """Return a reader whose first wait for the manager always expires, and its subscriptions."""
    monkeypatch.setattr(fleet_reader, "FIRST_ANSWER_S", -1)
    if not is_manager_up:
        monkeypatch.setattr(fleet_reader, "_PROGRESS_TIMEOUT_S", 0)
    directory = FleetDirectory(boot_id="e", sequence=0, total=4)
    retained = [ReceivedMessage("proplets/directory", directory.encode()), *presences]
    entries = tuple(
        FleetEntry(proplet_id=received.topic.split("/")[1], presence=received.payload.decode())
        for received in PRESENCES
    )
    session = Mock()

    def answer(_topic, payload):
        query_id = FleetQuery.decode(payload).query_id
        page = FleetPage(query_id=query_id, boot_id="e", sequence=0, total=4, entries=entries)
        topic, take = session.subscribe.call_args.args
        take(ReceivedMessage(topic, page.encode()), None)

    def scan(name):
        return [received for received in retained if matches(name, received.topic)]

    return FleetReader(session, "ann", answer, scan), session.subscribe


def test_a_busy_manager_gets_more_time_if_the_retained_topics_are_incomplete(monkeypatch) -> None:
    """The list is complete although the broker delivers no presence, as a busy RMQTT node may."""
    reader, _ = impatient_reader(monkeypatch, [], is_manager_up=True)
    with pytest.raises(NoDirectoryError):  # `roost device list` first asks for a page.
        reader.query()
    listed = reader.collect(["proplets/+/presence"])
    assert [found.payload for found in listed] == [presence.payload for presence in PRESENCES]


def test_a_busy_manager_does_not_make_a_large_fleet_count_as_small(monkeypatch) -> None:
    monkeypatch.setattr(large_fleet, "MAX_PARTICIPANTS", 3)
    reader, _ = impatient_reader(monkeypatch, PRESENCES, is_manager_up=True)
    sampling = large_fleet.sample_large_fleet(
        Mock(fleet=reader), partial_request({"epsilon": 1}), Mock()
    )
    with pytest.raises(UsageError, match="up to 3 devices, but 4 match"), sampling:
        pass


def test_complete_retained_topics_need_no_second_query(monkeypatch) -> None:
    reader, queries = impatient_reader(monkeypatch, PRESENCES, is_manager_up=False)
    assert (reader.collect(["proplets/+/presence"]), queries.call_count) == (PRESENCES, 1)


def test_a_stopped_manager_gets_more_time_only_once(monkeypatch) -> None:
    reader, queries = impatient_reader(monkeypatch, PRESENCES[1:], is_manager_up=False)
    for count in (2, 3):
        with pytest.raises(RoostError, match="3 of 4, and the manager does not answer"):
            reader.collect(["proplets/+/presence"])
        assert queries.call_count == count


def test_a_small_fleet_is_paged_by_the_client() -> None:
    connection = Mock()
    connection.fleet.pages.side_effect = NoDirectoryError("small")
    connection.collect.return_value = PRESENCES
    page = load_proplet_page(connection, {}, "p8", 2)
    assert (page.names, page.total, page.has_more) == (["p9", "p10"], 4, True)
