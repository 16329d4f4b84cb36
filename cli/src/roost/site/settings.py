"""What a broker's folder is generated from."""

from __future__ import annotations

import ipaddress
import os
import re
import socket
import sys
from dataclasses import dataclass
from pathlib import Path

from pydantic import TypeAdapter, ValidationError
from roost.chassis.settings import SITE_PATTERN
from roost.client.errors import RoostError, UsageProblem
from roost.wire.message import describe

DEVICE_PORT = 8883
_NAME_CHARS = 48
_MOST_HOSTS = 16
WILDCARDS = ("0.0.0.0", "::")  # noqa: S104 - recognised, not bound
_ELSEWHERE = (("192.0.2.1", socket.AF_INET), ("2001:db8::1", socket.AF_INET6))


@dataclass(frozen=True)
class Site:
    """A broker that devices reach.

    Attributes:
        listen: Address of the listeners that demand TLS and credentials.
        port: For devices, viewers and services of other machines: user name is client id.
        people_port: For operators, who may have several connections at once.
        join_port: Where boards exchange their invitations (HTTPS).
        loopback_port: For this machine, without passwords; None: no such listener.
        hosts: Names and addresses that devices call this machine; the first is in invitations.
        prefix: Topic prefix, with its slash.
        workloads: Folder of workload bindings, from which rights follow.
        run_as: The user that mosquitto becomes when root starts it; None: whoever starts it.
        given_certificate: Whether the certificate came from elsewhere.
        name: The site's name: in its certificate, and told on the local network, so that boards
            find it wherever it is; empty: it has none.
        chosen_hosts: Whether somebody named the hosts, by ``--host``: then they stay.
        builtin_workloads: Folder of the bindings that `workloads` is added to; empty if none.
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

    @property
    def names(self) -> tuple[str, ...]:
        """All that the broker's certificate must be good for."""
        return tuple(dict.fromkeys(filter(None, (*self.hosts, self.name))))

    @property
    def url(self) -> str:
        """What devices connect to."""
        return f"mqtts://{bracketed(self.hosts[0])}:{self.port}"

    @property
    def people_url(self) -> str:
        """What operators connect to."""
        return f"mqtts://{bracketed(self.hosts[0])}:{self.people_port}"

    @property
    def service_url(self) -> str:
        """What services of this machine connect to."""
        return self.url if self.loopback_port is None else f"mqtt://127.0.0.1:{self.loopback_port}"

    @property
    def join_address(self) -> str:
        """HOST:PORT where invitations are exchanged."""
        return f"{bracketed(self.hosts[0])}:{self.join_port}"

    def dump(self) -> str:
        """The text of `site.json`."""
        return _SITE.dump_json(self, indent=1).decode() + "\n"

    @classmethod
    def parse(cls, text: str) -> Site:
        """Read what `dump` wrote.

        Raises:
            RoostError: it is damaged.
        """
        try:
            return _SITE.validate_json(text)
        except ValidationError as problem:
            raise RoostError(
                f"site.json is damaged ({describe(problem)}): remove it and run "
                "`roost broker setup`; users and certificates stay"
            ) from None


_SITE = TypeAdapter(Site)


def parse_host(text: str) -> str:
    """What devices call this machine, as certificates and resolvers have it.

    Raises:
        UsageProblem: it is neither a name nor an address.
    """
    host = text.removeprefix("[").removesuffix("]")
    name = host if _is_address(host) else _resolvable(host)
    if name is None:
        raise UsageProblem(
            f"--host {text!r} is no name or address: write it without scheme and port, such as "
            "roost.example or 192.168.1.5"
        )
    return name


def _resolvable(name: str) -> str | None:
    """A name in ASCII, as certificates have those of all scripts; None: it is none."""
    try:
        found = name.encode("idna").decode()
    except UnicodeError:
        return None
    return found if re.fullmatch(r"[A-Za-z0-9_.-]+", found) else None


