"""Failures that only the PostgreSQL store can have."""

from contextlib import closing

import pytest
from roost.chassis.errors import LeaseLostError, StateTooNewError
from roost.chassis.storage.postgres import parse_store_url
from roost.chassis.storage.postgres.backend import PostgresBackend
from roost.chassis.storage.postgres.lease import Standby
from roost.chassis.storage.postgres.schema import SCHEMA_VERSION

from tests.support.database_link import DatabaseLink
from tests.support.stores import KINDS, LONG_LEASE_S, Location, Note, fill
from tests.support.waiting import wait_until

pytestmark = pytest.mark.system


def test_commit_with_unknown_outcome_ends_the_lease(postgresql, tmp_path):
    """STORE-014."""
    url, text = postgresql.new_store_url(), "committed, but never confirmed"
    with (
        DatabaseLink(postgresql) as link,
        Location(tmp_path, link.route(url)).backend() as backend,
        closing(backend.open_store(KINDS, (Note,), (), lambda: 0.0)) as store,
    ):
        link.cut_after = text.encode()
        for _ in range(2):  # The second commit must not reach the server.
            with pytest.raises(LeaseLostError), store:
                store.add_to_outbox(Note(text))
            assert not backend.lease.is_held()
    with Location(tmp_path, url).open() as store:
        assert [entry.effect for entry in store.outbox()] == [Note(text)]


def test_commit_is_refused_after_the_term_has_changed(postgresql, tmp_path):
    """STORE-011."""
    location = Location(tmp_path / "notes", postgresql.new_store_url())
    with location.open() as store:
        location.execute("UPDATE meta SET term = term + 1")
        with pytest.raises(LeaseLostError, match="taken over"), store:
            store.add_to_outbox(Note("late"))
    assert "outbox" not in location.rows()


def test_leader_does_not_commit_after_its_lease_has_expired(postgresql, tmp_path):
    """STORE-013."""
    url, now = postgresql.new_store_url(), [0.0]
    lease = wait_until(Standby(parse_store_url(url), "notes", LONG_LEASE_S, lambda: now[0]).poll)
    location = Location(tmp_path, url)
    with closing(PostgresBackend(lease, tmp_path).open_store(KINDS, (Note,), (), float)) as store:
        now[0] = LONG_LEASE_S * 7 / 8
        with pytest.raises(LeaseLostError, match="no heartbeat"), store:
            store.add_to_outbox(Note("late"))
    assert location.execute("SELECT id FROM outbox") == []


def test_newer_tables_are_refused_and_unchanged(postgresql, tmp_path):
    """STORE-004."""
    location, newer = Location(tmp_path / "notes", postgresql.new_store_url()), SCHEMA_VERSION + 1
    with location.open() as store:
        fill(store)
    rows = location.rows()
    meta = location.execute(f"UPDATE meta SET tables_version = {newer} RETURNING *")
    with pytest.raises(StateTooNewError, match=f"tables have version {newer}"), location.open():
        pass
    assert location.execute("SELECT * FROM meta") == meta
    location.execute(f"UPDATE meta SET tables_version = {SCHEMA_VERSION}")
    assert location.rows() == rows
