"""Locating the broker, at its configured address or through mDNS on the local network."""

import json
import socket
import ssl
import subprocess
import sys
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Final

from roost.chassis.logs import get_logger
from roost.chassis.mqtt.ca_rotation import UntrustedCAError, fingerprints
from roost.chassis.mqtt.fallback_addresses import known_addresses
from roost.chassis.mqtt.mdns_records import BrokerNotFoundError, ServiceRecord, select_brokers
from roost.chassis.mqtt.tls import wrong_clock_hint
from roost.chassis.network.connector import open_connection
from roost.chassis.network.errors import TunnelError
from roost.chassis.settings import BrokerSettings, format_url_host

BROWSE_S: Final = 1.5
OFF: Final = "off"
_PROCESS_S: Final = 30.0
_SHOWN: Final = 8

Browse = Callable[[str], Sequence[ServiceRecord]]
"""A function that browses for advertised services on the given interfaces."""


def discover_services(interfaces: str) -> list[ServiceRecord]:
    """Return the services advertised on the local network, browsing in a subprocess.

    Raises:
        BrokerNotFoundError: If browsing fails, for example because the interface does not exist.
    """
    if interfaces == OFF:
        return []
    argv = [sys.executable, "-m", "roost.chassis.mqtt.discovery", interfaces, str(BROWSE_S)]
    try:
        result = subprocess.run(  # noqa: S603 - ourselves
            argv, capture_output=True, text=True, timeout=_PROCESS_S, check=False
        )
    except (OSError, subprocess.TimeoutExpired) as error:
        raise BrokerNotFoundError(f"cannot discover brokers: {error}") from error
    if result.returncode:
        lines = result.stderr.strip().splitlines() or ["no reason given"]
        raise BrokerNotFoundError(
            f"cannot discover brokers with ROOST_MDNS={interfaces}: {lines[-1]}"
        )
    return [_read(json.loads(line)) for line in result.stdout.splitlines()]


def _read(fields: dict[str, object]) -> ServiceRecord:
    lists = {name: tuple(value) for name, value in fields.items() if isinstance(value, list)}
    return ServiceRecord(**{**fields, **lists})  # type: ignore[arg-type] # as it was dumped


class BrokerLocator:
    """A connector that tries the broker's known addresses, then falls back to discovery.

    Attributes:
        server_name: The name that the last dialed broker's certificate must be valid for.
    """

    def __init__(self, settings: BrokerSettings, look: Browse = discover_services) -> None:
        """Start with the configured address, if any, followed by the stored fallback addresses.

        Args:
            settings: The broker settings.
            look: Browses for advertised services.
        """
        self._settings, self._look = settings, look
        has_address = not settings.uses_discovery
        self._home = [(settings.host, settings.port)] if has_address else []
        self._home += [
            address for address in known_addresses(settings) if address not in self._home
        ]
        self._places = list(self._home)
        self._is_home_distrusted = False
        self._said: str | None = None
        self._tunnel_failure: str | None = None
        self._log = get_logger()
        self.server_name = settings.server_name

    def dial(self, timeout_s: float) -> socket.socket:
        """Connect to the broker's most likely address. After a failure, the next call moves on.

        Raises:
            OSError: If the connection fails.
            BrokerNotFoundError: If there is no address to try.
        """
        tunnel = self._settings.tunnel
        if tunnel is not None:  # The public URL is the only route, so nothing is discovered.
            self._places = self._home[:1]
        elif not self._places:
            self._places = self._find()
        address = self._places[0]
        try:
            sock = open_connection(address, timeout_s, tunnel)
        except OSError as error:
            self.discard_address(error)
            raise
        self._tunnel_failure = None
        self.server_name = self._settings.site or address[0]
        return sock

    def discard_address(self, error: OSError) -> None:
        """Discard the last dialed address, and log the error if certificate verification failed."""
        address = self._places.pop(0)
        if [address] == self._home[:1]:
            self._is_home_distrusted = isinstance(error, ssl.SSLCertVerificationError)
        if isinstance(error, TunnelError) and str(error) != self._tunnel_failure:
            self._tunnel_failure = str(error)
            self._log.error("broker.not_found", why=str(error))
        if isinstance(error, ssl.SSLCertVerificationError):
            self._log_once(
                "broker.distrusted",
                f"cannot verify the broker at {_format_address(*address)}: {error.verify_message}. "
                + (wrong_clock_hint(error) or self._certificate_hint()),
            )

    def _certificate_hint(self) -> str:
        authority = self._settings.ca_file or "the system trust store"
        return (
            f"Its certificate must be valid for {self.server_name} and signed by a CA in "
            f"{authority}"
        )

    def _find(self) -> list[tuple[str, int]]:
        try:
            brokers = _matching_brokers(self._settings, self._look)
        except BrokerNotFoundError as error:
            if not self._home:
                self._log_once("broker.not_found", str(error))
                raise
            if not self._is_home_distrusted:  # Otherwise it responded, and the cause is logged.
                home = _format_address(*self._home[0])
                why = f"cannot reach the broker at {home}; retrying. If it has moved: {error}"
                self._log_once("broker.not_found", why)
            return list(self._home)
        self._said = None
        advertised = dict.fromkeys(
            (address, broker.port) for broker in brokers for address in broker.addresses
        )
        self._log.info("broker.found", site=brokers[0].site, at=[*advertised][:_SHOWN])
        others = [candidate for candidate in advertised if candidate not in self._home]
        # Interleave known addresses, since anyone can advertise a long list of dead ones.
        return [candidate for other in others for candidate in (other, *self._home)] or list(
            advertised
        )

    def _log_once(self, event: str, why: str) -> None:
        """Log an error, unless it repeats the previous one."""
        if why != self._said:
            self._said = why
            self._log.error(event, why=why)


def _format_address(host: str, port: int) -> str:
    return f"{format_url_host(host)}:{port}"


def discover_broker_url(settings: BrokerSettings, look: Browse = discover_services) -> str:
    """Discover the broker and return its URL.

    Raises:
        BrokerNotFoundError: If no broker matches, or several do.
    """
    broker = _matching_brokers(settings, look)[0]
    return f"mqtts://{broker.addresses[0]}:{broker.port}"


def _matching_brokers(settings: BrokerSettings, look: Browse) -> list[ServiceRecord]:
    """Return the brokers advertised over mDNS that match the connection settings.

    Raises:
        BrokerNotFoundError: If none matches, the match is ambiguous, or a password is set without a
            CA file or site to authenticate the broker.
    """
    if settings.password is not None and settings.ca_file is None and settings.site is None:
        raise BrokerNotFoundError(
            "broker discovery needs ROOST_CA_FILE or ROOST_SITE: without either, the password "
            "could be sent to any broker that responds"
        )
    return select_brokers(
        look(settings.mdns), settings.site, read_ca_fingerprints(settings.ca_file)
    )


def read_ca_fingerprints(file: Path | None) -> list[str]:
    """Return the hex SHA-256 of each certificate in a PEM file, or none if it is unreadable."""
    if file is None:
        return []
    try:
        return fingerprints(file.read_text("ascii"))
    except (OSError, ValueError, UntrustedCAError):
        return []  # The error is reported when the connection is made.
