"""A real PostgreSQL server on loopback, with password authentication and TLS."""

import itertools
import os
import shutil
import signal
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec

from tests.support.ports import free_port
from tests.support.processes import Process
from tests.support.waiting import DEADLINE_S, wait_until

PASSWORD = "hunter2"
_INITDB = sorted(Path("/usr/lib/postgresql").glob("*/bin/initdb"))


class Server:
    """A running server. Its superuser is `postgres`, with the password `PASSWORD`."""

    def __init__(self, folder: Path, port: int) -> None:
        self.folder, self.port = folder, port
        self.certificate = _self_signed(folder, "localhost")
        self.other_certificate = _self_signed(folder, "other")
        self._numbers = itertools.count()
        self.command: list[Any] = []
        self.process_options: dict[str, Any] = {}
        self._process: Process[bytes] | None = None

    def start(self) -> None:
        """Start the server, and wait until it accepts connections."""
        quiet = self.process_options
        self._process = Process(self.command, stderr=subprocess.DEVNULL, **quiet)
        ready = [str(_INITDB[-1].with_name("pg_isready")), "-h", "127.0.0.1", "-p", str(self.port)]
        wait_until(
            lambda: subprocess.run(ready, check=False, **quiet).returncode == 0,
            "PostgreSQL accepts connections",
        )

    def stop(self) -> None:
        """Disconnect all clients and stop the server."""
        if self._process is not None:
            self._process.send_signal(signal.SIGINT)
            self._process.wait(DEADLINE_S)

    def new_store_url(self) -> str:
        """Return a `ROOST_STORE_URL` with unused schemas. This is faster than a new database."""
        server = f"postgresql://postgres:{PASSWORD}@127.0.0.1:{self.port}"
        return f"{server}/postgres?sslmode=disable&schema=site{next(self._numbers)}"

    def new_database(self) -> str:
        """Create an empty database and return its URL."""
        base, name = f"postgresql://postgres:{PASSWORD}@127.0.0.1:{self.port}", next(self._numbers)
        self.execute(f"{base}/postgres", f"CREATE DATABASE site{name}")
        return f"{base}/site{name}"

    def execute(self, url: str, statement: str) -> None:
        """Run a statement with psql."""
        subprocess.run([_INITDB[-1].with_name("psql"), "-Xq", "-c", statement, url], check=True)


def _self_signed(folder: Path, host: str) -> Path:
    key, now = ec.generate_private_key(ec.SECP256R1()), datetime.now(UTC)
    name = x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, host)])
    day = timedelta(days=1)
    builder = x509.CertificateBuilder(name, name, key.public_key(), 1, now - day, now + day)
    builder = builder.add_extension(x509.SubjectAlternativeName([x509.DNSName(host)]), False)  # noqa: FBT003
    pem, certificate = serialization.Encoding.PEM, folder / f"{host}.crt"
    certificate.write_bytes(builder.sign(key, hashes.SHA256()).public_bytes(pem))
    (folder / f"{host}.key").touch(0o600)
    (folder / f"{host}.key").write_bytes(
        key.private_bytes(pem, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())
    )
    return certificate


@contextmanager
def running_postgresql(*, fsync: bool = False) -> Iterator[Server]:
    """Start a server, as `nobody` if the tests run as root."""
    if not _INITDB:
        pytest.skip("SKIPPED LOUDLY: PostgreSQL is not installed (Debian: postgresql)")
    pytest.importorskip("psycopg")
    programs, port = _INITDB[-1].parent, free_port()
    # `nobody` cannot enter pytest's directories.
    folder = Path(tempfile.mkdtemp(prefix="roost-postgresql-", dir="/tmp"))
    folder.chmod(0o755)
    server, data = Server(folder, port), folder / "data"
    (folder / "password").write_text(PASSWORD)
    user: dict[str, Any] = {"user": "nobody"} if os.geteuid() == 0 else {}
    for path in (folder, *folder.iterdir()) if user else ():
        shutil.chown(path, "nobody")
    quiet: dict[str, Any] = {"cwd": folder, "stdout": subprocess.DEVNULL, **user}
    initdb = [
        str(programs / "initdb"),
        "-D",
        str(data),
        "-U",
        "postgres",
        "-E",
        "UTF8",
        "--no-sync",
    ]
    subprocess.run([*initdb, "-A", "scram-sha-256", "--pwfile=password"], check=True, **quiet)
    options = [
        "--listen_addresses=127.0.0.1", f"--port={port}", f"--unix_socket_directories={folder}",
        f"--fsync={fsync}", "--ssl=on", f"--ssl_cert_file={server.certificate}",
        f"--ssl_key_file={server.certificate.with_suffix('.key')}",
    ]  # fmt: skip
    server.command, server.process_options = [programs / "postgres", "-D", data, *options], quiet
    try:
        server.start()
        yield server
    finally:
        server.stop()
        shutil.rmtree(folder)


_SHARED = pytest.StashKey[Server]()


@pytest.fixture
def postgresql(pytestconfig: pytest.Config) -> Server:
    """Return the session's server, which all modules that import this fixture share."""
    if _SHARED not in pytestconfig.stash:
        stack = ExitStack()
        pytestconfig.stash[_SHARED] = stack.enter_context(running_postgresql())
        pytestconfig.add_cleanup(stack.close)
    return pytestconfig.stash[_SHARED]
