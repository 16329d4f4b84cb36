"""The broker that devices reach: its configuration, certificates and network; the site above."""

import ipaddress
import re
import shutil
import socket
from collections.abc import Iterator, Sequence
from datetime import UTC, datetime, timedelta
from pathlib import Path

from roost.chassis.sighting import BROKER, Sighting
from roost.cli import success
from roost.cli.broker import parse_url
from roost.cli.checks import room
from roost.cli.checks.finding import PROBLEM, WARNING, Finding, changed_at, fault, ok
from roost.cli.errors import CliError, UsageProblem
from roost.cli.options import Call
from roost.cli.upstream.settings import Upstream
from roost.client.finding import is_open
from roost.client.words import counted
from roost.site import certificates as certificates_
from roost.site.configuration import secured_config
from roost.site.folder import BrokerFolder
from roost.site.mosquitto import Release, find_mosquitto, refusal, release_of
from roost.site.nearby import seen, seen_text
from roost.site.trust import RENEW_BEFORE, expiries
from roost.site.users import Role
from roost.wire.names import some

#: A connection over a slow line takes so long.
_FAR_S = 3.0
_SPARE_BYTES = 1_000_000
_V6 = 6
_NAMED = 20
_WRITTEN_WITHIN = timedelta(seconds=10)


def site(call: Call) -> Iterator[Finding]:
    """Whether the installed mosquitto takes the configuration of a broker that devices reach."""
    program, folder = find_mosquitto(), BrokerFolder(call.state.broker)
    config = folder.paths.config
    if program is None or not config.exists():
        return
    yield from _edited(folder, release_of(program), call.state.option)
    why = refusal(program, config)
    if why is not None:
        cure = "`roost broker setup`, with the options of before, writes it for this release"
        yield Finding("broker configuration", PROBLEM, f"{config}: {why} {cure}")
    if (lost := release_of(program).forgets) is not None:
        yield Finding("broker", WARNING, lost)


def _edited(folder: BrokerFolder, release: Release, option: str) -> Iterator[Finding]:
    """Lines of the configuration that somebody changed after Roost had written it."""
    config = folder.paths.config
    if not folder.exists or changed_at(config) - changed_at(folder.paths.site) < _WRITTEN_WITHIN:
        return
    try:
        found = config.read_text(errors="replace").splitlines()
    except OSError:
        return  # it is another user's
    written = secured_config(folder.site(), folder.paths, release).splitlines()
    changes = [
        *(f"`{line}` is new" for line in found if line.strip() and line not in written),
        *(f"`{line}` is gone" for line in written if line and line not in found),
    ]
    if changes:
        yield fault(
            "broker configuration",
            "is not what Roost wrote",
            f"Unless that was meant: `roost broker setup{option}`, and start the broker again",
            since=changed_at(config),
            why=f"in {config} {some(changes, _NAMED)}",
            level=WARNING,
        )


def rights(call: Call) -> Iterator[Finding]:
    """Whether the broker lets in who was invited: its files may be older copies, or edited."""
    folder = BrokerFolder(call.state.broker)
    try:
        changed = folder.changed_by_others() if folder.exists else []
        texts = [each.read_text(errors="replace") for each in changed if each.exists()]
    except OSError:
        return  # they are another user's
    if changed:
        named = set.intersection(*(set(re.findall(r"[\w.-]+", text)) for text in texts or [""]))
        names = [name for name in folder.users().named(Role.DEVICE) if name not in named]
        shut_out = f", and shuts out {some(names, _NAMED)}" if names else ""
        yield fault(
            "broker",
            f"has other passwords or rights than it should{shut_out},",
            f"`roost broker setup{call.state.option}` writes them anew; then start the proplets "
            "again that it refused",
            since=max(map(changed_at, changed)),
            why=f"{', '.join(map(str, changed))} do not follow from its users and workloads",
        )


def store(call: Call) -> Iterator[Finding]:
    """Whether the broker can save what it keeps, which may be on a disk of its own."""
    folder = BrokerFolder(call.state.broker).paths.store
    file = folder / "mosquitto.db"
    if not folder.is_dir():
        return
    saved = file if file.exists() else folder
    free = shutil.disk_usage(folder).free
    if free < saved.stat().st_size + _SPARE_BYTES:  # it writes a new file before the old one goes
        yield fault(
            "broker's store",
            "cannot be saved, and has not been",
            f"{room.cure(folder, is_full=True)}. Until then a restart of the broker loses what "
            "waits there",
            since=changed_at(saved),
            why=f"{free // 1_000_000} MB are free at {folder}",
        )


