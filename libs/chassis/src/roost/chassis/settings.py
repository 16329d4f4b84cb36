"""Settings common to all services, read from ``ROOST_*`` environment variables."""

import os
from collections.abc import Mapping
from pathlib import Path
from typing import Annotated, Any, ClassVar, Literal
from urllib.parse import urlsplit

from pydantic import AfterValidator, BaseModel, BeforeValidator, ConfigDict, Field, SecretStr
from roost.chassis.network.route import TunnelRoute, normalize_public_url
from roost.wire.blob import MIN_PACKET_BYTES
from roost.wire.message import DEFER_BUILD
from roost.wire.requester import REQUESTER_PATTERN

_SCHEMES = {"mqtt": 1883, "mqtts": 8883}
AUTO = "auto"
SITE_PATTERN = r"^[A-Za-z0-9][A-Za-z0-9.-]{0,62}$"


def format_url_host(host: str) -> str:
    """Format a host for a URL by putting an IPv6 address in brackets."""
    return f"[{host}]" if ":" in host else host


def split_paths(value: Any) -> Any:
    """Split a string at the separator of ``PATH``. Return any other value unchanged."""
    return [part for part in value.split(os.pathsep) if part] if isinstance(value, str) else value


PathList = Annotated[tuple[Path, ...], BeforeValidator(split_paths)]
"""A setting that lists paths, separated as in ``PATH``."""


def split_broker_url(url: str) -> tuple[str, str, int]:
    """Return the scheme, host and port of `mqtt://host[:port]` or `mqtts://host[:port]`.

    Raises:
        ValueError: If the URL is malformed. The message does not repeat it.
    """
    try:
        parts = urlsplit(url)
        host, port = parts.hostname or "", parts.port
        host.encode("idna")  # as the resolver does
    except ValueError:
        pass
    else:
        # A "#", "?" or "/" in a password ends the address early, so the user would be the host.
        is_whole = url.count("@") == parts.netloc.count("@")
        if parts.scheme in _SCHEMES and host and host.isprintable() and is_whole:
            return parts.scheme, host, port or _SCHEMES[parts.scheme]
    if "@" in url:
        raise ValueError(
            "write it as mqtt://host:port, and set ROOST_USERNAME and ROOST_PASSWORD to log in"
        )
    raise ValueError("write it as mqtt://host:port, or mqtts://host:port with TLS, or auto")


def _check_broker(url: str) -> str:
    if url != AUTO:
        split_broker_url(url)
    return url


def _check_tunnel_url(url: str | None) -> str | None:
    return normalize_public_url(url) if url else None


def _check_prefix(prefix: str) -> str:
    if any(char in prefix for char in "+#\0") or prefix.startswith(("/", "$")):
        raise ValueError("a topic prefix must not contain +, # or NUL, or start with / or $")
    return prefix if not prefix or prefix.endswith("/") else prefix + "/"


class EnvironmentSettings(BaseModel):
    """Settings whose fields default to environment variables: `log_level` to ``ROOST_LOG_LEVEL``.

    A variable's name may have any case. Its value is validated as text, so a field that holds a
    collection needs a `BeforeValidator` that parses the text.
    """

    model_config = ConfigDict(
        frozen=True,
        extra="ignore",
        validate_default=True,
        protected_namespaces=(),
        defer_build=DEFER_BUILD,
    )

    def __init__(self, /, **values: Any) -> None:
        """Validate the given values, and read the other fields from the environment."""
        super().__init__(**(self.read_environment() | values))

    @classmethod
    def read_environment(cls) -> dict[str, str]:
        """Return the text of each field that the environment sets, by field name."""
        variables = {name.upper(): value for name, value in os.environ.items()}
        names = {field: f"ROOST_{field.upper()}" for field in cls.model_fields}
        return {field: variables[name] for field, name in names.items() if name in variables}


