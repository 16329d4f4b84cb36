"""Completion of a page of proplets with the manager's records (TASK-271)."""

from roost.chassis.effects import Publish
from roost.manager.core.changes import ManagerChanges
from roost.manager.core.events import FleetQueried
from roost.manager.core.fleet.proplet_records import published_state
from roost.manager.core.states import KNOWN_PROPLET
from roost.protocol.task.fleet import FleetEntry
from roost.protocol.task.topics import FLEET_PAGE


def on_fleet_queried(changes: ManagerChanges, event: FleetQueried) -> None:
    """Publish a page, with the proplets' states if the query asked for them."""
    page, free_bytes = event.page, event.state_bytes
    if free_bytes is not None:
        entries = []
        for entry in page.entries:
            known = changes.get(KNOWN_PROPLET, entry.proplet_id)
            state = published_state(known, changes.clock_steps).encode() if known else b""
            free_bytes -= len(state) + state.count(b'"') + state.count(b"\\")
            entries.append(
                entry.model_copy(update={"state": state.decode() or None})
                if free_bytes >= 0
                else FleetEntry(proplet_id=entry.proplet_id, oversized=True)
            )
        page = page.model_copy(update={"entries": tuple(entries)})
    changes.emit(Publish(FLEET_PAGE.format(client=event.client), page.encode(), durable=False))
