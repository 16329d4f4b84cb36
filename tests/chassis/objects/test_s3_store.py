"""The contract of the object store port, on a real SeaweedFS and on the in-memory store."""

import hashlib
import io
import random
import re
import socket
import tracemalloc

import pytest
from roost.chassis.objects.index import FileLocation
from roost.chassis.objects.ownership import OutdatedCopyError, publish_marker
from roost.chassis.objects.port import (
    Checksum,
    ObjectMissingError,
    ObjectStoreRefusedError,
    ObjectStoreUnavailableError,
)
from roost.chassis.objects.url import parse_blob_url
from roost.doctor.object_store import check_object_store
from roost.site.state_dir import StateDir

from tests.support.memory_objects import MemoryObjects
from tests.support.seaweedfs import ACCESS_KEY, SECRET_KEY

pytestmark = [pytest.mark.system, pytest.mark.extra]
PART = 8 * 1024**2


@pytest.fixture
def store(s3_bucket):
    return parse_blob_url(s3_bucket.url()).connect()


@pytest.fixture(params=["seaweedfs", "memory"])
def either_store(request, store):
    return store if request.param == "seaweedfs" else MemoryObjects()


@pytest.mark.parametrize("size", [0, 1, PART, PART + 1, 2 * PART])
def test_an_object_is_read_back_unchanged(either_store, size):
    store = either_store
    content, copy = random.Random(size).randbytes(size), io.BytesIO()
    checksum = Checksum(size, hashlib.sha256(content).hexdigest())
    assert store.put("a/b", io.BytesIO(content)) == checksum
    assert store.get("a/b", copy) == checksum
    assert copy.getvalue() == content
    assert list(store.unfinished_uploads("")) == []


def test_memory_does_not_grow_with_the_object(store, tmp_path):
    """OBJ-011."""
    with (tmp_path / "large").open("w+b") as file:
        file.truncate(8 * PART)
        tracemalloc.start()
        try:
            sent = store.put("large", file)
            file.seek(0)
            assert store.get("large", file) == sent
            peak = tracemalloc.get_traced_memory()[1]
        finally:
            tracemalloc.stop()
    assert peak < 4 * PART


def test_keys_are_listed_by_prefix_and_deleted_idempotently(either_store, s3_bucket):
    store = either_store
    neighbour = parse_blob_url(s3_bucket.url().replace("?", "-other?")).connect()
    neighbour.put("a/1", io.BytesIO(b"x"))
    for key in ("a/1", "a/2", "ab/3"):
        store.put(key, io.BytesIO(b"x"))
    assert sorted(store.keys("a/")) == ["a/1", "a/2"]
    store.delete("a/1")
    store.delete("a/1")
    assert sorted(store.keys("")) == ["a/2", "ab/3"]
    assert list(neighbour.keys("")) == ["a/1"]
    with pytest.raises(ObjectMissingError, match="a/1 does not exist"):
        store.get("a/1", io.BytesIO())


def test_failed_upload_leaves_no_object_or_unfinished_upload(store):
    class FailingFile(io.BytesIO):
        def read(self, size=-1):
            if self.tell():
                raise OSError("the disk failed")
            return super().read(size)

    with pytest.raises(OSError, match="the disk failed"):
        store.put("torn", FailingFile(bytes(PART + 1)))
    assert [*store.keys(""), *store.unfinished_uploads("")] == []


def test_unfinished_uploads_are_listed_and_aborted(store, s3_bucket):
    key = f"{s3_bucket.prefix}/a/1"
    upload_id = s3_bucket.server.s3.create_multipart_upload(Bucket="roost", Key=key)["UploadId"]
    assert list(store.unfinished_uploads("a/")) == [("a/1", upload_id)]
    assert list(store.unfinished_uploads("b/")) == []
    store.abort_upload("a/1", upload_id)
    store.abort_upload("a/1", upload_id)
    assert list(store.unfinished_uploads("")) == []


def test_the_latest_owner_marker_replaces_the_earlier_ones(either_store):
    """OBJ-015."""
    first = FileLocation("set").next_generation()
    for location in (first, second := first.next_generation()):
        publish_marker(either_store, "service", location)
    assert list(either_store.keys("")) == [second.marker_key("service")]
    with pytest.raises(OutdatedCopyError):
        publish_marker(either_store, "service", first)


def test_the_doctor_checks_the_store(s3_bucket, monkeypatch, tmp_path):
    """OBJ-016."""

    def check(url):
        monkeypatch.setenv("ROOST_BLOB_URL", url)
        (finding,) = check_object_store(StateDir(tmp_path))
        return f"{finding.level}: {finding.found}"

    assert check(s3_bucket.url()).startswith(f"ok: s3://roost/{s3_bucket.prefix} is reachable")
    assert s3_bucket.sizes() == {}
    assert "create the bucket" in check(s3_bucket.url().replace("//roost/", "//absent/"))
    monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", "wrong-secret")
    assert re.match("problem: .* check AWS_ACCESS_KEY_ID", check(s3_bucket.url()))


def test_store_check_deletes_its_probe_object(store):
    store.check("probe")
    assert list(store.keys("")) == []


@pytest.mark.parametrize(
    ("variables", "expected"),
    [
        ({"AWS_SECRET_ACCESS_KEY": "wrong-secret"}, "SignatureDoesNotMatch.*AWS_SECRET_ACCESS_KEY"),
        ({"AWS_ACCESS_KEY_ID": "wrong-key"}, "InvalidAccessKeyId.*AWS_ACCESS_KEY_ID"),
        ({"AWS_SECRET_ACCESS_KEY": ""}, "no credentials.*AWS_SECRET_ACCESS_KEY"),
        ({"AWS_ACCESS_KEY_ID": "", "AWS_SECRET_ACCESS_KEY": ""}, "no credentials"),
    ],
)
def test_credential_error_names_the_variable_but_not_the_secret(
    s3_bucket, monkeypatch, variables, expected
):
    """OBJ-002. The fixture has turned the metadata lookup off."""
    for name, value in variables.items():
        monkeypatch.setenv(name, value)
    with pytest.raises(ObjectStoreRefusedError, match=expected) as raised:
        parse_blob_url(s3_bucket.url()).connect().check("probe")
    assert not any(text in str(raised.value) for text in ("wrong-", ACCESS_KEY, SECRET_KEY))
    assert raised.value.__cause__ is None


def test_a_missing_bucket_is_reported_and_not_created(s3_bucket):
    """OBJ-002."""
    store = parse_blob_url(s3_bucket.url().replace("//roost/", "//absent/")).connect()
    for _ in range(2):
        with pytest.raises(ObjectStoreRefusedError, match=r"s3://absent/.*create the bucket"):
            store.check("probe")


def test_an_unreachable_server_is_unavailable(s3_bucket):
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        endpoint = f"http://127.0.0.1:{closed.getsockname()[1]}"
        store = parse_blob_url(s3_bucket.url(endpoint=endpoint)).connect()
        with pytest.raises(ObjectStoreUnavailableError, match=f"at {endpoint} is unavailable"):
            store.check("probe")
