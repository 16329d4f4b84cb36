"""Where boards exchange invitations: `python -m roost.site.join_server FOLDER`.

HTTPS with the broker's own certificate. `GET /v1/ca.pem` gives the authority's certificate, which a
board compares with the fingerprint in its invitation, and `GET /v1/addresses` what devices may call
this machine. `POST /v1/join` gives a user for a token, `POST /v1/card` a board its next card, and
`POST /v1/leave` removes the board that sends it. Nothing else is answered. Strangers reach this
port: a connection has 10 s in all, a request 4 KiB, and no more than 16 are served at once.
"""

import json
import re
import socket
import ssl
import sys
import threading
from collections.abc import Callable
from contextlib import suppress
from datetime import UTC, datetime
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

from pydantic import ValidationError
from roost.chassis.addresses import MOST
from roost.chassis.authority import ADDRESSES_PATH, CARD_PATH
from roost.chassis.logs import configure, format_in_environment, get_logger
from roost.chassis.settings import BrokerSettings
from roost.client.errors import RoostError
from roost.site.folder import BrokerFolder
from roost.site.invitations import JoinRefused
from roost.site.joining import (
    AUTHORITY_PATH,
    JOIN_PATH,
    LEAVE_PATH,
    CardRequest,
    JoinRequest,
    LeaveRequest,
    Refusal,
    let_go,
    redeem,
    renew_card,
)
from roost.site.nearby import Upkeep, describe

CONNECTION_S = 10.0
_MAX_BODY = 4096
_ASKED = (AUTHORITY_PATH, ADDRESSES_PATH, JOIN_PATH, LEAVE_PATH)
_PATHS = f"only {', '.join(_ASKED)} and {CARD_PATH} are here"
AT_ONCE = 16


class JoinServer(ThreadingHTTPServer):
    """Serves one broker's folder until `shutdown`."""

    daemon_threads = True
    block_on_close = False

    def __init__(
        self,
        folder: BrokerFolder,
        now: Callable[[], datetime],
        *,
        connection_s: float = CONNECTION_S,
    ) -> None:
        """Listen where the folder's site says.

        Args:
            folder: The broker's folder.
            now: Tells the time, by which invitations end.
            connection_s: Seconds that a connection may last.
        """
        site = folder.site()
        self.address_family = socket.AF_INET6 if ":" in site.listen else socket.AF_INET
        self.folder, self.now, self._connection_s = folder, now, connection_s
        self.log = get_logger()
        self._slots = threading.BoundedSemaphore(AT_ONCE)
        super().__init__((site.listen, site.join_port), _Handler)

    def process_request(self, request: Any, client_address: Any) -> None:
        """Serve a connection in a thread of its own, or close it if too many are open."""
        if self.take_place(0):
            super().process_request(request, client_address)
        else:
            self.shutdown_request(request)

    def take_place(self, patience_s: float) -> bool:
        """Take one of the places for connections; tells whether one was free in time."""
        return self._slots.acquire(timeout=patience_s)

    def process_request_thread(self, request: Any, client_address: Any) -> None:
        """Serve a connection; whatever becomes of it, its place is free again afterwards."""
        try:
            with request:
                encrypted = self._context().wrap_socket(
                    request, server_side=True, do_handshake_on_connect=False
                )
            self._serve(encrypted, client_address)
        except OSError:  # no TLS, or gone, perhaps even before it was looked at
            return
        except Exception:
            self.log.exception("join.failed", peer=client_address[0])
        finally:
            self._slots.release()

    def _serve(self, encrypted: ssl.SSLSocket, client_address: Any) -> None:
        """Serve a connection: TLS first, and not longer than allowed."""
        cut = threading.Timer(self._connection_s, _cut, [encrypted])
        cut.start()
        try:
            with encrypted:
                encrypted.do_handshake()
                self.finish_request(encrypted, client_address)
                _drain(encrypted)
        finally:
            cut.cancel()

    def _context(self) -> ssl.SSLContext:
        """Read the certificate each time: it may have been renewed."""
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.minimum_version = ssl.TLSVersion.TLSv1_2
        paths = self.folder.paths
        try:
            context.load_cert_chain(paths.certificate, paths.certificate_key)
        except OSError as problem:
            self.log.error("join.certificate_unusable", why=str(problem))  # noqa: TRY400 - in words
            raise
        return context


