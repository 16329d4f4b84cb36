"""The dashboard reads a large fleet from the manager's pages (TASK-275)."""

import json
from unittest.mock import Mock

import pytest
from fastapi import HTTPException
from roost.chassis.received_message import ReceivedMessage
from roost.client.errors import NoBroker
from roost.client.state.read_model import EntityKind, ReadModel
from roost.dashboard.adapters import fleet_pages, query_routes
from roost.dashboard.adapters.live_read_model import LiveReadModel
from roost.protocol.task.fleet import FleetDirectory, FleetEntry, FleetPage, FleetQuery


def test_each_connection_lists_the_fleet() -> None:
    session = Mock()
    live = LiveReadModel(session, lambda: 0.0, ReadModel())
    receive = session.subscribe.call_args_list[0].args[1]
    directory = FleetDirectory(boot_id="m", sequence=1, total=2)
    for generation, name in enumerate("ab", 1):
        session.generation = generation
        receive(ReceivedMessage("proplets/directory", directory.encode()), None)
        query = FleetQuery.decode(session.publish.call_args.args[0].payload)
        presence = f'{{"proplet_id":"{name}","status":"online","boot_id":"b"}}'
        entries = (FleetEntry(proplet_id=name, presence=presence, telemetry='{"period_s":20}'),)
        page = FleetPage(query_id=query.query_id, boot_id="m", sequence=1, entries=entries)
        receive(ReceivedMessage("replies/dashboard/fleet", page.encode()), None)
    with live.lock_for_reading() as model:
        assert model.names(EntityKind.PROPLET) == ["a", "b"]
        assert model.retained["proplets/a/telemetry"].until == 240


def test_the_device_list_is_complete_or_an_error(monkeypatch: pytest.MonkeyPatch) -> None:
    """API-070."""
    monkeypatch.setattr(fleet_pages, "_COMPLETION_TIMEOUT_S", 0)
    session = Mock()
    live = LiveReadModel(session, lambda: 0.0, ReadModel())
    receive, receive_directly = (call.args[1] for call in session.subscribe.call_args_list)

    def total() -> int:
        return json.loads(query_routes._proplets(live, query_routes._PropletQuery()).body)["total"]

    def announce(*, loading: bool = False) -> None:
        directory = FleetDirectory(boot_id="m", sequence=1, total=1, loading=loading)
        receive(ReceivedMessage("proplets/directory", directory.encode()), None)

    announce()
    with pytest.raises(HTTPException, match="503"):
        total()
    with pytest.raises(NoBroker, match="cannot list all devices"):
        live.matching_messages("proplets/+/presence")
    presence = b'{"proplet_id":"a","status":"online","boot_id":"b"}'
    receive_directly(ReceivedMessage("proplets/a/presence", presence), None)
    assert total() == 1  # The manager has not answered.
    for _ in ("list", "changes"):
        announce(loading=True)
        with pytest.raises(HTTPException, match="503"):
            query_routes._labels(live)
        position = live.feed.last
        query = FleetQuery.decode(session.publish.call_args.args[0].payload)
        page = FleetPage(query_id=query.query_id, boot_id="m", sequence=1)
        receive(ReceivedMessage("replies/dashboard/fleet", page.encode()), None)
        assert total() == 1
        assert live.feed.changes_since(position).changes is None
    announce(loading=True)
    receive(ReceivedMessage("proplets/directory", b""), None)
    assert total() == 1
