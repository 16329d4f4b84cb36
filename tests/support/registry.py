"""An in-process OCI registry for pulls, with optional faults."""

import hashlib
import json
import threading
from collections.abc import Callable
from dataclasses import dataclass, field
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any

from roost.images.manifest import INDEX_TYPE, MANIFEST_TYPE


def digest(body: bytes) -> str:
    """Return the digest as registries write it."""
    return f"sha256:{hashlib.sha256(body).hexdigest()}"


@dataclass
class FakeRegistry:
    """A registry that serves the images pushed to it.

    Attributes:
        answers: Status and body by path.
        asked: Paths asked for, in order.
        hang_up: Paths whose connection is cut in the middle of each answer.
        cuts: After how many bytes a path's next answers are cut, in order.
        ranges: The ``Range`` headers that came, in order.
        busy: How often a path is answered with 503 first.
        stall: Paths whose response trickles without end after its first half.
        silent: Paths that are never answered.
        next: The ``Link`` header for the next page of a list, by path.
    """

    answers: dict[str, tuple[int, bytes]] = field(default_factory=dict)
    asked: list[str] = field(default_factory=list)
    hang_up: set[str] = field(default_factory=set)
    cuts: dict[str, list[int]] = field(default_factory=dict)
    ranges: list[str] = field(default_factory=list)
    busy: dict[str, int] = field(default_factory=dict)
    stall: set[str] = field(default_factory=set)
    silent: set[str] = field(default_factory=set)
    next: dict[str, str] = field(default_factory=dict)
    _closing: threading.Event = field(default_factory=threading.Event)

    def __post_init__(self) -> None:
        self._server = ThreadingHTTPServer(("127.0.0.1", 0), _handler(self))
        self._server.daemon_threads = True
        self.host = f"127.0.0.1:{self._server.server_address[1]}"
        self._thread = threading.Thread(
            target=self._server.serve_forever, args=(0.01,), daemon=True
        )
        self._thread.start()

    def close(self) -> None:
        """Stop the server."""
        self._closing.set()
        self._server.shutdown()
        self._server.server_close()
        self._thread.join()

    def push(
        self,
        name: str,
        tag: str,
        wasm: bytes,
        change: Callable[[dict[str, Any]], None] = lambda _manifest: None,
    ) -> str:
        """Store an image with optional manifest changes, and return the manifest's digest."""
        manifest: dict[str, Any] = {
            "schemaVersion": 2,
            "mediaType": MANIFEST_TYPE,
            "config": {
                "mediaType": "application/vnd.wasm.config.v0+json",
                "digest": digest(b"{}"),
                "size": 2,
            },
            "layers": [
                {"mediaType": "application/wasm", "digest": digest(wasm), "size": len(wasm)}
            ],
        }
        change(manifest)
        body = json.dumps(manifest).encode()
        self.answers[f"/v2/{name}/manifests/{tag}"] = (200, body)
        self.answers[f"/v2/{name}/manifests/{digest(body)}"] = (200, body)
        self.answers[f"/v2/{name}/blobs/{digest(wasm)}"] = (200, wasm)
        return digest(body).removeprefix("sha256:")

    def record_request(self, path: str) -> None:
        """Record a request. A stalled request blocks until the registry closes."""
        self.asked.append(path)
        if path in self.silent:
            self._closing.wait()

    def drip(self, write: Callable[[bytes], Any]) -> None:
        """Send single bytes slowly, without end."""
        while not self._closing.wait(0.02):
            try:
                write(b"x")
            except OSError:
                return


def _handler(registry: FakeRegistry) -> type[BaseHTTPRequestHandler]:
    class Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            registry.record_request(self.path)
            status, body = registry.answers.get(self.path, (404, b""))
            if "/manifests/" in self.path and MANIFEST_TYPE not in self.headers["Accept"]:
                status, body = 404, b""  # as Debian's docker-registry does
            if registry.busy.get(self.path, 0):
                registry.busy[self.path] -= 1
                status, body = 503, b""
            status, body, where = self.part_of(status, body)
            cut = self.path in registry.hang_up | registry.stall
            cuts = registry.cuts.get(self.path)
            end = cuts.pop(0) if cuts else len(body) // 2 if cut else len(body)
            self.send_response(status)
            more = 10**9 if self.path in registry.stall else 0
            self.send_header("Content-Length", str(len(body) + more))
            if where:
                self.send_header("Content-Range", where)
            self.send_header("Link", registry.next.get(self.path, ""))
            if "/referrers/" in self.path and body.startswith(b"{"):
                self.send_header("Content-Type", INDEX_TYPE)
            self.end_headers()
            self.wfile.write(body[:end])
            if self.path in registry.stall:
                registry.drip(self.wfile.write)
            self.close_connection = True

        def part_of(self, status: int, body: bytes) -> tuple[int, bytes, str]:
            """Obey a Range header, as far as pulling sends them."""
            wanted = self.headers["Range"]
            if wanted is None or status != 200:
                return status, body, ""
            registry.ranges.append(wanted)
            first, _, last = wanted.removeprefix("bytes=").partition("-")
            begin, end = int(first), min(len(body), int(last or len(body)) + 1)
            return 206, body[begin:end], f"bytes {begin}-{end - 1}/{len(body)}"

        def log_message(self, format: str, *args: object) -> None:  # noqa: A002
            """Say nothing."""

    return Handler
