"""The dashboard reads a large fleet from the manager's pages (TASK-275)."""

from unittest.mock import Mock

from roost.chassis.received_message import ReceivedMessage
from roost.client.state.read_model import EntityKind, ReadModel
from roost.dashboard.adapters.live_read_model import LiveReadModel
from roost.protocol.task.fleet import FleetDirectory, FleetEntry, FleetPage, FleetQuery


def test_each_connection_lists_the_fleet() -> None:
    session, model = Mock(), ReadModel()
    LiveReadModel(session, lambda: 0.0, model)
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
    assert model.names(EntityKind.PROPLET) == ["a", "b"]
    assert model.retained["proplets/a/telemetry"].until == 240
