"""Checks for the site's broker: configuration, certificates, network and upstream link."""

import ipaddress
import os
import re
import shutil
import socket
from collections.abc import Iterator, Sequence
from datetime import UTC, datetime, timedelta
from pathlib import Path

from roost.chassis.compose import is_in_compose_container
from roost.chassis.mqtt.mdns_records import BROKER, ServiceRecord
from roost.chassis.network.connector import open_connection
from roost.chassis.network.errors import TunnelError
from roost.client.errors import RoostError, UsageError
from roost.client.mqtt.reachability import is_port_open
from roost.doctor import disk_space, success_messages
from roost.doctor.device_permissions import check_generated_permissions
from roost.doctor.finding import (
    PROBLEM,
    WARNING,
    Finding,
    fault_finding,
    modified_at,
    passed_finding,
)
from roost.doctor.optional_rules import lacks_only_optional_rules
from roost.site.accounts.users import Role
from roost.site.broker import parse_broker_url
from roost.site.broker_config.mosquitto import (
    MosquittoRelease,
    detect_release,
    find_config_error,
    find_mosquitto,
    is_loopback_config,
)
from roost.site.broker_config.mosquitto_secure_config import render_secure_config
from roost.site.broker_folder import BrokerFolder, workload_topics
from roost.site.context import SiteContext
from roost.site.lockout import describe_restored_options, find_lockout
from roost.site.mdns import discover_brokers, format_discovered_broker
from roost.site.site_file import read_options
from roost.site.tls import certificates as certificates_
from roost.site.tls.certificate_renewal import RENEW_BEFORE, certificate_expiries
from roost.supervisor.upstream_link import UpstreamLink
from roost.wire.name_lists import abbreviate_names
from roost.wire.quantities import format_count

_REMOTE_TIMEOUT_S = 3.0
"""The connection timeout for a remote broker, which may be behind a slow link."""
_SPARE_BYTES = 1_000_000
_IPV6 = 6
LARGE_FLEET = 3_000
"""The number of devices from which per-device rules pause the broker noticeably."""
_MAX_NAMES_SHOWN = 20
_WRITTEN_WITHIN = timedelta(seconds=10)


def check_config(call: SiteContext) -> Iterator[Finding]:
    """Check that the installed Mosquitto accepts the broker's configuration."""
    program, folder = find_mosquitto(), BrokerFolder(call.state.broker)
    config = folder.paths.config
    if program is None or not config.exists() or folder.membership or folder.has_cluster:
        return
    yield from _check_manual_edits(folder, detect_release(program), call.state.option)
    error = find_config_error(program, config)
    if error is not None:
        remedy = "Rerun `roost broker setup` with the same options to rewrite it for this release"
        yield Finding("broker configuration", PROBLEM, f"{config}: {error} {remedy}")
    if (warning := detect_release(program).offline_queue_warning) is not None:
        yield Finding("broker", WARNING, warning)


def _check_manual_edits(
    folder: BrokerFolder, release: MosquittoRelease, option: str
) -> Iterator[Finding]:
    """Warn about configuration lines that were edited after Roost wrote the file."""
    config = folder.paths.config
    if not folder.exists or modified_at(config) - modified_at(folder.paths.site) < _WRITTEN_WITHIN:
        return
    try:
        actual = config.read_text(errors="replace").splitlines()
    except OSError:
        return  # It belongs to another user.
    if is_loopback_config(config):  # `check_lockout` reports the devices that this affects.
        return
    expected = render_secure_config(folder.site(), folder.paths, release).splitlines()
    changes = [
        *(f"`{line}` was added" for line in actual if line.strip() and line not in expected),
        *(f"`{line}` was removed" for line in expected if line and line not in actual),
    ]
    if changes:
        yield fault_finding(
            "broker configuration",
            "has been edited",
            f"If that was unintended, run `roost broker setup{option}` and restart the broker",
            since=modified_at(config),
            why=f"in {config} {abbreviate_names(changes, _MAX_NAMES_SHOWN)}",
            level=WARNING,
        )


def check_lockout(call: SiteContext) -> Iterator[Finding]:
    """Check that `roost up` opens the ports that the enrolled devices and paired phones need."""
    if (lockout := find_lockout(call.state)) is not None:
        yield Finding("listener", PROBLEM if call.state.running_pid() else WARNING, str(lockout))


