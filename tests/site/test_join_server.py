"""The port where invitations are exchanged: what it answers, and what it outlives."""

from __future__ import annotations

import errno
import http.client
import json
import queue
import socket
import ssl
import struct
import threading
from collections.abc import Callable
from types import SimpleNamespace
from typing import Any

import pytest
from roost.client.errors import RoostError
from roost.site import join_server
from roost.site.accounts.users import Role, new_password
from roost.site.broker_folder import BrokerFolder
from roost.site.device_enrollment import fetch_ca_certificate, redeem_invitation
from roost.site.invitations import InvitationUrl
from roost.site.join_server import MAX_CONNECTIONS

from tests.support.secured_broker import Serve, invitation_url
from tests.support.waiting import DEADLINE_S


def hostile(line: InvitationUrl) -> ssl.SSLContext:
    """One who trusts everybody."""
    context = ssl.create_default_context()
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    return context


def asked(
    line: InvitationUrl, method: str, path: str, body: bytes | None = None, **headers: str
) -> tuple[int, bytes]:
    """A request of one who does not care whom it talks to."""
    connection = http.client.HTTPSConnection(
        line.host, line.port, timeout=DEADLINE_S, context=hostile(line)
    )
    connection.request(method, path, body, {k.replace("_", "-"): v for k, v in headers.items()})
    answer = connection.getresponse()
    body = answer.read()
    connection.close()
    return answer.status, body


def test_unknown_paths_invalid_bodies_and_unknown_tokens_are_rejected(
    folder: BrokerFolder, serve: Serve
) -> None:
    """JOIN-007."""
    serve(folder)
    line = invitation_url(folder)
    unknown = json.dumps({"token": "A" * 22, "password": new_password()}).encode()
    weak = json.dumps({"token": line.token, "password": "123"}).encode()
    assert asked(line, "GET", "/")[0] == 404
    assert asked(line, "GET", "/users.json")[0] == 404
    assert asked(line, "GET", "/v1/../users.json")[0] == 404
    assert asked(line, "POST", "/v1/ca.pem", b"{}")[0] == 404
    assert asked(line, "PUT", "/v1/join", b"{}")[0] == 501
    assert asked(line, "POST", "/v1/join", b"x" * 5000)[0] == 413
    for length in ("\u00b2", "9" * 5000, "-1"):
        assert asked(line, "POST", "/v1/join", Content_Length=length)[0] == 413
    for odd in (b"{}", b"[]", b"\xff", weak):
        assert asked(line, "POST", "/v1/join", odd)[0] == 400
    status, body = asked(line, "POST", "/v1/join", unknown)
    assert (status, b"unknown invitation" in body) == (403, True)
    assert folder.users().names_with_role(Role.DEVICE) == []


def test_server_survives_non_tls_connections(folder: BrokerFolder, serve: Serve) -> None:
    serve(folder)
    line = invitation_url(folder)
    for nonsense in (b"", b"GET / HTTP/1.0\r\n\r\n", bytes(200)):
        with socket.create_connection((line.host, line.port), timeout=DEADLINE_S) as plain:
            plain.sendall(nonsense)
            try:
                plain.shutdown(socket.SHUT_WR)
                while plain.recv(512):
                    pass
            except OSError as error:
                # The server may reset the connection before the shutdown, or after it.
                if error.errno not in (errno.ENOTCONN, errno.ECONNRESET):
                    raise
    assert fetch_ca_certificate(line)


def test_idle_connection_times_out_before_the_tls_handshake(
    folder: BrokerFolder, serve: Serve
) -> None:
    """JOIN-007."""
    serve(folder, connection_s=0.2)
    line = invitation_url(folder)
    address = (line.host, line.port)
    for holder in [
        socket.create_connection(address, timeout=DEADLINE_S) for _ in range(MAX_CONNECTIONS)
    ]:
        assert holder.recv(1) == b""
        holder.close()


def test_incomplete_request_times_out_after_the_tls_handshake(
    folder: BrokerFolder, serve: Serve, monkeypatch: pytest.MonkeyPatch
) -> None:
    """JOIN-007."""
    cuts: queue.SimpleQueue[Callable[[], None]] = queue.SimpleQueue()

    def timer(_seconds: float, cut: Callable[..., None], args: list[Any]) -> Any:
        cuts.put(lambda: cut(*args))
        return SimpleNamespace(start=lambda: None, cancel=lambda: None)

    has_headers, handle_post = threading.Event(), join_server._Handler.do_POST

    def report_post(handler):
        has_headers.set()
        handle_post(handler)

    monkeypatch.setattr(join_server.threading, "Timer", timer)
    monkeypatch.setattr(join_server._Handler, "do_POST", report_post)
    serve(folder)
    line = invitation_url(folder)
    with (
        socket.create_connection((line.host, line.port), timeout=DEADLINE_S) as plain,
        hostile(line).wrap_socket(plain) as tls,
    ):
        tls.sendall(b"POST /v1/join HTTP/1.1\r\nContent-Length: 100\r\n\r\n")
        assert has_headers.wait(DEADLINE_S)  # With unread data, the kernel sends a reset instead.
        cuts.get(timeout=DEADLINE_S)()
        assert tls.recv(1) == b""


def test_too_many_connections_are_refused(folder: BrokerFolder, serve: Serve) -> None:
    """JOIN-007."""
    serve(folder)
    line = invitation_url(folder)
    address = (line.host, line.port)
    holders = [
        socket.create_connection(address, timeout=DEADLINE_S) for _ in range(MAX_CONNECTIONS)
    ]
    with socket.create_connection(address, timeout=DEADLINE_S) as refused:
        assert refused.recv(1) == b""
    for holder in holders:
        holder.close()


def test_reset_before_the_handshake_does_not_leak_a_connection_slot(
    folder: BrokerFolder, serve: Serve
) -> None:
    server = serve(folder)
    line = invitation_url(folder)
    for _ in range(4 * MAX_CONNECTIONS):
        with socket.create_connection((line.host, line.port), timeout=DEADLINE_S) as gone:
            gone.sendall(b"x")
            gone.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    assert [server.acquire_slot(DEADLINE_S) for _ in range(MAX_CONNECTIONS)] == [
        True
    ] * MAX_CONNECTIONS


def test_missing_certificate_does_not_leak_a_connection_slot(
    folder: BrokerFolder, serve: Serve
) -> None:
    """The file can be missing briefly during a renewal (JOIN-007)."""
    server = serve(folder)
    line = invitation_url(folder)
    away = folder.paths.certificate.rename(folder.paths.certificate.with_suffix(".away"))
    for _ in range(MAX_CONNECTIONS):
        with socket.create_connection((line.host, line.port), timeout=DEADLINE_S) as unserved:
            assert unserved.recv(1) == b""
    away.rename(folder.paths.certificate)
    assert [server.acquire_slot(DEADLINE_S) for _ in range(MAX_CONNECTIONS)] == [
        True
    ] * MAX_CONNECTIONS


def test_damaged_folder_gives_an_internal_error_without_details(
    folder: BrokerFolder, serve: Serve
) -> None:
    """JOIN-007."""
    serve(folder)
    line = invitation_url(folder)
    folder.paths.users.write_text("{")
    with pytest.raises(RoostError, match="internal error on the broker's machine") as caught:
        redeem_invitation(line, new_password(), fetch_ca_certificate(line))
    assert "users.json" not in str(caught.value)