def addresses(call: Call) -> Iterator[Finding]:
    """Whether invitations name an address that this machine still has."""
    folder = BrokerFolder(call.state.broker)
    if not folder.exists:
        return
    site = folder.site()
    try:
        family = (
            socket.AF_INET6
            if ipaddress.ip_address(site.hosts[0]).version == _V6
            else socket.AF_INET
        )
        with socket.socket(family, socket.SOCK_DGRAM) as probe:
            probe.bind((site.hosts[0], 0))
    except ValueError:
        return  # a name
    except OSError:
        yield fault(
            "invitations",
            f"name {site.hosts[0]}",
            "Unless a router leads from there to here, name the right one: `roost broker setup "
            "--host ADDRESS`, or the same option of `roost up --listen`",
            since=changed_at(folder.paths.site),
            why="no interface of this machine has that address",
            level=WARNING,
        )


def cards(call: Call) -> Iterator[Finding]:
    """Whether boards wait for somebody to vouch for their keys."""
    folder = BrokerFolder(call.state.broker)
    if not folder.exists:
        return
    waiting = [user.name for user in folder.users().by_name.values() if user.asked]
    if waiting:
        yield fault(
            "cards",
            f"nobody has vouched for {', '.join(waiting)}, so other boards take part in no private "
            f"sum with {'it' if len(waiting) == 1 else 'them'}",
            f"If these are yours, `roost proplet vouch {' '.join(waiting)}`",
            level=WARNING,
        )


def certificates(call: Call) -> Iterator[Finding]:
    """When the certificates of a broker that devices reach end."""
    now, paths = datetime.now(UTC), BrokerFolder(call.state.broker).paths
    cures = {
        paths.certificate: "`roost broker renew` makes a new one",
        paths.authority: "`roost restore BACKUP --state OTHER` has it: copy it from there",
    }
    damaged = [file for file in cures if file.exists() and not _is_certificate(file)]
    for file in damaged:
        cause = "is damaged, so devices cannot trust the broker"
        yield fault(f"certificate {file}", cause, cures[file], since=changed_at(file))
    for each in () if damaged else expiries(paths):
        left = each.at - now
        if left < timedelta(0):
            yield Finding(each.what, PROBLEM, f"ended {each.at:%Y-%m-%d}: {each.cure}")
        elif left < RENEW_BEFORE:
            soon = counted(left.days, "day")
            found = f"ends {each.at:%Y-%m-%d}, in {soon}: {each.cure}"
            yield Finding(each.what, WARNING, found)
        else:
            yield ok(each.what, success.CERTIFICATE, at=each.at, days=left.days)


def _is_certificate(file: Path) -> bool:
    try:
        certificates_.expires(file.read_bytes())
    except ValueError:
        return False
    return True


def network() -> Iterator[Finding]:
    """Brokers and bridges that say on the local network that they are there."""
    try:
        sightings = seen()
    except CliError as problem:
        level = PROBLEM if isinstance(problem, UsageProblem) else WARNING
        yield Finding("local network", level, str(problem))
        return
    if rivals := _rival_servers(sightings):
        yield fault(
            "local network",
            f"another server uses this site's name: {'; '.join(map(seen_text, rivals))}",
            "permanently stop all but one of them, then restart the devices that stay offline; do "
            "not revoke those",
            why="a restored backup and its original both run, so devices connect to either one",
        )
        return
    found = [seen_text(each) for each in sightings]
    none = "no broker is advertised; `roost up --listen` does that"
    yield ok("local network", success.LOCAL_NETWORK, found="; ".join(found) or none)


def _rival_servers(sightings: Sequence[Sighting]) -> list[Sighting]:
    """Return the brokers that share their site name and certificate authority with another."""
    brokers = [sighting for sighting in sightings if sighting.kind == BROKER]
    return [
        one
        for one in brokers
        if any(
            one.site == other.site
            and not set(one.authorities).isdisjoint(other.authorities)
            and (one.port != other.port or set(one.addresses).isdisjoint(other.addresses))
            for other in brokers
            if other is not one
        )
    ]


def upstream(call: Call) -> Iterator[Finding]:
    """The line to the Roost in whose rounds this whole site takes part."""
    there = Upstream(call.state).where()
    if there is None:
        return
    name, url = there
    if is_there(url, _FAR_S):
        yield ok("upstream", success.UPSTREAM, url=url, name=name)
    else:
        yield Finding(
            "upstream",
            WARNING,
            f"{url} does not answer: this site works on alone, and takes part as {name} again "
            "when it does",
        )


def is_there(url: str, timeout_s: float = 0.5) -> bool:
    """Whether something takes connections at a broker's address."""
    try:
        _, host, port = parse_url(url)
    except UsageProblem:
        return False
    return is_open(host, port, timeout_s)
