"""Registries that send bombs, drip, or are named so that they lead elsewhere."""

import gzip
import json
import threading
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import ClassVar

import pytest
from roost.images import registry_client
from roost.images.errors import ImageRejectedError, ImageUnavailableError
from roost.images.manifest import Layer, read_manifest
from roost.images.reference import parse
from roost.images.registry import Registry
from roost.images.registry_client import RegistryClient
from roost.images.registry_options import RegistryOptions

MB = 1024 * 1024


class _Bomb(BaseHTTPRequestHandler):
    """Answers everything with a few bytes that unpack to many, twice over."""

    body = gzip.compress(gzip.compress(bytes(64 * MB)))

    def do_GET(self) -> None:
        """Send the bomb."""
        self.send_response(200)
        self.send_header("Content-Encoding", "gzip, gzip")
        self.send_header("Content-Length", str(len(self.body)))
        self.end_headers()
        self.wfile.write(self.body)

    def log_message(self, *_: object) -> None:
        """Say nothing."""


@pytest.fixture
def bomb() -> Iterator[str]:
    """Return the host of a registry that sends bombs."""
    server = ThreadingHTTPServer(("127.0.0.1", 0), _Bomb)
    thread = threading.Thread(target=server.serve_forever, args=(0.01,))
    thread.start()
    yield f"127.0.0.1:{server.server_address[1]}"
    server.shutdown()
    server.server_close()
    thread.join()


def test_gzip_response_is_rejected_without_decompression(bomb: str, tmp_path: Path) -> None:
    """A few hundred bytes would expand to 64 MB (TASK-061)."""
    assert len(_Bomb.body) < 1000
    registry = Registry(RegistryOptions(5.0), MB)
    with registry.open_repository(parse(f"oci://{bomb}/name:tag")) as visit:
        with pytest.raises(ImageRejectedError, match="gzip"):
            visit.manifest()
        with pytest.raises(ImageRejectedError, match="gzip"):
            visit.pull(Layer("0" * 64, 100), tmp_path / "layer")


class _Answer:
    """An answer whose every byte takes a minute."""

    now = 0.0
    headers: ClassVar[dict[str, str]] = {}

    def iter_raw(self) -> Iterator[bytes]:
        """Yield bytes for ever."""
        while True:
            self.now += 60
            yield b"x"


def test_response_below_the_minimum_rate_times_out(monkeypatch: pytest.MonkeyPatch) -> None:
    """No single read times out (TASK-061)."""
    answer = _Answer()
    monkeypatch.setattr(registry_client.time, "monotonic", lambda: answer.now)
    with RegistryClient(RegistryOptions(30.0), parse("oci://host/name")) as conversation:
        end = conversation.download_deadline(MB)
        with pytest.raises(ImageUnavailableError, match="slower than"):
            list(conversation.iter_chunks(answer, "url", end))  # type: ignore[arg-type]


@pytest.mark.parametrize("name", ["a/../b", "a//b", "a/.b", "../a", "a/", "a..b", "a___b"])
def test_path_traversal_and_invalid_repository_names_are_rejected(name: str) -> None:
    """TASK-061."""
    with pytest.raises(ImageRejectedError, match="not an image reference"):
        parse(f"oci://host/{name}:tag")


@pytest.mark.parametrize("name", ["a", "a/b-c/d.e_f__g", "library/a--b"])
def test_valid_repository_names_are_accepted(name: str) -> None:
    """TASK-061."""
    assert parse(f"oci://host/{name}").name == name


@pytest.mark.parametrize(
    "body",
    [
        b"[" * 100_000,
        b'{"layers":[{"mediaType":"application/wasm","digest":"sha256:' + b"0" * 64,
        json.dumps({"layers": [{"mediaType": [], "digest": 1, "size": True}]}).encode(),
        json.dumps({"layers": {"mediaType": "application/wasm"}}).encode(),
        json.dumps({"layers": "application/wasm"}).encode(),
        json.dumps({"layers": [{"mediaType": "half of a pair \ud800"}]}).encode(),
        json.dumps({"layers": [{"mediaType": "long" * 100_000}]}).encode(),
        b"\xff\xfe{\0",
        b'{"layers":[{"mediaType":"application/wasm","digest":"sha256:' + b"0" * 64
        + b'","size":1e999}]}',
    ],
)  # fmt: skip
def test_malformed_manifest_is_rejected_with_a_short_message(body: bytes) -> None:
    """The message is stored in the task state, so it must be short, valid UTF-8 (TASK-061)."""
    with pytest.raises(ImageRejectedError) as refused:
        read_manifest(body, "url", MB)
    assert len(str(refused.value).encode()) < 1000