def check_site_file(call: SiteContext) -> Iterator[Finding]:
    """Check that the next `roost up` can parse `roost.toml`, and that a restore lost no option."""
    if not os.access(call.state.site_file, os.R_OK) and os.access(call.state.site_file, os.F_OK):
        return  # It belongs to another user.
    try:
        read_options(call.state.site_file)
    except UsageError as error:
        yield Finding("site file", PROBLEM, str(error))
    if (warning := describe_restored_options(call.state)) is not None:
        yield Finding("site file", WARNING, warning)


def check_permissions(call: SiteContext) -> Iterator[Finding]:
    """Check that the broker's password and ACL files match its users and workloads."""
    folder = BrokerFolder(call.state.broker)
    try:
        modified = folder.modified_auth_files() if folder.exists else []
        changed = [file for file in modified if not lacks_only_optional_rules(folder, file)]
        texts = [file.read_text(errors="replace") for file in changed if file.exists()]
    except OSError:
        return  # They belong to another user.
    if folder.exists and not folder.paths.is_team and not folder.has_cluster:
        yield from _check_per_device_rules(folder)
    outdated = [*check_generated_permissions(folder, call.state.option)] if folder.exists else []
    yield from outdated
    command = "cluster" if folder.has_cluster else "setup"
    if modified and not changed:
        yield fault_finding(
            "broker ACL",
            "has no rules for the topics that this release added",
            f"Restart `roost up`, or run `roost broker {command}{call.state.option}` if you run "
            "the services yourself",
            why="an earlier release generated it",
            level=WARNING,
        )
    if changed and not outdated:
        # An ACL with patterns admits devices that it does not name.
        listings = [text for text in texts or [""] if "\npattern " not in text]
        mentioned = [set(re.findall(r"[\w.-]+", text)) for text in listings]
        devices = folder.users().names_with_role(Role.DEVICE)
        names = [name for name in devices if any(name not in words for words in mentioned)]
        locked_out = f", and locks out {abbreviate_names(names, _MAX_NAMES_SHOWN)}" if names else ""
        yield fault_finding(
            "broker",
            f"has the wrong passwords or permissions{locked_out},",
            f"Run `roost broker {command}{call.state.option}` to rewrite them, then restart the "
            "proplets that it rejected",
            since=max(map(modified_at, changed)),
            why=f"{', '.join(map(str, changed))} do not match its users and workloads",
        )


def _check_per_device_rules(folder: BrokerFolder) -> Iterator[Finding]:
    """Warn about avoidable ACL rules that a large site repeats for each device."""
    site, users = folder.site(), folder.users()
    if (count := len(users.names_with_role(Role.DEVICE))) < LARGE_FLEET:
        return
    remedies = ["Run `roost device phone restrict`"] if site.phones is None else []
    if topics := folder.auth_files(site, users, workload_topics(site)).per_device_topics():
        remedies.append(
            f"Disable the bindings that use {', '.join(topics)}, each with an empty file of the "
            f"same name in {site.workloads}, and run `roost workload reload`"
        )
    if remedies:
        cause = f"reloads rules for each of {count:,} devices, so it pauses at every enrollment"
        yield fault_finding("broker", cause, ". ".join(remedies), level=WARNING)


def check_broker_disk_space(call: SiteContext) -> Iterator[Finding]:
    """Check that the broker has room to save its database, which may be on a separate disk."""
    folder = BrokerFolder(call.state.broker).paths.store
    file = folder / "mosquitto.db"
    if not folder.is_dir():
        return
    saved = file if file.exists() else folder
    free = shutil.disk_usage(folder).free
    if free < saved.stat().st_size + _SPARE_BYTES:  # It writes a new copy first.
        yield fault_finding(
            "broker's store",
            "cannot be saved, and has not been saved",
            f"{disk_space.suggest_disk_fix(folder, is_full=True)}. Until then, restarting the "
            "broker loses its queued messages",
            since=modified_at(saved),
            why=f"{free // 1_000_000} MB are free at {folder}",
        )


def check_invitation_address(call: SiteContext) -> Iterator[Finding]:
    """Check that this machine still has the IP address that invitations point to."""
    folder = BrokerFolder(call.state.broker)
    if not folder.exists or folder.membership or folder.has_cluster:  # A balancer has the address.
        return
    if is_in_compose_container():  # Its host has the address.
        return
    site = folder.site()
    try:
        family = (
            socket.AF_INET6
            if ipaddress.ip_address(site.hosts[0]).version == _IPV6
            else socket.AF_INET
        )
        with socket.socket(family, socket.SOCK_DGRAM) as probe:
            probe.bind((site.hosts[0], 0))
    except ValueError:
        return  # It is a hostname.
    except OSError:
        yield fault_finding(
            "invitations",
            f"point to {site.hosts[0]}",
            "Unless a router forwards that address here, set the right one with `roost broker "
            "setup --host ADDRESS`, or the same option of `roost up --listen`",
            since=modified_at(folder.paths.site),
            why="no interface of this machine has that address",
            level=WARNING,
        )


