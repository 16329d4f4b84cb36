"""Splits a PostgreSQL URL into libpq's connection parameters.

libpq's own parser is not used because it mistakes part of an unescaped password for the host or
port and then quotes it in errors. Here the password is isolated first, or the URL is rejected.
"""

import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Final
from urllib.parse import unquote

from roost.chassis.errors import InvalidSettingError
from roost.chassis.storage.postgres.drivers import SSL_MODES, SUPPORTED
from roost.chassis.storage.postgres.libpq import describe_server, trust_settings, with_environment

EXAMPLE: Final = "postgresql://user:password@host/name"
DEFAULT_PREFIX: Final = "roost"

_URL: Final = re.compile(
    r"postgres(?:ql)?://(?:(?P<credentials>[^/]*?)@)?(?P<hosts>[^@/?]*)"
    r"(?:/(?P<dbname>[^@?]*))?(?:\?(?P<query>(?:\w+=[^&]*(?:&|$))*))?"
)
_PREFIX: Final = re.compile(r"(?!pg_|pg$)[a-z][a-z0-9_]{0,49}")  # Names are limited to 63 bytes.
_PARAMETERS: Final = SUPPORTED | {"connect_timeout", "target_session_attrs"}
_CHOICES: Final = {
    "sslmode": SSL_MODES,
    "channel_binding": ("disable", "prefer", "require"),
    "target_session_attrs": ("any", "read-write", "primary"),  # A lease refuses replicas anyway.
}
_MAX_PORT: Final = 65_535
_HOST: Final = re.compile(r"(?:\[(?P<ipv6>[^]]+)\]|(?P<name>[^:]*))(?::(?P<port>[0-9]*))?")


def parse_url(url: str) -> dict[str, str]:
    """Return the parameters that `url` sets, by their libpq keywords.

    Raises:
        InvalidSettingError: If the URL is malformed. The message does not quote it.
    """
    parts = _URL.fullmatch(url)
    candidates = [_HOST.fullmatch(host) for host in parts["hosts"].split(",")] if parts else []
    hosts = [host for host in candidates if host]
    if parts is None or len(hosts) < len(candidates):
        raise InvalidSettingError(
            f"invalid PostgreSQL URL: expected {EXAMPLE}, optionally with :PORT after the host "
            "and ?KEY=VALUE at the end. In a password or name, write / as %2F and @ as %40; or "
            "pass the password in PGPASSWORD"
        )
    user, _, password = (parts["credentials"] or "").partition(":")
    parameters = {
        "user": user,
        "password": password,
        "host": ",".join(host["ipv6"] or host["name"] for host in hosts),
        "port": ",".join(host["port"] or "" for host in hosts),
        "dbname": parts["dbname"],
    }
    for setting in filter(None, (parts["query"] or "").split("&")):
        key, _, value = ("sslmode=require" if setting == "ssl=true" else setting).partition("=")
        parameters[key] = value
    return {key: unquote(value) for key, value in parameters.items() if value}


@dataclass(frozen=True)
class StoreUrl:
    """A parsed `ROOST_STORE_URL`.

    Attributes:
        settings: The connection parameters, by their libpq keywords. They include the password.
        prefix: The start of the name of each service's schema.
        connect_timeout_s: The time limit for connecting, or None for the default.
    """

    settings: Mapping[str, str] = field(repr=False)
    prefix: str
    connect_timeout_s: int | None = None

    @property
    def server(self) -> str:
        """The host, port and database name, without credentials."""
        return describe_server(self.settings)

    def schema(self, service: str) -> str:
        """Return the name of a service's schema."""
        return f"{self.prefix}_{service.replace('-', '_')}"


def parse_store_url(url: str) -> StoreUrl:
    """Parse the URL of a store, and complete it from the `PG*` environment variables.

    Raises:
        InvalidSettingError: If the URL is invalid. The message does not quote the password.
    """
    parameters = parse_url(url)
    prefix = parameters.pop("schema", DEFAULT_PREFIX)
    settings = {"user": "postgres", "host": "localhost", **with_environment(parameters)}
    settings |= trust_settings(settings)
    port, timeout = settings.get("port", "5432"), parameters.get("connect_timeout", "0")
    invalid = [key for key in _CHOICES if key in settings and settings[key] not in _CHOICES[key]]
    if unknown := sorted(parameters.keys() - _PARAMETERS):
        known = ", ".join(sorted({*_PARAMETERS, "schema"}))
        problem = f"the parameter {unknown[0]!r} is not supported; use {known}"
    elif _PREFIX.fullmatch(prefix) is None:
        problem = (
            "schema must be at most 50 lowercase letters, digits and underscores, starting with "
            f"a letter and not with pg_, got {prefix!r}"
        )
    elif invalid:
        key = invalid[0]
        problem = f"{key} must be one of {', '.join(_CHOICES[key])}, got {settings[key]!r}"
    elif not re.fullmatch(r"[0-9]{1,6}", timeout):
        problem = f"connect_timeout must be a number of seconds, got {timeout!r}"
    elif "," in settings["host"] or not port.isdecimal() or not 0 < int(port) <= _MAX_PORT:
        problem = "it must name one host and a port up to 65535; use the primary's address"
    else:
        return StoreUrl(
            {key: settings[key] for key in settings.keys() & SUPPORTED},
            prefix,
            int(timeout) or None,
        )
    raise InvalidSettingError(f"invalid PostgreSQL URL: {problem}")
