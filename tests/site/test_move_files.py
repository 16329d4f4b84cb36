"""`roost site move --blob-url`, and backups of a site whose files are in SeaweedFS."""

import json
import os
import shutil
from contextlib import closing

import pytest
from roost.chassis.objects.file_storage import create_file_storage
from roost.chassis.objects.index import KINDS
from roost.chassis.objects.ownership import publish_marker
from roost.chassis.objects.url import parse_blob_url
from roost.chassis.storage.state_lock import lock_state
from roost.chassis.storage.store import Store
from roost.coordinator.settings import CoordinatorSettings
from roost.site.state_dir import StateDir
from roost.site.store import move_files
from roost.site.store.stored_files import FileIndex

from tests.support.postgresql import postgresql
from tests.support.seaweedfs import SECRET_KEY, s3_bucket
from tests.support.stores import Location, fill

__all__ = ["postgresql", "s3_bucket"]
pytestmark = [pytest.mark.system, pytest.mark.extra, pytest.mark.thorough]
FILES = (
    "coordinator/spool/round:1/device.1",
    "coordinator/models/digest",
    "coordinator/models/states/digest.fedavgm.momentum",
    "model-server/models/m_v0.safetensors",
    "model-server/incoming/1",
    "sum-server/parts/1",
    "sum-server/totals/sum/total",
    "manager/images/digest.wasm",
    "ios-bridge/files/digest",
    "ios-bridge/outputs/phone/task/1/result",
    "teams/red/coordinator/models/digest",
)
FOLDERS = (*dict.fromkeys(name.partition("/")[0] for name in FILES[:-1]), "teams/red/coordinator")


@pytest.fixture
def site(tmp_path):
    """Return a local site with one file of each kind, whose content is its name."""
    state = StateDir(tmp_path / ".roost")
    for folder in FOLDERS:
        with Location(state.root / folder).open() as store:
            fill(store, folder)
    for name in (*FILES, "coordinator/spool/.working/1", "coordinator/models/working/1"):
        (state.root / name).parent.mkdir(parents=True, exist_ok=True)
        (state.root / name).write_text(name)
    return state


def delete_caches(site):
    for folder in FOLDERS:
        for path in (site.root / folder).iterdir():
            if path.is_dir():
                shutil.rmtree(path)


def has_all_files(root):
    return all((root / name).read_text() == name for name in FILES)


def move(roost, url):
    answer = roost("site", "move", "--blob-url", url, "--json")
    assert answer.code == 0, answer.err
    return json.loads(answer.out)["files_moved"]


@pytest.mark.parametrize("store", ["sqlite", "postgresql"])
def test_files_move_between_buckets_and_back(site, s3_bucket, roost, monkeypatch, request, store):
    """OBJ-012."""
    if store == "postgresql":
        monkeypatch.setenv("ROOST_STORE_URL", request.getfixturevalue(store).new_store_url())
        assert roost("site", "move", "--store-url", os.environ["ROOST_STORE_URL"]).code == 0
    assert set(move(roost, s3_bucket.url())) == set(FOLDERS)
    assert sorted(s3_bucket.sizes().values()) == sorted(map(len, FILES))
    assert move(roost, s3_bucket.url()) == []
    delete_caches(site)
    assert "set ROOST_BLOB_URL" in roost("site", "move", "--blob-url", "local").err

    monkeypatch.setenv("ROOST_BLOB_URL", s3_bucket.url())
    other = s3_bucket.server.new_bucket()
    move(roost, other.url())
    assert (len(s3_bucket.sizes()), len(other.sizes())) == (0, len(FILES))
    delete_caches(site)
    monkeypatch.setenv("ROOST_BLOB_URL", other.url())
    move(roost, "local")
    assert has_all_files(site.root)
    assert other.sizes() == {}


