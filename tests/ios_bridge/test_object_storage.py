"""The bridge's files after a takeover, when they are only in an object store."""

from dataclasses import replace

from roost.ios_bridge.adapters.file_stores import FileCache, UploadStore
from roost.ios_bridge.adapters.http_server import WebServer, bind
from roost.ios_bridge.settings import BridgeSettings

from tests.support.memory_objects import shared_bucket
from tests.support.seaweedfs import s3_bucket

from .test_http_api import BridgeHarness
from .world import phone_status

__all__ = ["s3_bucket", "shared_bucket"]


def test_an_upload_is_committed_before_the_phone_is_answered(tmp_path, shared_bucket):
    """OBJ-003, OBJ-009."""
    bucket, house = shared_bucket, BridgeHarness(tmp_path / "a")
    files = bucket.take_over(tmp_path / "a")

    def commit_and_answer(effect, answer=house.questions.answer):
        bucket.commit(files)
        answer(effect)

    house.questions.answer = commit_and_answer
    web = replace(house.web, upload_store=UploadStore(tmp_path / "a/outputs", files))
    settings = BridgeSettings(phone_port=0, state_dir=tmp_path)
    listener = bind(settings)
    server = WebServer(web.application(), listener)
    house.http.base_url = settings.url(listener.getsockname()[1])
    servers = (house.server, server)
    for server in servers:
        server.start()
    try:
        with house.http:
            phone = house.pair()
            house.world.do(phone_status(1.0))
            house.world.run_until_ready("phone", "r:t", 1.0)
            reply = house.http.put("/updates/r:t/1/f", auth=phone, content=b"output")
    finally:
        for server in servers:
            server.stop()
    assert reply.status_code == 204

    files = bucket.take_over(tmp_path / "b")
    uploads = UploadStore(tmp_path / "b/outputs", files)
    assert uploads.attempts("phone", "r:t") == [1]
    assert files.try_fetch(path := uploads.attempt("phone", "r:t", 1) / "f")
    assert path.read_bytes() == b"output"
    uploads.remove("phone", "r:t", 1)
    bucket.commit(files)
    assert bucket.index == {}


def test_prepared_files_are_found_and_evicted_on_another_machine(tmp_path, shared_bucket):
    """OBJ-005, OBJ-009."""
    bucket = shared_bucket

    def add_on(machine, content):
        files = bucket.take_over(tmp_path / machine)
        cache = FileCache(tmp_path / machine / "files", 10, files)
        with cache.temporary() as path:
            path.write_bytes(content)
            sha256, _ = cache.add(path)
        bucket.commit(files)
        return cache, sha256

    _, first = add_on("a", b"first")
    cache, _ = add_on("b", b"2nd")
    assert cache.find(first).read_bytes() == b"first"
    _, last = add_on("c", b"ten bytes.")
    assert list(bucket.index) == [f"files/{last}"]
