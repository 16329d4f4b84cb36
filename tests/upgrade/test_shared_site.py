"""A shared site's recorded tables and files are still read (BROKER-100)."""

import json
import os
import shutil
from dataclasses import replace
from pathlib import Path

import pytest
from roost.chassis.storage.postgres import parse_store_url
from roost.site.shared.membership import Membership
from roost.site.state_dir import StateDir

from tests.support.postgresql import Server, postgresql
from tests.support.shared_site import Host
from tests.support.stores import Location

__all__ = ["postgresql"]
pytestmark = pytest.mark.system
RECORDED = Path(__file__).with_name("shared_site")


def test_recorded_server_syncs_from_the_recorded_site_tables(
    tmp_path: Path, postgresql: Server
) -> None:
    url, state = postgresql.new_store_url(), StateDir(tmp_path)
    create = f"CREATE SCHEMA {parse_store_url(url).schema('site')};"
    Location(tmp_path, url, "site").execute(create + (RECORDED / "format-1.sql").read_text())
    shutil.copytree(RECORDED, state.broker)
    state.images.mkdir()
    deleted_elsewhere = state.images / "old-0123456789ab.wasm"
    deleted_elsewhere.touch()
    os.utime(deleted_elsewhere, (1e9, 1e9))
    member = Membership.read(state.broker)
    assert member is not None
    host = Host(state, replace(member, store_url=url))
    host.sync()
    settings = host.folder.read_environment("services", "manager")
    assert settings["ROOST_CA_FILE"] == str(state.broker / "ca.pem")
    assert [file.read_bytes() for file in state.images.iterdir()] == [b"\0asm"]


def test_recorded_encrypted_key_is_decrypted(tmp_path: Path, postgresql: Server) -> None:
    url, state = postgresql.new_store_url(), StateDir(tmp_path)
    create = f"CREATE SCHEMA {parse_store_url(url).schema('site')};"
    tables = "".join((RECORDED / f"format-{number}.sql").read_text() for number in (1, 2))
    Location(tmp_path, url, "site").execute(create + tables)
    file = shutil.copytree(RECORDED, state.broker) / "shared.json"
    recorded = json.loads((RECORDED / "shared-with-passphrase.json").read_text())
    file.write_text(json.dumps(recorded | {"store_url": url}))
    Host(state, Membership.read(state.broker)).sync()
    assert (state.broker / "authority/ca-key.pem").read_text() == "placeholder for a key\n"
