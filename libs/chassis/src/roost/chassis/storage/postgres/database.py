"""A PostgreSQL connection whose errors name the server and never the password."""

import socket
import ssl
import threading
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager, suppress
from typing import Any, Final

from roost.chassis.errors import StoreError, StoreUnavailableError
from roost.chassis.storage.postgres.arrays import enable_binary_arrays
from roost.chassis.storage.postgres.drivers import connect_pg8000, load_driver
from roost.chassis.storage.postgres.libpq import describe_error
from roost.chassis.storage.postgres.url import StoreUrl

CONNECT_TIMEOUT_S: Final = 10.0
STATEMENT_TIMEOUT_S: Final = 120.0
"""How long the server may be silent during a statement before the connection counts as broken."""
_NO_DRIVER: Final = "storing state in PostgreSQL needs the pg8000 driver: run `pip install pg8000`"
_POOLER_PROBES: Final = 3
_KEEPALIVE: Final = {"TCP_NODELAY": 1, "TCP_KEEPIDLE": 10, "TCP_KEEPINTVL": 5, "TCP_KEEPCNT": 4}
# SQLSTATE classes and codes: connection, read-only, rollback, resources, lock, operator, system.
_TEMPORARY: Final = ("08", "25006", "40", "53", "55P03", "57", "58")
_FIXES: Final = {
    "28": "check the user and password in the URL, and the server's pg_hba.conf",
    "3D000": "create the database with `createdb`, or correct its name in the URL",
    "42501": "make the URL's user the owner of the database and of Roost's schemas",
}
# The server's defaults must not end an idle leader's session, weaken commits or round floats.
_SESSION: Final = """
SELECT set_config(name, '0', false) FROM pg_settings WHERE name IN
    ('statement_timeout', 'lock_timeout', 'idle_session_timeout', 'transaction_timeout',
     'idle_in_transaction_session_timeout');
SELECT set_config('synchronous_commit', 'on', false)
    WHERE current_setting('synchronous_commit') = 'off';
SET client_encoding = 'UTF8'; SET bytea_output = hex; SET extra_float_digits = 3;
SET default_transaction_isolation = 'read committed'; SET jit = off;
SET IntervalStyle = postgres
"""


class SharedSessionError(StoreError):
    """The URL leads to a pooler that shares sessions between its clients."""


def _backend_pid(connection: Any) -> int:
    return int(connection.run("SELECT pg_backend_pid()")[0][0])


def _sqlstate(error: Exception) -> str | None:
    """Return the code of an error that the server reported, or None for any other error."""
    fields = error.args[0] if error.args else None
    return fields.get("C") if isinstance(fields, dict) else None


def _translate(url: StoreUrl, error: Exception) -> StoreError:
    text, code = f"PostgreSQL at {url.server}: {describe_error(error)}", _sqlstate(error)
    if code is not None and not code.startswith(_TEMPORARY):
        fixes = (fix for prefix, fix in _FIXES.items() if code.startswith(prefix))
        return StoreError("; ".join([text, *fixes]))
    is_bad_file = type(error) is OSError and error.errno is None  # a certificate or key
    if is_bad_file or isinstance(error, ssl.SSLCertVerificationError | UnicodeError):
        return StoreError(f"{text}; check the host, sslmode and sslrootcert in the URL")
    return StoreUnavailableError(text)


