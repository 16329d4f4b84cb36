"""PostgreSQL as providers offer it: poolers, logical replication, restricted users and URLs."""

import os
from contextlib import closing, contextmanager
from dataclasses import replace

import pytest
from roost.chassis.errors import InvalidSettingError, StoreError, StoreUnavailableError
from roost.chassis.storage.postgres import Database, parse_store_url
from roost.client.errors import UsageError
from roost.site.shared.database import SiteDatabase
from roost.site.shared.membership import SERVER, Membership
from roost.site.shared.status import require_only_server
from roost.site.state_dir import StateDir

from tests.support.ports import free_port, wait_open
from tests.support.postgresql import PASSWORD
from tests.support.processes import Process
from tests.support.programs import require_program
from tests.support.stores import Location, fill
from tests.support.waiting import DEADLINE_S

pytestmark = pytest.mark.system

PGBOUNCER = """
[databases]
postgres = host=127.0.0.1 port={server_port} user=postgres password={password}
[pgbouncer]
listen_addr = 127.0.0.1
listen_port = {port}
unix_socket_dir =
auth_type = any
pool_mode = {mode}
"""


@contextmanager
def pgbouncer(postgresql, mode):
    port = free_port()
    config = postgresql.folder / f"pgbouncer-{port}.ini"
    config.write_text(
        PGBOUNCER.format(server_port=postgresql.port, password=PASSWORD, port=port, mode=mode)
    )
    user = "nobody" if os.geteuid() == 0 else None
    with Process([require_program("pgbouncer"), config], user=user) as process:
        try:
            wait_open("127.0.0.1", port, DEADLINE_S)
            yield postgresql.new_store_url().replace(f":{postgresql.port}/", f":{port}/")
        finally:
            process.kill()


def query(url, sql):
    with closing(Database(parse_store_url(url))) as database:
        return database.script(sql)


@pytest.mark.parametrize("mode", ["transaction", "statement"])
def test_a_pooler_that_shares_sessions_is_refused_on_connecting(postgresql, mode):
    with pgbouncer(postgresql, mode) as url, pytest.raises(StoreError, match="direct") as raised:
        query(url, "SELECT 1")
    assert not isinstance(raised.value, StoreUnavailableError), "it must not be retried"


def test_a_session_pooler_works(postgresql, tmp_path):
    with pgbouncer(postgresql, "session") as url:
        with Location(tmp_path, url).open() as store:
            fill(store)
        assert Location(tmp_path, url).rows()["entities"]


@pytest.mark.parametrize("is_from_older_release", [False, True])
def test_every_table_can_change_under_logical_replication(
    postgresql, tmp_path, is_from_older_release
):
    url = postgresql.new_database()

    def create_tables():
        with Location(tmp_path, url).open(), closing(site(url)) as database:
            database.create()
        sql = "SELECT schemaname || '.' || tablename FROM pg_tables WHERE schemaname LIKE 'roost%'"
        return [name for (name,) in query(url, sql)]

    for table in create_tables() if is_from_older_release else ():
        query(url, f"ALTER TABLE {table} REPLICA IDENTITY DEFAULT")
    query(url, "CREATE PUBLICATION everything FOR ALL TABLES")
    tables = create_tables()
    assert {"roost_notes.meta", "roost_site.site"} <= set(tables)
    for table in tables:
        query(url, f"DELETE FROM {table}")


def site(url, **fields):
    return SiteDatabase(replace(Membership(url, SERVER, "host:/state"), **fields))


def test_a_site_uses_a_schema_that_an_administrator_created(postgresql):
    url = postgresql.new_database()
    query(url, f"CREATE ROLE limited LOGIN PASSWORD '{PASSWORD}'")
    query(url, "CREATE SCHEMA roost_site AUTHORIZATION limited")
    with closing(site(url.replace("//postgres:", "//limited:"))) as database:
        database.create()
        assert database.head().version == 0


@pytest.mark.parametrize(
    ("role", "place", "silent_s", "listed"),
    [
        ("server", "host:/state", 60, {"new"}),
        ("server", "host:/state", 0, {"old", "new"}),
        ("server", "b:/s", 60, {"old", "new"}),
        ("broker", "host:/state", 60, {"old", "new"}),
    ],
)
def test_only_a_server_replaces_a_stale_server_with_the_same_host_and_folder(
    postgresql, role, place, silent_s, listed
):
    url = postgresql.new_database()
    with (
        closing(site(url, machine_id="old", role=role, place=place)) as old,
        closing(site(url, machine_id="new", role=role)) as new,
    ):
        old.create()
        old.heartbeat(0)
        query(url, f"UPDATE roost_site.machines SET seen = now() - interval '{silent_s} s'")
        new.heartbeat(0)
        assert {machine.machine_id for machine in new.machines()} == listed


@pytest.mark.parametrize(
    "options",
    [
        "sslmode=require&channel_binding=require",
        "connect_timeout=30&target_session_attrs=read-write",
    ],
)
def test_a_providers_url_connects(postgresql, options):
    url = postgresql.new_store_url().replace("sslmode=disable", options)
    assert query(url, "SELECT 1") == [[1]]


def test_required_channel_binding_refuses_a_login_without_it(postgresql):
    with pytest.raises(StoreError, match="channel_binding=require"):
        query(f"{postgresql.new_store_url()}&channel_binding=require", "SELECT 1")


@pytest.mark.parametrize(
    "option", ["channel_binding=yes", "connect_timeout=soon", "target_session_attrs=standby"]
)
def test_invalid_url_option_error_names_the_option_and_value(option):
    with pytest.raises(InvalidSettingError, match="{} must be .*{}".format(*option.split("="))):
        parse_store_url(f"postgresql://roost@localhost/roost?{option}")


def test_site_behind_a_transaction_pooler_is_refused_before_services_start(postgresql, tmp_path):
    with pgbouncer(postgresql, "transaction") as url, pytest.raises(UsageError, match="direct URL"):
        require_only_server(url, StateDir(tmp_path))
