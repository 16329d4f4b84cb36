"""The page's files over HTTP: types, policy, caching, and nothing beside them."""

import re
import socket
import struct
from collections.abc import Iterator
from pathlib import Path

import httpx
import pytest
from roost.ios_bridge.adapters.http_server import WebServer, bind
from roost.ios_bridge.adapters.web_page import FOLDER, TYPES, StaticApp
from roost.ios_bridge.settings import BridgeSettings
from starlette.applications import Starlette
from starlette.routing import Route

from tests.support.releases import LAST_RELEASE, export_release
from tests.support.waiting import DEADLINE_S

INDEX = b"<!doctype html><title>Roost</title>"


class Host:
    """A server of a page, and what asks it."""

    def __init__(self, folder: Path, page: Path | None = None) -> None:
        settings = BridgeSettings(phone_port=0, state_dir=folder)
        listening = bind(settings)
        self.port: int = listening.getsockname()[1]
        routes = [Route("/{path:path}", StaticApp(page or folder / "page").serve, methods=["GET"])]
        self.server = WebServer(Starlette(routes=routes), listening)
        self.http = httpx.Client(base_url=settings.url(self.port), timeout=DEADLINE_S)

    def raw(self, target: bytes) -> bytes:
        """Ask for an address as it stands, which a decent client would tidy first."""
        with socket.create_connection(("127.0.0.1", self.port), 10) as connection:
            connection.sendall(b"GET " + target + b" HTTP/1.0\r\nHost: h\r\n\r\n")
            return b"".join(iter(lambda: connection.recv(65_536), b""))


@pytest.fixture(scope="module")
def host(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Host]:
    """Serve a page with a file of each kind, and secrets around it."""
    tmp_path = tmp_path_factory.mktemp("host")
    page = tmp_path / "page"
    (page / "assets").mkdir(parents=True)
    for suffix in TYPES:
        (page / "assets" / f"file{suffix}").write_bytes(suffix.encode())
    (page / "index.html").write_bytes(INDEX)
    (page / "notes.py").write_bytes(b"secret")
    (tmp_path / "state.json").write_bytes(b"secret")
    (page / "out.json").symlink_to(tmp_path / "state.json")
    made = Host(tmp_path)
    made.server.start()
    with made.http:
        yield made
    made.server.stop()


def test_files_are_served_with_content_type_and_etag(host: Host) -> None:
    """PHONE-043."""
    first = host.http.get("/")
    assert (first.content, first.headers["content-type"]) == (INDEX, "text/html; charset=utf-8")
    for suffix, kind in TYPES.items():
        found = host.http.get(f"/assets/file{suffix}")
        assert (found.content, found.headers["content-type"]) == (suffix.encode(), kind)
        assert found.headers["x-content-type-options"] == "nosniff"
    etag = first.headers["etag"]
    again = host.http.get("/index.html", headers={"if-none-match": etag})
    assert (again.status_code, again.content, again.headers["etag"]) == (304, b"", etag)


def test_a_page_left_open_during_an_upgrade_finds_its_tokenizers(tmp_path):
    """The previous release's page loads this one file on demand."""
    export_release(tmp_path, "ios-bridge", release=LAST_RELEASE)
    [script] = tmp_path.rglob("page/assets/tokenizers-*.js")
    assert (FOLDER / "assets" / script.name).is_file()


def test_content_security_policy_allows_only_the_same_origin(host: Host) -> None:
    """PHONE-043."""
    for path in ("/", "/assets/file.js", "/nowhere"):
        policy = host.http.get(path).headers["content-security-policy"].split("; ")
        assert "default-src 'none'" in policy
        assert "script-src 'self' 'wasm-unsafe-eval'" in policy
        here = f"127.0.0.1:{host.port}"
        assert f"connect-src 'self' ws://{here} wss://{here}" in policy
        assert not any("unsafe-inline" in each or "*" in each for each in policy)
    tricky = host.http.get("/", headers={"host": "a; script-src *"})
    assert "connect-src 'self'" in tricky.headers["content-security-policy"].split("; ")


@pytest.mark.parametrize(
    "target",
    [
        b"/../state.json", b"/assets/../../state.json", b"/%2e%2e/state.json",
        b"/assets%2f..%2f..%2fstate.json", b"//etc/passwd", b"/notes.py", b"/out.json", b"/assets",
        b"/assets/", b"/\0",
    ],
)  # fmt: skip
def test_files_outside_the_web_root_are_not_served(host: Host, target: bytes) -> None:
    """PHONE-043."""
    said = host.raw(target)
    assert said.split()[1] in {b"404", b"400"}
    assert b"secret" not in said


def test_missing_build_returns_404_with_the_build_command(tmp_path: Path) -> None:
    """PHONE-043."""
    made = Host(tmp_path)
    made.server.start()
    with made.http:
        found = made.http.get("/")
    made.server.stop()
    assert found.status_code == 404
    assert "npm run build" in found.text


def size_of(png: bytes) -> str:
    """Return width and height of a PNG, which must be opaque: iOS paints the rest black."""
    assert png.startswith(b"\x89PNG")
    width, height, _depth, colour = struct.unpack(">IIBB", png[16:26])
    assert colour == 2, "not RGB (PNG 11.2.1)"
    return f"{width}x{height}"


def test_manifest_and_icons_are_served_without_a_service_worker(tmp_path: Path) -> None:
    """PHONE-048."""
    made = Host(tmp_path, FOLDER)
    made.server.start()
    with made.http as http:
        index = http.get("/").text
        links = {
            kind: http.get(f"/{place}")
            for kind, place in re.findall(r'<link rel="([a-z-]+)" href="\./([^"]+)"', index)
        }
        manifest = links["manifest"].json()
        icons = {each["src"]: http.get(f"/{each['src']}") for each in manifest["icons"]}
    made.server.stop()
    for found in (*links.values(), *icons.values()):
        assert found.status_code == 200, found.url
    for name in ("apple-mobile-web-app-capable", "apple-mobile-web-app-title", "viewport"):
        assert f'<meta name="{name}"' in index
    assert "viewport-fit=cover" in index
    assert size_of(links["apple-touch-icon"].content) == "180x180"
    assert links["manifest"].headers["content-type"] == "application/manifest+json"
    assert (manifest["display"], manifest["scope"]) == ("standalone", "./")
    # It starts where it was added: with its invitation, if that was not used yet.
    assert "start_url" not in manifest
    for each in manifest["icons"]:
        found = icons[each["src"]]
        assert (found.headers["content-type"], size_of(found.content)) == (
            each["type"],
            each["sizes"],
        )
    assert {each["sizes"] for each in manifest["icons"]} == {"192x192", "512x512"}
    assert not any("serviceWorker" in each.read_text() for each in FOLDER.rglob("*.js"))


def test_policy_lets_safari_15_start_the_worker_and_compile_guests_in_it(host: Host) -> None:
    """PHONE-066."""
    for version, needs_eval in (("15_4", True), ("16_0", False), ("26_1", False)):
        agent = f"Mozilla/5.0 (iPhone; CPU iPhone OS {version} like Mac OS X) AppleWebKit/605.1.15"
        headers = host.http.get("/", headers={"user-agent": agent}).headers
        assert "child-src blob:" in headers["content-security-policy"]
        assert ("'unsafe-eval'" in headers["content-security-policy"]) == needs_eval