class Database:
    """A thread-safe connection in autocommit mode.

    Its methods raise `StoreUnavailableError` if a retry may succeed, and otherwise `StoreError`.

    Attributes:
        url: The store's URL.
        is_broken: Whether the connection is unusable. The outcome of the statement that broke it
            is unknown; any other statement that fails has no effect.
        on_broken: Called with the error when the connection breaks.
    """

    def __init__(self, url: StoreUrl, timeout_s: float = STATEMENT_TIMEOUT_S) -> None:
        """Connect. `timeout_s` is how long the server may be silent during a statement.

        Raises:
            InvalidSettingError: If pg8000 is not installed.
        """
        self.url, self.is_broken = url, False
        self.on_broken: Callable[[str], None] = lambda _why: None
        self._driver = load_driver("pg8000.native", otherwise=_NO_DRIVER)
        self._errors = (self._driver.Error, OSError)
        self._connection = self._connect(timeout_s)
        enable_binary_arrays(self._connection)
        self._lock = threading.RLock()
        self._prepared: dict[str, Any] = {}
        try:
            self._require_own_session(timeout_s)
            self.script(_SESSION)
        except StoreError:
            self.close()
            raise

    def _connect(self, timeout_s: float) -> Any:
        """Open a connection with the URL's TLS settings and TCP keepalives."""
        connect_s = self.url.connect_timeout_s or CONNECT_TIMEOUT_S
        try:
            connection = connect_pg8000(self._driver, self.url.settings, timeout_s=connect_s)
            sock = connection._usock  # noqa: SLF001 - pg8000 has no options for these
            sock.settimeout(timeout_s)
            for name, value in _KEEPALIVE.items():
                with suppress(AttributeError, OSError):  # another platform, or a Unix socket
                    sock.setsockopt(socket.IPPROTO_TCP, getattr(socket, name), value)
        except (self._driver.Error, OSError, UnicodeError) as error:
            raise _translate(self.url, error) from None
        return connection

    def _require_own_session(self, timeout_s: float) -> None:
        """Refuse a pooler that shares sessions, and with them leases and default schemas."""
        with self._using():
            own = {_backend_pid(self._connection)}
            # A pooler makes up the process ID that it announces at login.
            announced = getattr(self._connection, "_backend_key_data", None) or b""
            if own == {int.from_bytes(announced[:4])}:
                return
            others = set()
            with closing(self._connect(timeout_s)) as other:
                for _ in range(_POOLER_PROBES):
                    others |= {_backend_pid(other), _backend_pid(other)}
                    own.add(_backend_pid(self._connection))
        if len(own) > 1 or len(others) > 1 or own == others:
            raise SharedSessionError(
                f"PostgreSQL at {self.url.server} is behind a pooler in transaction or statement "
                "mode, where two servers could hold one lease; use the database's direct URL"
            )

    def run(self, sql: str, **values: object) -> list[list[Any]]:
        """Run a statement with `:name` parameters and return its rows. It is prepared once."""
        with self._using():
            if sql not in self._prepared:
                self._prepared[sql] = self._connection.prepare(sql)
            return self._prepared[sql].run(**values) or []

    def script(self, sql: str) -> list[list[Any]]:
        """Run statements without parameters atomically, and return their rows."""
        with self._using():
            return self._connection.run(sql) or []

    @contextmanager
    def transaction(self, mode: str = "") -> Iterator[None]:
        """Run a block in a transaction with the given SQL modes, excluding other threads."""
        with self._lock:
            self.script(f"BEGIN {mode}")
            try:
                yield
            except BaseException:
                with suppress(StoreError):
                    self.script("ROLLBACK")
                raise
            self.script("COMMIT")

    @contextmanager
    def timeout(self, seconds: float) -> Iterator[None]:
        """Change how long the server may be silent during the statements of a block."""
        sock = self._connection._usock  # noqa: SLF001
        previous = sock.gettimeout()
        sock.settimeout(seconds)
        try:
            yield
        finally:
            sock.settimeout(previous)

    def close(self) -> None:
        """Close the connection, which releases its locks."""
        with self._lock:
            self.is_broken = True
            with suppress(*self._errors):
                self._connection.close()

    @contextmanager
    def _using(self) -> Iterator[None]:
        with self._lock:
            if self.is_broken:
                raise StoreUnavailableError(f"PostgreSQL at {self.url.server}: not connected")
            try:
                yield
            except self._errors as error:
                translated = _translate(self.url, error)
                if _sqlstate(error) is None:
                    self.is_broken = True
                    self.on_broken(str(translated))
                raise translated from None
            except BaseException:  # such as Ctrl-C, with the response still unread
                self.is_broken = True
                self.on_broken(f"PostgreSQL at {self.url.server}: a statement was interrupted")
                raise
