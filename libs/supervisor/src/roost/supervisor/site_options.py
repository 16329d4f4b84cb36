"""Building a `SiteSettings` from command-line options."""

from dataclasses import dataclass
from pathlib import Path

from roost.client.errors import UsageError
from roost.site.broker_folder import BrokerFolder
from roost.site.settings import (
    DEVICE_PORT,
    SiteSettings,
    default_mosquitto_user,
    default_site_name,
    local_addresses,
    parse_host,
    parse_listen_address,
    refreshed_site_hosts,
    site_name_from_host,
)

_LOOPBACK_PORT = 1883


@dataclass(frozen=True)
class SiteOptions:
    """Requested broker settings. None means the previous value, or else the default.

    Attributes:
        listen: `ADDRESS[:PORT]`.
        hosts: The names and addresses by which devices reach this machine.
        loopback_port: The port for local clients, without passwords, or 0 for none.
        prefix: The topic prefix.
        workloads: The folder of workload bindings. Required for a new broker folder.
        builtin_workloads: The folder of the bindings that `workloads` extends; empty for none.
        run_as: The user that mosquitto switches to when started as root.
        resets_hosts: Whether to replace hosts that were chosen earlier with this machine's.
    """

    listen: str | None = None
    hosts: tuple[str, ...] = ()
    loopback_port: int | None = None
    prefix: str | None = None
    workloads: Path | None = None
    run_as: str | None = None
    builtin_workloads: str | None = None
    resets_hosts: bool = False


def resolve_site_settings(options: SiteOptions, folder: BrokerFolder) -> SiteSettings:
    """Fill in omitted broker options from the existing site settings, or with defaults.

    Raises:
        UsageError: If the listen address is missing or invalid, or takes the local clients' port.
    """
    before = folder.site() if folder.exists else None
    if options.listen is None and before is None:
        raise UsageError(
            "specify the address at which devices reach the broker: --listen ADDRESS[:PORT]"
        )
    listen, port = (
        parse_listen_address(options.listen)
        if options.listen is not None
        else (before.listen, before.port)  # type: ignore[union-attr] # one of them is there
    )
    same_address_site = before if before is not None and before.listen == listen else None
    if options.resets_hosts and before and before.chosen_hosts and not before.given_certificate:
        same_address_site = None
    loopback = options.loopback_port
    if loopback is None:
        loopback = before.loopback_port or 0 if before else _LOOPBACK_PORT
    if listen == "127.0.0.1" and port <= loopback <= port + 2:
        raise UsageError(
            f"--listen {listen}:{port} needs ports {port} to {port + 2}, but local clients without "
            f"a password use port {loopback}: choose another port, as in --listen "
            f"{listen}:{DEVICE_PORT if port != DEVICE_PORT else port + 3}"
        )
    workloads = options.workloads or (Path(before.workloads) if before else None)
    assert workloads is not None, "a new folder needs bindings to derive the ACL from"
    builtin = options.builtin_workloads
    if builtin is None:
        builtin = before.builtin_workloads if before else ""
    chosen = tuple(map(parse_host, options.hosts))
    hosts = (
        chosen
        or (same_address_site and refreshed_site_hosts(same_address_site))
        or local_addresses(listen)
    )
    is_external = before.given_certificate if before else False
    prefix = options.prefix if options.prefix is not None else before.prefix if before else ""
    return SiteSettings(
        listen=listen,
        port=port,
        people_port=port + 1,
        join_port=port + 2,
        loopback_port=loopback or None,
        hosts=hosts,
        prefix=prefix if not prefix or prefix.endswith("/") else prefix + "/",
        workloads=str(workloads),
        builtin_workloads=builtin,
        run_as=options.run_as or default_mosquitto_user(folder.paths.root),
        given_certificate=is_external,
        public_url=before.public_url if before else "",
        phones=before.phones if before else None,
        chosen_hosts=bool(options.hosts)
        or (same_address_site is not None and same_address_site.chosen_hosts),
        name=site_name_from_host(hosts[0])
        if is_external
        else (before.name if before else "") or default_site_name(),
    )
