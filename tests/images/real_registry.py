"""Real registries for tests: Debian's docker-registry, with optional logins and certificates."""

import base64
import datetime as dt
import json
import select
import shutil
import socket
import subprocess
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any, Final
from urllib.parse import parse_qs, urlsplit

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.asymmetric.utils import decode_dss_signature
from cryptography.hazmat.primitives.serialization import Encoding, load_pem_private_key
from roost.site.tls import certificates

from tests.support.ports import free_port, is_open
from tests.support.processes import Process
from tests.support.waiting import DEADLINE_S, wait_until

USER, PASSWORD = "lager", "geheim"
# Of PASSWORD, by Debian's `htpasswd -B`.
HTPASSWD: Final = f"{USER}:$2y$05$qhGj4SNrFBrMRiF9h0hOVu5f81hUpb.qaa.mIb/uSAw7C/ej0JlsS\n"


def free_address() -> str:
    """Return an address on this machine that nobody listens on."""
    return f"127.0.0.1:{free_port()}"


@contextmanager
def docker_registry(folder: Path, config: str = "", http: str = "") -> Iterator[str]:
    """Run a registry and yield its address.

    Args:
        folder: For its blobs and its configuration.
        config: Further sections of the configuration.
        http: Further fields of its section ``http``.
    """
    program = shutil.which("docker-registry")
    if program is None:
        pytest.skip(
            "SKIPPED LOUDLY: docker-registry is not installed (apt install docker-registry)"
        )
    folder.mkdir(parents=True, exist_ok=True)
    address = free_address()
    file = folder / "registry.yml"
    file.write_text(
        "version: 0.1\nlog: {level: error}\n"
        f"storage: {{filesystem: {{rootdirectory: {folder}/blobs}}}}\n"
        f"http:\n  addr: {address}\n  secret: test\n{http}{config}"
    )
    process = Process(
        [program, "serve", file], stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL
    )
    try:
        _await(address, process)
        yield address
    finally:
        process.kill()
        process.wait(DEADLINE_S)


def _await(address: str, process: Process[bytes]) -> None:
    host, _, port = address.partition(":")

    def is_listening() -> bool:
        assert process.poll() is None, "docker-registry exited"
        return is_open(host, int(port))

    wait_until(is_listening, "docker-registry listens")


def login_file(file: Path, host: str, username: str = USER, password: str = PASSWORD) -> Path:
    """Write a file like docker's config.json."""
    pair = base64.b64encode(f"{username}:{password}".encode()).decode()
    file.write_text(json.dumps({"auths": {host: {"auth": pair}}}))
    return file


@dataclass(frozen=True)
class CertificateAuthority:
    """A CA and a certificate that it issued for this machine.

    Attributes:
        folder: Holds ca.pem, server.pem and server.key.
        key: The server's.
        certificate: The server's.
    """

    folder: Path
    key: ec.EllipticCurvePrivateKey
    certificate: x509.Certificate

    @property
    def ca(self) -> Path:
        """The authority's certificate."""
        return self.folder / "ca.pem"

    @property
    def http(self) -> str:
        """The `http` section of a registry's configuration that uses the certificate."""
        return f"  tls: {{certificate: {self.folder}/server.pem, key: {self.folder}/server.key}}\n"


def make_ca(folder: Path) -> CertificateAuthority:
    """Create a CA with one certificate."""
    folder.mkdir(parents=True, exist_ok=True)
    now = dt.datetime.now(dt.UTC)
    made = certificates.create_ca("a test's authority", now)
    server, key = certificates.issue_certificate(made, ["127.0.0.1"], now)
    for name, text in {"ca.pem": made.certificate, "server.pem": server, "server.key": key}.items():
        (folder / name).write_bytes(text)
    private = load_pem_private_key(key, None)
    assert isinstance(private, ec.EllipticCurvePrivateKey)
    return CertificateAuthority(folder, private, x509.load_pem_x509_certificate(server))