class _Handler(BaseHTTPRequestHandler):
    server: JoinServer
    server_version = "roost"
    sys_version = ""

    def do_GET(self) -> None:
        if self.path == ADDRESSES_PATH:
            site = self.server.folder.site()
            told = json.dumps([(host, site.port) for host in site.hosts[:MOST]])
            self._answer(200, "application/json", told.encode())
        elif self.path == AUTHORITY_PATH:
            authority = self.server.folder.paths.authority.read_bytes()
            self._answer(200, "application/x-pem-file", authority)
        else:
            self._refuse(404, _PATHS)

    def do_POST(self) -> None:
        answers = {JOIN_PATH: self._join, LEAVE_PATH: self._leave, CARD_PATH: self._card}
        answer = answers.get(self.path)
        if answer is None:
            self._refuse(404, _PATHS)
            return
        length = self.headers.get("Content-Length", "")
        if re.fullmatch("[0-9]{1,4}", length) is None or int(length) > _MAX_BODY:
            self._refuse(413, f"say in Content-Length how long it is, at most {_MAX_BODY} bytes")
            return
        try:
            body = answer(self.rfile.read(int(length)))
        except ValidationError:
            self._refuse(400, "this is not a request to join, or to leave")
        except JoinRefused as problem:
            self._refuse(403, str(problem))
        except RoostError as problem:  # the folder cannot be used: ours to mend
            ours = "the broker's machine cannot do that now: see its log"
            self._refuse(500, ours, because=str(problem))
        else:
            self._answer(200, "application/json", body)

    def _join(self, body: bytes) -> bytes:
        request = JoinRequest.model_validate_json(body)
        joined = redeem(self.server.folder, request, self.server.now())
        self.server.log.info("proplet.joined", proplet=joined.name, peer=self._peer)
        return joined.model_dump_json().encode()

    def _leave(self, body: bytes) -> bytes:
        request = LeaveRequest.model_validate_json(body)
        let_go(self.server.folder, request)
        self.server.log.info("proplet.left", proplet=request.name, peer=self._peer)
        return b"{}"

    def _card(self, body: bytes) -> bytes:
        request = CardRequest.model_validate_json(body)
        answer = renew_card(self.server.folder, request, self.server.now())
        return answer.model_dump_json().encode()

    def _refuse(self, status: int, why: str, because: str | None = None) -> None:
        said = because or why
        self.server.log.warning("join.refused", status=status, why=said, peer=self._peer)
        self._answer(status, "application/json", Refusal(error=why).model_dump_json().encode())

    def _answer(self, status: int, kind: str, body: bytes) -> None:
        self.send_response(status)
        self.send_header("Content-Type", kind)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    @property
    def _peer(self) -> str:
        return str(self.client_address[0])

    def log_message(self, format: str, *args: object) -> None:  # noqa: A002
        """Say nothing: what matters is logged by name."""


def _cut(connection: ssl.SSLSocket) -> None:
    """End a connection whose time is up; its thread then reads the end of it."""
    with suppress(OSError):  # it has ended by itself
        socket.socket.shutdown(connection, socket.SHUT_RDWR)


def _drain(connection: ssl.SSLSocket) -> None:
    """Read what a refused request still sends: closed before that, the answer would be lost."""
    socket.socket.shutdown(connection, socket.SHUT_WR)
    while socket.socket.recv(connection, _MAX_BODY):
        pass


def serve(folder: BrokerFolder) -> None:
    """Serve a broker's folder until a signal ends the process; tell the local network of it."""
    from roost.chassis.discovery import Advertiser  # noqa: PLC0415 - a large library

    configure("join", "info", format_in_environment())
    folder = BrokerFolder(folder.paths.shared)  # one port for the site and its teams
    server = JoinServer(folder, _now)
    server.log.info("join.listening", at=folder.site().join_address)
    Upkeep(folder, _now).start()
    # A certificate from elsewhere has no name that boards could know the broker by.
    if folder.site().name:
        Advertiser(lambda: describe(folder), BrokerSettings().mdns).start()
    with server:
        server.serve_forever()


def _now() -> datetime:
    return datetime.now(UTC)


if __name__ == "__main__":
    serve(BrokerFolder(Path(sys.argv[1])))