class BrokerSettings(EnvironmentSettings):
    """The broker's address and connection settings."""

    broker: Annotated[str, AfterValidator(_check_broker)] = Field(
        default="mqtt://127.0.0.1:1883",
        description="broker URL: mqtt://host:port, mqtts://host:port for TLS, or `auto` to "
        "discover it on the local network",
    )
    tunnel_url: Annotated[str | None, AfterValidator(_check_tunnel_url)] = Field(
        default=None,
        description="the site's public URL, https://host[:port], through which to reach an "
        "mqtts:// broker, using HTTPS_PROXY and NO_PROXY; default: connect directly",
    )
    site: Annotated[str, Field(pattern=SITE_PATTERN)] | None = Field(
        default=None,
        description="site name that the broker's certificate must be valid for; also used to "
        "discover the broker if its address changes",
    )
    mdns: str = Field(
        default="all",
        pattern=r"^(all|off|[0-9.]+(,[0-9.]+)*)$",
        description="interfaces for mDNS discovery and advertising: `all`, `off`, or "
        "comma-separated addresses",
    )
    username: str | None = Field(default=None, description="username for broker authentication")
    password: SecretStr | None = Field(
        default=None, description="password for broker authentication"
    )
    requester: Annotated[str, Field(pattern=f"^{REQUESTER_PATTERN}$")] | None = Field(
        default=None,
        description="role and name under which a client sends requests, such as analyst/ada",
    )
    ca_file: Path | None = Field(
        default=None,
        description="certificate authority (CA) file for verifying the broker's certificate",
    )
    join_port: int = Field(
        default=0,
        ge=0,
        le=65535,
        description="enrollment port on the broker's host, polled for a renewed CA certificate "
        "to store in ROOST_CA_FILE; 0 disables polling",
    )
    least_time: int = Field(
        default=0,
        ge=0,
        description="lower bound on the current time, in Unix seconds; if the system clock is "
        "earlier, certificates are validated against this time instead",
    )
    cert_file: Path | None = Field(default=None, description="client certificate for mutual TLS")
    key_file: Path | None = Field(default=None, description="private key of the client certificate")
    topic_prefix: Annotated[str, AfterValidator(_check_prefix)] = Field(
        default="", description="prefix for all MQTT topics; never appears inside payloads"
    )
    keepalive_s: int = Field(
        default=15, ge=5, le=3600, description="MQTT keep-alive interval in seconds"
    )
    max_packet_bytes: int | None = Field(
        default=None,
        ge=MIN_PACKET_BYTES,
        description="largest MQTT packet to send, for a broker that does not announce its limit; "
        "default: the announced limit, if any",
    )

    @property
    def host(self) -> str:
        """The broker's host, or ``auto`` if it must be discovered."""
        return AUTO if self.uses_discovery else urlsplit(self.broker).hostname or ""

    @property
    def port(self) -> int:
        """The broker's port, defaulting to the scheme's standard port."""
        parts = urlsplit("mqtts://auto" if self.uses_discovery else self.broker)
        return parts.port or _SCHEMES[parts.scheme]

    @property
    def tls(self) -> bool:
        """Whether the connection uses TLS. A discovered broker always does."""
        return self.uses_discovery or urlsplit(self.broker).scheme == "mqtts"

    @property
    def tunnel(self) -> TunnelRoute | None:
        """The route through the public URL, or None to connect directly. Only TLS is tunneled."""
        if self.tunnel_url is None or not self.tls or self.uses_discovery:
            return None
        return TunnelRoute(self.tunnel_url, self._proxy_environment())

    def _proxy_environment(self) -> Mapping[str, str]:
        return os.environ

    @property
    def uses_discovery(self) -> bool:
        """Whether the broker has no configured address and must be discovered."""
        return self.broker == AUTO

    @property
    def address_may_change(self) -> bool:
        """Whether the broker may be found at an address other than the configured one."""
        return self.uses_discovery or (self.site is not None and self.tls)

    @property
    def holds_lease(self) -> bool:
        """Whether the process connects only while it holds a lease, and so owns its client ID."""
        return False

    @property
    def server_name(self) -> str:
        """The name that the broker's certificate must be valid for."""
        return self.site or self.host


class ServiceSettings(BrokerSettings):
    """The settings common to all services."""

    state_dir: Path = Field(
        default=Path(".roost/service"), description="folder in which this service stores its state"
    )
    log_level: Literal["debug", "info", "warning", "error"] = Field(
        default="info", description="minimum log level"
    )
    log_format: Literal["console", "json"] = Field(
        default="console", description="log format: human-readable text or JSON lines"
    )
    audit_days: int = Field(
        default=400,
        ge=1,
        le=36_500,
        description="days for which a service on the server keeps its audit entries",
    )
    blobs_dir: Path | None = Field(
        default=None,
        description="folder through which services of the same machine and user exchange large "
        "files faster than through the broker; default: none",
    )
    http_host: str = Field(
        default="127.0.0.1", description="listen address for /healthz and /metrics"
    )
    http_port: int = Field(
        default=0, ge=0, le=65535, description="port for /healthz and /metrics; 0 disables them"
    )


class StatefulServiceSettings(ServiceSettings):
    """The settings of the server's services, whose state may be stored on another machine."""

    durable_files: ClassVar[tuple[str, ...]] = ()
    """Glob patterns of the files in the state folder that the service's state refers to."""

    generated_acl: bool = Field(
        default=False,
        description="the broker enforces the ACL that Roost generates, so publish redacted states "
        "for viewers, and reject a secure sum whose total it would refuse; `roost up --listen` and "
        "`roost broker setup` set it",
    )
    blob_url: SecretStr | None = Field(
        default=None,
        description="S3-compatible object store for the service's files, as "
        "s3://bucket/prefix?endpoint=https://host&region=name, with credentials in the AWS_* "
        "variables; default: the state folder",
    )
    store_url: SecretStr | None = Field(
        default=None,
        description="PostgreSQL database for the service's state, as "
        "postgresql://user:password@host/name; default: SQLite in the state folder",
    )
    lease_s: float = Field(
        default=8,
        ge=1,
        le=600,
        description="with ROOST_STORE_URL, seconds without a heartbeat after which a standby "
        "takes over",
    )

    @property
    def holds_lease(self) -> bool:
        """Whether the process connects only while it holds a lease, and so owns its client ID."""
        return bool(self.store_url)