@dataclass
class TokenServer:
    """A server that issues registry tokens to clients with the password.

    Attributes:
        authority: Whose server certificate signs the tokens.
        asked: Scopes that were asked for, in order.
        tokens: The number of tokens issued.
    """

    authority: CertificateAuthority
    asked: list[str] = field(default_factory=list)
    tokens: int = 0

    def __post_init__(self) -> None:
        self._server = ThreadingHTTPServer(("127.0.0.1", 0), _token_handler(self))
        self._server.daemon_threads = True
        self.url = f"http://127.0.0.1:{self._server.server_address[1]}/token"
        self._thread = threading.Thread(target=self._server.serve_forever, args=(0.01,))
        self._thread.start()

    @property
    def config(self) -> str:
        """The registry configuration that trusts this server."""
        return (
            f"auth:\n  token: {{realm: '{self.url}', service: registry, issuer: tests, "
            f"rootcertbundle: {self.authority.ca}}}\n"
        )

    def close(self) -> None:
        """Stop the server."""
        self._server.shutdown()
        self._server.server_close()
        self._thread.join()

    def token(self, scope: str) -> str:
        """Sign a token for a scope (RFC 7519; the registry reads the chain in x5c)."""
        self.tokens += 1
        kind, name, actions = scope.split(":")
        now = int(time.time())
        certificate = self.authority.certificate.public_bytes(Encoding.DER)
        header = {"typ": "JWT", "alg": "ES256", "x5c": [base64.b64encode(certificate).decode()]}
        claims = {
            "iss": "tests", "sub": USER, "aud": "registry", "exp": now + 300, "nbf": now - 60,
            "iat": now, "jti": str(self.tokens),
            "access": [{"type": kind, "name": name, "actions": actions.split(",")}],
        }  # fmt: skip
        signed = b".".join(_base64url(json.dumps(part).encode()) for part in (header, claims))
        der = self.authority.key.sign(signed, ec.ECDSA(hashes.SHA256()))
        raw = b"".join(number.to_bytes(32, "big") for number in decode_dss_signature(der))
        return b".".join((signed, _base64url(raw))).decode()


def _base64url(content: bytes) -> bytes:
    return base64.urlsafe_b64encode(content).rstrip(b"=")


def _token_handler(tokens: TokenServer) -> type[BaseHTTPRequestHandler]:
    expected = "Basic " + base64.b64encode(f"{USER}:{PASSWORD}".encode()).decode()

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            (scope,) = parse_qs(urlsplit(self.path).query)["scope"]
            tokens.asked.append(scope)
            is_known = self.headers["Authorization"] == expected
            answer: Any = {"token": tokens.token(scope)} if is_known else {"details": "who?"}
            body = json.dumps(answer).encode()
            self.send_response(200 if is_known else 401)
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

        def log_message(self, format: str, *args: object) -> None:  # noqa: A002
            """Say nothing."""

    return Handler


class FaultyRelay:
    """A relay to a registry that disconnects or stalls after a number of response bytes.

    Attributes:
        cuts: After how many bytes the next connections are cut, in order; then none is.
        silent: Whether a connection falls silent instead of being cut.
        asked: The data sent to the registry.
    """

    def __init__(self, target: str, cuts: list[int], *, silent: bool = False) -> None:
        self.cuts, self.silent, self._target = cuts, silent, target
        self.asked = b""
        self._server = socket.create_server(("127.0.0.1", 0))
        self.address = f"127.0.0.1:{self._server.getsockname()[1]}"
        self._ending = threading.Event()
        self._threads = [threading.Thread(target=self._accept)]
        self._threads[0].start()

    def close(self) -> None:
        """Stop the relay."""
        self._ending.set()
        self._server.shutdown(socket.SHUT_RDWR)
        self._server.close()
        for thread in self._threads:
            thread.join()

    def _accept(self) -> None:
        while not self._ending.is_set():
            try:
                client, _ = self._server.accept()
            except OSError:
                return
            left = self.cuts.pop(0) if self.cuts else None
            host, _, port = self._target.partition(":")
            registry = socket.create_connection((host, int(port)))
            for each in (client, registry):
                each.settimeout(DEADLINE_S)  # who reads slowly is not cut off
            for pump in (
                threading.Thread(target=self._pump, args=(client, registry, None, self._note)),
                threading.Thread(target=self._pump, args=(registry, client, left)),
            ):
                self._threads.append(pump)
                pump.start()

    def _note(self, found: bytes) -> None:
        self.asked += found

    def _pump(
        self,
        source: socket.socket,
        sink: socket.socket,
        left: int | None,
        note: Callable[[bytes], None] = len,
    ) -> None:
        while not self._ending.is_set():
            try:
                if not select.select([source], [], [], 0.05)[0]:
                    continue
                found = source.recv(16_384)
            except (OSError, ValueError):  # the other pump may have closed it
                break
            note(found)
            if left is not None:
                found, left = found[:left], left - len(found[:left])
            try:
                sink.sendall(found)
            except OSError:
                break
            if not found or left == 0:
                break
        if left == 0 and self.silent:
            self._ending.wait()
        for each in (source, sink):
            with suppress(OSError):
                each.shutdown(socket.SHUT_RDWR)
            each.close()
