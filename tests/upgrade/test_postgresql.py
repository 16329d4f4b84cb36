"""A service's recorded PostgreSQL tables and `store.json` are still read (STORE-004, STORE-005)."""

import shutil
from pathlib import Path

import pytest
from roost.chassis.effects import Publish
from roost.chassis.errors import StateElsewhereError
from roost.chassis.storage.postgres import parse_store_url
from roost.chassis.storage.postgres.schema import SCHEMA_VERSION
from roost.chassis.storage.state_lock import require_local_state
from roost.site.store.location import ServiceState

from tests.support.postgresql import Server, postgresql
from tests.support.stores import Location, Note, fill

__all__ = ["postgresql"]
RECORDED = Path(__file__).with_name("postgresql")


@pytest.mark.system
@pytest.mark.parametrize("version", range(1, SCHEMA_VERSION + 1))
def test_recorded_tables_are_read_and_written(
    tmp_path: Path, postgresql: Server, version: int
) -> None:
    url = postgresql.new_store_url()
    location = Location(tmp_path / "notes", url)
    create = f"CREATE SCHEMA {parse_store_url(url).schema('notes')};"
    location.execute(create + (RECORDED / f"tables-{version}.sql").read_text())
    with location.open() as store:
        assert list(store.load_states()) == [(("note", "a"), Note("state"))]
        assert [entry.effect for entry in store.outbox()] == [Note("effect")]
        assert store.timers() == {"timer": 1.5}
        assert store.retained(0.0) == [Publish("topic", b"payload", retain=True)]
        assert store.dead_letters() == [(2.5, "event", "error")]
        assert store.deaths.all() == {"job": 1}
        assert location.rows()["audit_tasks"] == [(1, "task", "device", "failed", "reason")]
        fill(store)
        assert store.get(("note", "a")) == Note("a")
    assert location.execute("SELECT tables_version FROM meta") == [[SCHEMA_VERSION]]


def test_recorded_marker_names_its_server_and_schema(tmp_path: Path) -> None:
    service = ServiceState(shutil.copytree(RECORDED, tmp_path / "manager"), None)
    with pytest.raises(StateElsewhereError):
        require_local_state(service.folder)
    assert "db.example" in str(service.missing_url_error())
    assert service.schema("postgresql://db.example/roost") == "roost_manager"
