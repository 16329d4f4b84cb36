"""The site settings from which a broker directory is generated."""

from __future__ import annotations

import ipaddress
import os
import re
import socket
import sys
from dataclasses import dataclass
from pathlib import Path
from typing import Literal

from pydantic import TypeAdapter, ValidationError
from roost.chassis.settings import SITE_PATTERN, format_url_host
from roost.client.errors import RoostError, UsageError
from roost.wire.message import summarize_validation_error

DEVICE_PORT = 8883
_NAME_CHARS = 48
_MAX_HOSTS = 16
WILDCARDS = ("0.0.0.0", "::")  # noqa: S104 - recognised, not bound
_ROUTE_PROBES = (("192.0.2.1", socket.AF_INET), ("2001:db8::1", socket.AF_INET6))


@dataclass(frozen=True)
class ClusterSettings:
    """An external MQTT cluster: the broker that it runs, and its nodes' private addresses."""

    kind: Literal["rmqtt", "emqx"]
    nodes: tuple[str, ...]


@dataclass(frozen=True)
class SiteSettings:
    """The settings of a network-facing broker.

    Attributes:
        listen: The address of the listeners that require TLS and credentials.
        port: The port for devices, viewers and remote services. The user name is the client id.
        people_port: The port for operators, who may have several concurrent connections.
        join_port: The HTTPS port where devices redeem invitations.
        loopback_port: The local port that needs no password, or None if there is none.
        hosts: The names and addresses that devices use for this machine; invitations use the first.
        prefix: The topic prefix, including its trailing slash.
        workloads: The directory of workload bindings from which the ACL is generated.
        run_as: The user that Mosquitto switches to when root starts it, or None not to switch.
        given_certificate: Whether the certificate was issued externally.
        name: The site's name, or empty if it has none. It is in the certificate and advertised
            on the local network, so that devices can find the site at any address.
        chosen_hosts: Whether the hosts were set with ``--host`` and so are never updated.
        builtin_workloads: The directory of the bindings that `workloads` extends, or empty.
        public_url: The HTTPS URL through which all ports can be reached, or empty.
        phones: The names under which the phone bridge may act, or None for any but a device's.
        cluster: The cluster behind the load balancer at `hosts`, or None for Mosquitto.
    """

    listen: str
    port: int
    people_port: int
    join_port: int
    loopback_port: int | None
    hosts: tuple[str, ...]
    prefix: str
    workloads: str
    run_as: str | None
    given_certificate: bool = False
    name: str = ""
    chosen_hosts: bool = False
    builtin_workloads: str = ""
    public_url: str = ""
    phones: tuple[str, ...] | None = None
    cluster: ClusterSettings | None = None

    @property
    def names(self) -> tuple[str, ...]:
        """All names and addresses that the broker's certificate must cover."""
        login_host = self.listen if self.cluster else ""
        return tuple(dict.fromkeys(filter(None, (*self.hosts, self.name, login_host))))

    @property
    def login_port(self) -> int:
        """The HTTPS port on this machine at which a cluster's nodes check logins."""
        return self.port + 3

    @property
    def node_api_port(self) -> int:
        """The port of the management API on each node of a cluster."""
        return self.port + 4

    @property
    def url(self) -> str:
        """The broker URL for devices."""
        return f"mqtts://{format_url_host(self.hosts[0])}:{self.port}"

    @property
    def operator_url(self) -> str:
        """The broker URL for operators."""
        return f"mqtts://{format_url_host(self.hosts[0])}:{self.people_port}"

    @property
    def service_url(self) -> str:
        """The broker URL for services on this machine."""
        return self.url if self.loopback_port is None else f"mqtt://127.0.0.1:{self.loopback_port}"

    @property
    def join_address(self) -> str:
        """The HOST:PORT at which invitations are redeemed."""
        return f"{format_url_host(self.hosts[0])}:{self.join_port}"

    def dump(self) -> str:
        """Serialize the settings as the contents of `site.json`."""
        unused = None if self.cluster else {"cluster"}
        return _SITE.dump_json(self, indent=1, exclude=unused).decode() + "\n"

    @classmethod
    def parse(cls, text: str) -> SiteSettings:
        """Parse site settings from the contents of `site.json`.

        Raises:
            RoostError: If the text is corrupt.
        """
        try:
            return _SITE.validate_json(text)
        except ValidationError as problem:
            raise RoostError(
                f"site.json is damaged ({summarize_validation_error(problem)}): remove it and run "
                "`roost broker setup`; users and certificates are kept"
            ) from None


_SITE = TypeAdapter(SiteSettings)


def parse_host(text: str) -> str:
    """Normalize a host name or address to the form that certificates and resolvers use.

    Raises:
        UsageError: If the text is neither a host name nor an address.
    """
    host = text.removeprefix("[").removesuffix("]")
    name = host if _is_address(host) else _resolvable(host)
    if name is None:
        raise UsageError(
            f"--host {text!r} is not a host name or address: omit the scheme and port, as in "
            "roost.example or 192.168.1.5"
        )
    return name


