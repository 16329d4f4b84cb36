"""Opens every PostgreSQL connection, from libpq's parameters.

Service state always uses pg8000, whose socket timeouts bound a lease. `roost record` prefers
psycopg, because its URLs may rely on libpq's password and service files.
"""

import ssl
from collections.abc import Callable, Mapping
from contextlib import suppress
from functools import partial
from importlib import import_module
from types import ModuleType
from typing import Any, Final

from roost.chassis.errors import InvalidSettingError
from roost.chassis.storage.postgres.channel_binding import connect_with_channel_binding
from roost.chassis.storage.postgres.libpq import trust_settings, with_environment

INSTALL_PSYCOPG: Final = 'pip install "psycopg[binary]"'

SSL_MODES: Final = ("disable", "allow", "prefer", "require", "verify-ca", "verify-full")
SUPPORTED: Final = frozenset(
    {"host", "port", "dbname", "user", "password", "application_name", "sslmode", "sslrootcert",
     "sslcert", "sslkey", "channel_binding"}
)  # fmt: skip


def load_driver(*names: str, otherwise: str) -> ModuleType:
    """Import the first installed driver, or raise `InvalidSettingError` with `otherwise`."""
    for name in names:
        with suppress(ImportError):  # Also raised by a psycopg that finds no libpq.
            return import_module(name)
    raise InvalidSettingError(otherwise)


def connect(driver: ModuleType, parameters: Mapping[str, str], warn: Callable[[str], None]) -> Any:
    """Open a DB-API connection, completing the parameters from the environment as psql does.

    Two defaults extend libpq's, because released versions of Roost had them: a URL without a user
    or host first tries `postgres` at `localhost`, and verification falls back to the system's CAs.
    """
    settings = with_environment(parameters)
    defaults = {}
    if "service" not in settings:  # A service file may set any parameter.
        parameters = {**parameters, **trust_settings(settings)}
        defaults = {"user": "postgres", "host": settings.get("hostaddr", "localhost")}
        defaults = {key: value for key, value in defaults.items() if key not in settings}
    if driver.__name__ != "psycopg":
        return connect_pg8000(driver, {**defaults, **settings, **parameters}, warn)
    parameters = {"fallback_application_name": "roost", "client_encoding": "UTF8", **parameters}
    failures = []
    for attempt in [{**defaults, **parameters}, parameters] if defaults else [parameters]:
        try:
            # Prepared statements would break behind a connection pooler in transaction mode.
            return driver.connect(driver.conninfo.make_conninfo(**attempt), prepare_threshold=None)
        except driver.OperationalError as error:
            failures.append(str(error))
    raise driver.OperationalError("; ".join(dict.fromkeys(failures)))


def connect_pg8000(
    driver: ModuleType,
    settings: Mapping[str, str],
    warn: Callable[[str], None] = lambda _warning: None,
    timeout_s: float | None = None,
) -> Any:
    """Open a connection, and warn about the settings that pg8000 cannot apply.

    Args:
        driver: `pg8000.dbapi` or `pg8000.native`.
        settings: The complete parameters, by their libpq keywords.
        warn: Receives the warnings.
        timeout_s: The socket's timeout, or None to wait indefinitely.
    """
    mode = settings.get("sslmode", "prefer")
    host, port = settings.get("host", ""), settings.get("port", "5432")
    if mode not in SSL_MODES:
        raise driver.InterfaceError(f"sslmode must be one of {', '.join(SSL_MODES)}, got {mode!r}")
    if "service" in settings or "," in host or not port.isdecimal():
        raise driver.InterfaceError(f"pg8000 needs one host and a numeric port: {INSTALL_PSYCOPG}")
    if ignored := sorted(settings.keys() - SUPPORTED):
        warn(f"pg8000 ignores {', '.join(ignored)}; for full libpq support: {INSTALL_PSYCOPG}")
    unix_socket = f"{host}/.s.PGSQL.{port}" if host.startswith("/") else None
    is_bound = settings.get("channel_binding") == "require"
    open_connection = (
        partial(connect_with_channel_binding, driver) if is_bound else driver.Connection
    )

    def attempt(tls: ssl.SSLContext | bool | None) -> Any:
        try:
            return open_connection(
                user=settings["user"],
                password=settings.get("password", ""),  # None would crash its authentication.
                host=host,
                port=int(port),
                unix_sock=unix_socket,
                database=settings.get("dbname"),
                ssl_context=tls,
                timeout=timeout_s,
                application_name=settings.get("application_name", "roost"),
            )
        except driver.DatabaseError:
            if "password" not in settings:
                warn(f"no password was given: set PGPASSWORD, or for ~/.pgpass: {INSTALL_PSYCOPG}")
            raise

    if unix_socket or mode == "disable":
        return attempt(tls=False)
    if mode not in ("allow", "prefer"):
        return attempt(_tls_context(mode, settings))
    # With None, pg8000 uses TLS without verification if the server offers it.
    preferred = _tls_context(mode, settings) if "sslcert" in settings else None
    if mode == "allow" and not is_bound:
        with suppress(driver.DatabaseError):
            return attempt(tls=False)
    return attempt(preferred)


def _tls_context(mode: str, settings: Mapping[str, str]) -> ssl.SSLContext:
    """Build a TLS context that, like libpq, verifies the server's chain if a CA file is set."""
    context, root = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT), settings.get("sslrootcert")
    context.check_hostname = mode == "verify-full"
    try:
        if root is None:
            context.verify_mode = ssl.CERT_NONE
        elif root == "system":
            context.load_default_certs()
        else:
            context.load_verify_locations(root)
        if "sslcert" in settings:
            context.load_cert_chain(settings["sslcert"], settings.get("sslkey"))
    except OSError as error:
        files = [settings[key] for key in ("sslrootcert", "sslcert", "sslkey") if key in settings]
        raise OSError(f"cannot load {' or '.join(files)}: {error}") from None
    return context
