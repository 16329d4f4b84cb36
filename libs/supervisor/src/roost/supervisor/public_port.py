"""`roost up --public-url`: the options, listening socket and process of the gateway."""

import errno
import os
import socket
import ssl
import sys
from collections.abc import Mapping
from dataclasses import dataclass
from datetime import UTC, datetime
from ipaddress import ip_address
from pathlib import Path

from roost.chassis.network.route import format_address, normalize_public_url, split_origin
from roost.client.errors import NoBroker, UsageError
from roost.site.broker_folder import BrokerFolder
from roost.site.gateway.certificate import PublicCertificate
from roost.site.gateway.config import Address, GatewayConfig
from roost.site.ports import find_port_owner
from roost.site.settings import local_connect_address, parse_listen_address
from roost.supervisor.processes.child_process import ProcessSpec

_BACKLOG = 1024


@dataclass(frozen=True)
class PublicPort:
    """The options of a site's public URL.

    Attributes:
        url: The URL that devices and browsers use.
        address: The address and port that the gateway listens on.
        uses_tls: False behind a reverse proxy that terminates TLS.
        certificate: The certificate chain and key files, or None to use the site's.
    """

    url: str
    address: Address
    uses_tls: bool = True
    certificate: tuple[Path, Path] | None = None

    @property
    def has_own_certificate(self) -> bool:
        """Whether browsers see a certificate other than the site's."""
        return self.certificate is not None or not self.uses_tls

    @property
    def description(self) -> str:
        """The startup message."""
        text = f"public URL: {self.url}, served on {format_address(*self.address)}"
        if not self.uses_tls:
            return f"{text} as plain HTTP, which only your reverse proxy should reach"
        if self.certificate is None:
            return f"{text} with the site's certificate; for browsers, specify --public-cert"
        return text


def parse_public_options(
    url: str | None, listen: str | None, cert: Path | None, key: Path | None, *, site: str | None
) -> PublicPort | None:
    """Validate the `--public-*` options, given `--listen` as `site`. Return None if none is set.

    Raises:
        UsageError: If they are invalid, incomplete or contradictory.
    """
    if url is None:
        if listen or cert or key:
            raise UsageError("--public-listen, --public-cert and --public-key require --public-url")
        return None
    try:
        url = normalize_public_url(url)
    except ValueError as error:
        raise UsageError(f"--public-url is invalid: {error}") from None
    if site is None:
        raise UsageError("--public-url requires --listen, as in --listen 0.0.0.0")
    if (cert is None) != (key is None):
        raise UsageError("--public-cert and --public-key must be used together")
    scheme, host, port = "https", parse_listen_address(site)[0], split_origin(url)[2]
    if listen is not None:
        try:
            scheme, host, port = split_origin(listen)
            ip_address(host)
        except ValueError:
            raise UsageError(
                f"--public-listen {listen!r} must be a URL with an IP address: "
                "http://127.0.0.1:8880 behind a reverse proxy, or https://0.0.0.0:8443"
            ) from None
    if scheme == "http" and cert is not None:
        raise UsageError(f"--public-cert is unused with --public-listen {listen}: use https://")
    files = (cert.absolute(), key.absolute()) if cert and key else None
    return PublicPort(url, (host, port), scheme == "https", files)


def public_url_warning(folder: BrokerFolder, public: PublicPort | None) -> str | None:
    """Return a warning if the last run had a public URL that this run omits or changes."""
    url = folder.site().public_url
    if not url or (public is not None and public.url == url):
        return None
    return (
        f"devices, phones and users that connect through {url} need that URL; to serve it again, "
        f"restart with --public-url {url}"
    )


def configure_gateway(
    public: PublicPort,
    folder: BrokerFolder,
    dashboard: Address | None,
    bridge: Mapping[str, str] | None,
) -> GatewayConfig:
    """Choose the gateway's destinations and certificate.

    Args:
        public: The options.
        folder: The broker directory.
        dashboard: The dashboard's listener that requires tokens, or None if it is disabled.
        bridge: The phone bridge's settings, or None if it is disabled.

    Raises:
        UsageError: If two of the site's ports are the same, or the certificate is unusable.
    """
    site, paths = folder.site(), folder.paths
    phones = None
    if bridge is not None:
        phones = local_connect_address(bridge["ROOST_PHONE_HOST"]), int(bridge["ROOST_PHONE_PORT"])
    ports = [site.port, site.people_port, site.join_port, *(phones[1:] if phones else ())]
    if site.loopback_port in ports:
        raise UsageError(
            f"port {site.loopback_port} needs no password on this machine, so --public-url cannot "
            "forward to it: choose another --port"
        )
    if public.address[1] in (*ports, site.loopback_port):
        raise UsageError(f"Roost already uses port {public.address[1]}: choose another public port")
    local = local_connect_address(site.listen)
    broker = local if folder.membership is None and site.cluster is None else site.hosts[0]
    external = (paths.certificate, paths.certificate_key) if site.given_certificate else None
    config = GatewayConfig(
        url=public.url,
        site=paths.root,
        uses_tls=public.uses_tls,
        certificate=public.certificate or external,
        brokers=((broker, site.port), (broker, site.people_port)),
        enrollment=(local, site.join_port),
        dashboard=dashboard,
        bridge=phones,
    )
    try:
        if config.uses_tls:
            PublicCertificate(config, datetime.now(UTC))
    except ssl.SSLError as error:
        raise UsageError(
            "--public-cert and --public-key must be a PEM certificate chain and its key, without "
            "a passphrase"
        ) from error
    except OSError as error:
        raise UsageError(f"cannot read the public URL's certificate or key: {error}") from error
    return config


def gateway_program(public: PublicPort, config: GatewayConfig) -> ProcessSpec:
    """Open the public port for the life of this process, and return the process that serves it.

    Raises:
        NoBroker: If the port is unavailable.
    """
    host, port = public.address
    family = socket.AF_INET6 if ":" in host else socket.AF_INET
    try:
        descriptor = socket.create_server(
            public.address, family=family, backlog=_BACKLOG, dualstack_ipv6=host == "::"
        ).detach()
    except OSError as error:
        holder = find_port_owner(port)
        reason = f"it is in use by {holder}" if holder else os.strerror(error.errno or 0)
        if error.errno == errno.EACCES and not holder:
            reason += " (a port below 1024 needs the capability CAP_NET_BIND_SERVICE)"
        raise NoBroker(
            f"cannot listen on {format_address(host, port)} for --public-url: {reason}. Choose "
            "another port or, behind a reverse proxy, add --public-listen http://127.0.0.1:8880",
            port=port,
        ) from error
    argv = (sys.executable, "-m", "roost.site.gateway", str(descriptor), config.model_dump_json())
    return ProcessSpec("gateway", argv, inherits=(descriptor,))
