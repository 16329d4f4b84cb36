"""A running bridge serves its renewed HTTPS certificate."""

import socket
import ssl
from datetime import UTC, datetime

from roost.ios_bridge.adapters.http_server import WebServer
from roost.site.tls import certificates
from starlette.applications import Starlette

from tests.support.waiting import DEADLINE_S


def test_renewed_certificate_is_served_once_its_key_is_in_place(tmp_path):
    """BROKER-163."""
    now = datetime.now(UTC)
    authority = certificates.create_ca("test", now)
    old, new = (certificates.issue_certificate(authority, ["localhost"], now) for _ in range(2))
    files = (tmp_path / "phones.pem", tmp_path / "phones-key.pem")
    for file, content in zip(files, old, strict=True):
        file.write_bytes(content)
    server = WebServer(Starlette(), socket.create_server(("127.0.0.1", 0)), files)

    def served():
        server.reload_certificate()
        return ssl.get_server_certificate(("127.0.0.1", server.port), timeout=DEADLINE_S).encode()

    server.start()
    try:
        assert served() == old[0]
        files[0].write_bytes(new[0])
        assert served() == old[0]
        files[1].write_bytes(new[1])
        assert served() == new[0]
    finally:
        server.stop()