def _resolvable(name: str) -> str | None:
    """Return a host name in its ASCII (IDNA) form, or None if it is invalid."""
    try:
        encoded = name.encode("idna").decode()
    except UnicodeError:
        return None
    return encoded if re.fullmatch(r"[A-Za-z0-9_.-]+", encoded) else None


def parse_listen_address(text: str) -> tuple[str, int]:
    """Parse `ADDRESS`, `ADDRESS:PORT` or `[IPV6]:PORT` into an address and a port.

    Raises:
        UsageError: If the address or port is invalid. Host names are rejected, because they
            may later resolve to another machine.
    """
    bare = text.removeprefix("[").partition("]")[0] if text.startswith("[") else None
    host, _, port = (bare, "", text.rpartition("]")[2].removeprefix(":")) if bare else _split(text)
    try:
        address = ipaddress.ip_address(host)
        number = int(port) if port else DEVICE_PORT
    except ValueError:
        raise UsageError(
            f"--listen {text!r} is not an IP address: use a form such as 0.0.0.0, 192.168.1.5 or "
            "192.168.1.5:8883 ([::]:8883 for IPv6)"
        ) from None
    if not 0 < number < 65534:  # noqa: PLR2004 - two more ports follow
        raise UsageError(f"--listen {text!r}: the port must be from 1 to 65533")
    return str(address), number


def _split(text: str) -> tuple[str, str, str]:
    return text.rpartition(":") if text.count(":") == 1 else (text, "", "")


def is_loopback(address: str) -> bool:
    """Return whether an address is a loopback address."""
    return ipaddress.ip_address(address).is_loopback


def local_addresses(listen: str) -> tuple[str, ...]:
    """Return the listen address, or all known addresses for a wildcard, and then the host name."""
    name = _resolvable(socket.gethostname())
    if listen not in WILDCARDS:
        return (listen, *([name] if name else []))
    addresses = [address for address in map(_address_towards, _ROUTE_PROBES) if address is not None]
    if not addresses:  # An isolated network has no default route.
        from roost.chassis.mqtt import discovery  # noqa: PLC0415 - takes long

        addresses = discovery.local_addresses(discovery.ALL)
    return tuple(dict.fromkeys([*addresses, *([name, f"{name}.local"] if name else [])]))


def refreshed_site_hosts(site: SiteSettings) -> tuple[str, ...]:
    """Return the site's hosts, updated if this machine's primary address has changed.

    The first host does not change if it is a name, was chosen with `--host` or `--listen`, or the
    certificate is external. Earlier hosts stay listed for devices that enrolled with them.
    """
    if site.chosen_hosts:
        return site.hosts
    own = local_addresses(site.listen)
    may_change = site.listen in WILDCARDS and _is_address(site.hosts[0])
    if not may_change or site.given_certificate or site.hosts[0] in own:
        return site.hosts
    return tuple(dict.fromkeys((*own, *site.hosts)))[:_MAX_HOSTS]


def _is_address(host: str) -> bool:
    try:
        ipaddress.ip_address(host)
    except ValueError:
        return False
    return True


def default_site_name() -> str:
    """Derive a site name that is valid in a certificate from this machine's host name."""
    plain = re.sub(r"[^A-Za-z0-9-]+", "-", socket.gethostname().partition(".")[0]).strip("-")
    return plain[:_NAME_CHARS] or "roost"


def site_name_from_host(host: str) -> str:
    """Return the site name for an external certificate: its host, or "" if that is not valid.

    The certificate covers `host`, so devices can find the site by that name at any address.
    """
    return host if re.fullmatch(SITE_PATTERN, host) else ""


def _address_towards(elsewhere: tuple[str, socket.AddressFamily]) -> str | None:
    """Return the local source address for a destination. Connecting over UDP sends nothing."""
    address, family = elsewhere
    with socket.socket(family, socket.SOCK_DGRAM) as probe:
        try:
            probe.connect((address, 9))
        except OSError:
            return None
        return str(probe.getsockname()[0])


def default_mosquitto_user(folder: Path) -> str | None:
    """Choose the user that Mosquitto runs as when root starts it.

    Returns:
        `mosquitto` if that user exists and can reach `folder`, otherwise `root`. None if the
        current user is not root.
    """
    if sys.platform == "win32" or os.geteuid() != 0:
        return None
    import pwd  # noqa: PLC0415 - Windows has none

    try:
        pwd.getpwnam("mosquitto")
    except KeyError:
        return "root"
    others_execute = 0o001
    parents = [parent for parent in folder.absolute().parents if parent.exists()]
    reachable = all(parent.stat().st_mode & others_execute for parent in parents)
    return "mosquitto" if reachable else "root"


def local_connect_address(listen: str) -> str:
    """Return the address at which local clients reach a listener, which may be a wildcard."""
    if listen and listen not in WILDCARDS:
        return listen
    return "::1" if ":" in listen else "127.0.0.1"