def check_key_certificates(call: SiteContext) -> Iterator[Finding]:
    """Warn about devices that are waiting for a key certificate."""
    folder = BrokerFolder(call.state.broker)
    if not folder.exists:
        return
    waiting = [user.name for user in folder.users().by_name.values() if user.asked]
    if waiting:
        yield fault_finding(
            "cards",
            f"no key certificate for {', '.join(waiting)}, so other devices will not join a "
            f"secure sum with {'it' if len(waiting) == 1 else 'them'}",
            f"If these devices are yours, run `roost device certify {' '.join(waiting)}`",
            level=WARNING,
        )


def check_certificates(call: SiteContext) -> Iterator[Finding]:
    """Check that the broker's certificates are intact and not about to expire."""
    now, paths = datetime.now(UTC), BrokerFolder(call.state.broker).paths
    remedies = {
        paths.certificate: "Run `roost broker renew` to issue a new one",
        paths.ca_file: "Run `roost site restore BACKUP --state OTHER` and copy it from there",
    }
    damaged = [file for file in remedies if file.exists() and not _is_certificate(file)]
    for file in damaged:
        cause = "is damaged, so devices cannot trust the broker"
        yield fault_finding(f"certificate {file}", cause, remedies[file], since=modified_at(file))
    for expiry in () if damaged else certificate_expiries(paths):
        remaining = expiry.at - now
        if remaining < timedelta(0):
            yield Finding(expiry.what, PROBLEM, f"expired {expiry.at:%Y-%m-%d}: {expiry.fix}")
        elif remaining < RENEW_BEFORE:
            soon = format_count(remaining.days, "day")
            message = f"expires {expiry.at:%Y-%m-%d}, in {soon}: {expiry.fix}"
            yield Finding(expiry.what, WARNING, message)
        else:
            yield passed_finding(
                expiry.what, success_messages.CERTIFICATE, at=expiry.at, days=remaining.days
            )


def _is_certificate(file: Path) -> bool:
    try:
        certificates_.valid_until(file.read_bytes())
    except ValueError:
        return False
    return True


def check_local_network() -> Iterator[Finding]:
    """List the brokers and bridges advertised on the local network, and detect duplicates."""
    try:
        sightings = discover_brokers()
    except RoostError as error:
        level = PROBLEM if isinstance(error, UsageError) else WARNING
        yield Finding("local network", level, str(error))
        return
    if rivals := _rival_servers(sightings):
        yield fault_finding(
            "local network",
            "another server uses this site's name: "
            f"{'; '.join(map(format_discovered_broker, rivals))}",
            "permanently stop all but one of them, then restart the devices that stay offline; do "
            "not revoke those",
            why="a restored backup and its original both run, so devices connect to either one",
        )
        return
    advertised = [format_discovered_broker(sighting) for sighting in sightings]
    none = "no broker is advertised; `roost up --listen` advertises one"
    yield passed_finding(
        "local network", success_messages.LOCAL_NETWORK, found="; ".join(advertised) or none
    )


def _rival_servers(sightings: Sequence[ServiceRecord]) -> list[ServiceRecord]:
    """Return discovered brokers that have the same site name and CA as another broker."""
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


def check_upstream(call: SiteContext) -> Iterator[Finding]:
    """Check the link to the upstream Roost whose rounds this site takes part in."""
    location = UpstreamLink(call.state).name_and_broker()
    if location is None:
        return
    name, url = location
    if (tunnel := UpstreamLink(call.state).find_tunnel()) is not None:
        try:
            open_connection(parse_broker_url(url)[1:], _REMOTE_TIMEOUT_S, tunnel).close()
        except TunnelError as error:
            yield Finding("upstream", WARNING, str(error))
        else:
            yield passed_finding("upstream", success_messages.UPSTREAM, url=tunnel.url, name=name)
    elif is_reachable(url, _REMOTE_TIMEOUT_S):
        yield passed_finding("upstream", success_messages.UPSTREAM, url=url, name=name)
    else:
        yield Finding(
            "upstream",
            WARNING,
            f"{url} is unreachable; this site continues on its own, and rejoins as {name} when it "
            "is back",
        )


def is_reachable(url: str, timeout_s: float = 0.5) -> bool:
    """Return whether a broker URL accepts TCP connections."""
    try:
        _, host, port = parse_broker_url(url)
    except UsageError:
        return False
    return is_port_open(host, port, timeout_s)