def parse_listen(text: str) -> tuple[str, int]:
    """(address, port) of `ADDRESS` or `ADDRESS:PORT`; IPv6 with a port in brackets.

    Raises:
        UsageProblem: it is no address. A name is refused: it may mean another machine tomorrow.
    """
    bare = text.removeprefix("[").partition("]")[0] if text.startswith("[") else None
    host, _, port = (bare, "", text.rpartition("]")[2].removeprefix(":")) if bare else _split(text)
    try:
        address = ipaddress.ip_address(host)
        number = int(port) if port else DEVICE_PORT
    except ValueError:
        raise UsageProblem(
            f"--listen {text!r} is not an address of this machine: write 0.0.0.0, 192.168.1.5 or "
            "192.168.1.5:8883 ([::]:8883 for IPv6)"
        ) from None
    if not 0 < number < 65534:  # noqa: PLR2004 - two more ports follow
        raise UsageProblem(f"--listen {text!r}: the port must be from 1 to 65533")
    return str(address), number


def _split(text: str) -> tuple[str, str, str]:
    return text.rpartition(":") if text.count(":") == 1 else (text, "", "")


def is_loopback(address: str) -> bool:
    """Whether only this machine reaches an address."""
    return ipaddress.ip_address(address).is_loopback


def own_addresses(listen: str) -> tuple[str, ...]:
    """What devices may call this machine: the address listened on, or all that is known of it."""
    name = _resolvable(socket.gethostname())
    if listen not in WILDCARDS:
        return (listen, *([name] if name else []))
    found = [address for address in map(_address_towards, _ELSEWHERE) if address is not None]
    if not found:  # a network of boards alone leads nowhere else
        from roost.chassis import discovery  # noqa: PLC0415 - takes long

        found = discovery.own_addresses(discovery.ALL)
    return tuple(dict.fromkeys([*found, *([name, f"{name}.local"] if name else [])]))


def present_hosts(site: Site) -> tuple[str, ...]:
    """What devices call this machine now: its first address may be another one than before.

    A name, what somebody chose, be it only to listen on, and what a certificate from elsewhere is
    good for stay the first. Earlier ones remain, for boards that joined with them.
    """
    if site.chosen_hosts:
        return site.hosts
    own = own_addresses(site.listen)
    may_change = site.listen in WILDCARDS and _is_address(site.hosts[0])
    if not may_change or site.given_certificate or site.hosts[0] in own:
        return site.hosts
    return tuple(dict.fromkeys((*own, *site.hosts)))[:_MOST_HOSTS]


def _is_address(host: str) -> bool:
    try:
        ipaddress.ip_address(host)
    except ValueError:
        return False
    return True


def default_name() -> str:
    """A name for a new site: the machine's, as far as it can stand in a certificate."""
    plain = re.sub(r"[^A-Za-z0-9-]+", "-", socket.gethostname().partition(".")[0]).strip("-")
    return plain[:_NAME_CHARS] or "roost"


def name_by_host(host: str) -> str:
    """A name for a site whose certificate came from elsewhere; empty where it cannot have one.

    It is good for this host, and so boards can find it by that, wherever it is.
    """
    return host if re.fullmatch(SITE_PATTERN, host) else ""


def _address_towards(elsewhere: tuple[str, socket.AddressFamily]) -> str | None:
    """The address this machine would send from; asking sends nothing (UDP)."""
    address, family = elsewhere
    with socket.socket(family, socket.SOCK_DGRAM) as probe:
        try:
            probe.connect((address, 9))
        except OSError:
            return None
        return str(probe.getsockname()[0])


def default_user(folder: Path) -> str | None:
    """Who mosquitto becomes when root starts it: `mosquitto`, if it can get to its folder.

    Returns:
        None where root does not start it.
    """
    if sys.platform == "win32" or os.geteuid() != 0:
        return None
    import pwd  # noqa: PLC0415 - Windows has none

    try:
        pwd.getpwnam("mosquitto")
    except KeyError:
        return "root"
    others_may_pass = 0o001
    parents = [parent for parent in folder.absolute().parents if parent.exists()]
    reachable = all(parent.stat().st_mode & others_may_pass for parent in parents)
    return "mosquitto" if reachable else "root"


def reached_here(listen: str) -> str:
    """Where this machine reaches what listens at an address, which may be a wildcard."""
    if listen and listen not in WILDCARDS:
        return listen
    return "::1" if ":" in listen else "127.0.0.1"


def bracketed(host: str) -> str:
    """A host as URLs have it: an IPv6 address in brackets."""
    return f"[{host}]" if ":" in host else host