def test_service_fetches_moved_files_from_the_bucket(site, s3_bucket, roost):
    """OBJ-012."""
    move(roost, s3_bucket.url())
    delete_caches(site)
    folder = site.service("coordinator")
    settings = CoordinatorSettings(state_dir=folder, blob_url=s3_bucket.url())
    storage = create_file_storage("coordinator", settings)
    with closing(Store(folder / "state.sqlite", KINDS, ())) as store:
        storage.open(store)
    storage.files.fetch(site.root / FILES[0])
    assert (site.root / FILES[0]).read_text() == FILES[0]


def test_move_from_an_outdated_copy_keeps_the_current_owners_objects(
    site, s3_bucket, roost, monkeypatch
):
    """OBJ-012, OBJ-015."""
    move(roost, s3_bucket.url())
    location = FileIndex.from_sqlite(site.service("manager") / "state.sqlite").location
    publish_marker(parse_blob_url(s3_bucket.url()).connect(), "manager", location.next_generation())
    monkeypatch.setenv("ROOST_BLOB_URL", s3_bucket.url())
    move(roost, "local")
    assert sorted(key.partition("/")[0] for key in s3_bucket.sizes()) == ["manager", "owners"]


def test_an_interrupted_move_is_completed_without_orphans(site, s3_bucket, roost, monkeypatch):
    """OBJ-012."""
    upload = move_files.upload

    def fail_once(objects, key, path):
        if path.name == "total":
            monkeypatch.setattr(move_files, "upload", upload)
            raise OSError("the disk failed")
        return upload(objects, key, path)

    monkeypatch.setattr(move_files, "upload", fail_once)
    assert "the disk failed" in roost("site", "move", "--blob-url", s3_bucket.url()).err
    assert "sum-server" in move(roost, s3_bucket.url())
    assert len(s3_bucket.sizes()) == len(FILES)


def test_a_running_service_or_a_wrong_secret_prevents_a_move(site, s3_bucket, roost, monkeypatch):
    """OBJ-002, OBJ-012."""
    lock = lock_state(site.service("manager"))
    try:
        assert "a service is running" in roost("site", "move", "--blob-url", s3_bucket.url()).err
    finally:
        os.close(lock)
    monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", f"{SECRET_KEY}-wrong")
    error = roost("site", "move", "--blob-url", s3_bucket.url()).err
    assert "check AWS_ACCESS_KEY_ID" in error
    assert SECRET_KEY not in error
    assert s3_bucket.sizes() == {}


def test_a_backup_is_independent_of_the_bucket(site, s3_bucket, roost, monkeypatch, tmp_path):
    """OBJ-013."""
    move(roost, s3_bucket.url())
    delete_caches(site)
    stale = site.root / FILES[1]
    stale.parent.mkdir()
    stale.write_text("cached before a takeover")
    assert "set ROOST_BLOB_URL" in roost("backup", "b.tar").err
    monkeypatch.setenv("ROOST_BLOB_URL", s3_bucket.url())
    assert roost("backup", "b.tar").code == 0
    assert stale.read_text() == "cached before a takeover"
    assert roost("restore", "b.tar", "--state", "local").code == 0
    assert has_all_files(tmp_path / "local")
    assert FileIndex.from_sqlite(tmp_path / "local/coordinator/state.sqlite") == FileIndex()
    assert roost("restore", "b.tar", "--state", "new", "--blob-url", s3_bucket.url()).code == 0
    assert len(s3_bucket.sizes()) == 2 * len(FILES)


def test_a_damaged_object_stops_a_move_but_not_a_backup(site, s3_bucket, roost, monkeypatch):
    """OBJ-012, OBJ-013."""
    move(roost, s3_bucket.url())
    delete_caches(site)
    monkeypatch.setenv("ROOST_BLOB_URL", s3_bucket.url())
    (key,) = s3_bucket.sizes("manager/")
    s3_bucket.write(key, b"damaged")
    answer = roost("backup", "b.tar", "--json")
    assert json.loads(answer.out)["skipped"].keys() == {"manager/images/digest.wasm"}
    assert f"{key} does not match" in roost("site", "move", "--blob-url", "local").err
    assert FileIndex.from_sqlite(site.service("manager") / "state.sqlite").bucket is not None
