"""The doctor's check of the object store. `tests/chassis/objects` also runs it on SeaweedFS."""

import os
from datetime import UTC, datetime

import pytest
from roost.chassis.objects.port import ObjectStoreRefusedError
from roost.chassis.objects.url import BlobUrl
from roost.doctor import shell_env
from roost.doctor.object_store import check_object_store
from roost.doctor.service_logs import check_unresolved_errors
from roost.site.state_dir import StateDir

from tests.support.memory_objects import OUTAGE, MemoryObjects
from tests.support.success_messages import breaks


@pytest.fixture
def objects(monkeypatch):
    objects = MemoryObjects()
    monkeypatch.setenv("ROOST_BLOB_URL", objects.location)
    monkeypatch.setattr(BlobUrl, "connect", lambda _url: objects)
    return objects


@pytest.fixture
def check(tmp_path):
    return lambda: [f"{f.level}: {f.found}" for f in check_object_store(StateDir(tmp_path))]


@breaks("OBJECT_STORE")
def test_an_outage_is_a_problem(objects, check):
    """OBJ-016."""
    assert check()[0].startswith("ok: s3://bucket/site is reachable")
    objects.is_down = True
    assert check() == [f"problem: {OUTAGE}"]


def test_the_permission_for_sweeps_is_checked(objects, check):
    """OBJ-016."""

    def refuse_listing(operation, _key):
        if operation == "uploads":
            raise ObjectStoreRefusedError("access denied")

    objects.on_request = refuse_listing
    assert check() == ["problem: access denied"]


def test_a_malformed_url_is_reported_but_not_shown(monkeypatch, check):
    """OBJ-016."""
    monkeypatch.setenv("ROOST_BLOB_URL", "s3://key:hunter2@bucket")
    (finding,) = check()
    assert finding.startswith("problem: ROOST_BLOB_URL is invalid: credentials belong in")
    assert "hunter2" not in finding


def test_the_running_sites_settings_take_precedence(objects, monkeypatch, check):
    """OBJ-016."""
    site, used = {}, []
    monkeypatch.setattr(StateDir, "running_pid", lambda _state: os.getpid())
    monkeypatch.setattr(shell_env, "_process_environment", lambda _pid: site)
    assert check() == []

    monkeypatch.delenv("ROOST_BLOB_URL")
    monkeypatch.setenv("AWS_ACCESS_KEY_ID", "shell")
    site |= {"ROOST_BLOB_URL": objects.location, "AWS_ACCESS_KEY_ID": "site"}
    objects.on_request = lambda _operation, _key: used.append(os.environ["AWS_ACCESS_KEY_ID"])
    assert check()[0].startswith("ok:")
    assert (set(used), os.environ["AWS_ACCESS_KEY_ID"]) == ({"site"}, "shell")


def test_an_outage_that_has_ended_is_not_reported():
    """OBJ-016. Regression: it was reported as a problem for an hour."""
    now = datetime.now(UTC).replace(microsecond=0)
    lines = [
        f"{now:%Y-%m-%dT%H:%M:%S}Z [error    ] objects.unavailable why='{OUTAGE}'",
        f"{now:%Y-%m-%dT%H:%M:%S}Z [info     ] objects.available",
    ]
    ongoing, ended = (
        list(check_unresolved_errors("coordinator", log, [], "", now)) for log in (lines[:1], lines)
    )
    assert ([finding.level for finding in ongoing], ended) == (["problem"], [])
