"""Rotation of the broker's certificate authority (CA) on a device.

A device trusts the CA it enrolled with. Before that CA expires, the device fetches its successor
from the broker's host, over TLS verified by the current CA. The successor is trusted once a second
connection, verified by the successor alone, also succeeds. The old CA stays trusted until it
expires, so the device can connect whichever certificate the broker presents.
"""

import hashlib
import http.client
import random
import ssl
import threading
from collections.abc import Callable
from contextlib import suppress
from typing import Final

from roost.chassis.errors import TLSConfigError
from roost.chassis.files import write_atomic
from roost.chassis.logs import get_logger
from roost.chassis.mqtt.fallback_addresses import known_addresses, store_addresses
from roost.chassis.mqtt.tls import add_trusted_cas, new_context, tls_context
from roost.chassis.network.connector import open_connection
from roost.chassis.settings import BrokerSettings

CA_PATH: Final = "/v1/ca.pem"
ADDRESSES_PATH: Final = "/v1/addresses"
CARD_PATH: Final = "/v1/card"
POLL_INTERVAL_S: Final = 6 * 3600.0
FIRST_POLL_DELAY_S: Final = (5.0, 60.0)
"""The range of the random delay before the first check, so that devices do not poll together."""
_TIMEOUT_S: Final = 15.0
_MAX_RESPONSE_BYTES: Final = 65_536
_OK: Final = 200
_MAX_TRUSTED_CAS: Final = 4
_SEQUENCE: Final = b"\x30"  # the first byte of every DER certificate
_BEGIN, _END = "-----BEGIN CERTIFICATE-----", "-----END CERTIFICATE-----"


class UntrustedCAError(Exception):
    """The broker's host did not return a trustworthy CA. The message gives the reason."""


class CAWatcher:
    """A thread that polls for a new CA and fallback addresses, at startup and every 6 hours."""

    def __init__(
        self,
        settings: BrokerSettings,
        peer: Callable[[], tuple[str, int] | None],
        rng: random.Random,
    ) -> None:
        """Initialize the watch without starting it.

        Args:
            settings: The currently trusted CA and the enrollment port to poll.
            peer: Returns the broker's address and port, or None while disconnected.
            rng: The source of jitter, which spreads out the requests of many devices.
        """
        self._settings, self._peer, self._rng = settings, peer, rng
        self._is_enrolled = bool(settings.join_port and settings.ca_file and settings.tls)
        self._polling = threading.Lock()
        self._ended = threading.Event()
        self._thread = threading.Thread(target=self._run, name="authority", daemon=True)

    def start(self) -> None:
        """Start polling for a new CA, if TLS, a CA file and an enrollment port are configured."""
        if self._is_enrolled:
            self._thread.start()

    def stop(self) -> None:
        """Stop polling, without interrupting a request in progress."""
        self._ended.set()

    def _run(self) -> None:
        pause = self._rng.uniform(*FIRST_POLL_DELAY_S)
        while not self._ended.wait(pause):
            with self._polling:
                pause = self.poll()

    def refresh(self) -> None:
        """Check for a new CA now, on the caller's thread, if polling is configured."""
        if self._is_enrolled:
            with self._polling:
                self.poll()

    def poll(self) -> float:
        """Check for a new CA if the broker is connected; return seconds until the next check."""
        peer = self._peer()
        if peer is None:
            return FIRST_POLL_DELAY_S[1]
        log = get_logger()
        try:
            added = renew_ca(self._settings, peer[0])
            if added:
                log.info("authority.renewed", file=str(self._settings.ca_file), added=added)
            with suppress(UntrustedCAError):  # Servers before 0.3 do not announce addresses.
                if store_addresses(
                    self._settings,
                    request_enrollment_server(self._settings, peer[0], ADDRESSES_PATH),
                ):
                    log.info("broker.addresses_told", at=known_addresses(self._settings))
        except (OSError, http.client.HTTPException, UntrustedCAError, TLSConfigError) as error:
            log.warning("authority.not_renewed", why=str(error))
        except ValueError as error:
            log.warning("broker.addresses_unusable", why=str(error))
        return POLL_INTERVAL_S


def renew_ca(settings: BrokerSettings, host: str) -> int:
    """Fetch the CA certificates from the broker's host and trust any new ones.

    Args:
        settings: The current trust settings. Their ``ca_file`` is rewritten.
        host: The broker's address.

    Returns:
        The number of new certificates.

    Raises:
        OSError: If the host is unreachable or untrusted, or the file cannot be written.
        UntrustedCAError: If the fetched certificates cannot be trusted.
    """
    file = settings.ca_file
    assert file is not None, "without it there is nothing to renew"
    known = _read(str(file), file.read_text("utf-8", "replace"))
    fetched = _read(
        f"the response from {host}:{settings.join_port}",
        request_enrollment_server(settings, host, CA_PATH),
    )
    new = [cert for cert in fetched if cert not in known]
    if not new:
        return 0
    _verify_new_cas(settings, host, new)
    bundle = "".join(ssl.DER_cert_to_PEM_cert(cert) for cert in [*new, *known][:_MAX_TRUSTED_CAS])
    write_atomic(file, bundle.encode("ascii"))
    add_trusted_cas(file)
    return len(new)


def _read(source: str, text: str) -> list[bytes]:
    try:
        return parse_certificates(text)
    except UntrustedCAError as error:
        raise UntrustedCAError(f"{source}: {error}") from error


def parse_certificates(text: str) -> list[bytes]:
    """Return the certificates in a PEM text, DER-encoded.

    Raises:
        UntrustedCAError: If there is no certificate, or one is malformed.
    """
    parts = [part.partition(_END)[0] for part in text.split(_BEGIN)[1:]]
    try:
        certs = [ssl.PEM_cert_to_DER_cert(f"{_BEGIN}{part}{_END}") for part in parts]
    except ValueError as error:
        raise UntrustedCAError(f"invalid certificate: {error}") from error
    if not certs or not all(cert.startswith(_SEQUENCE) for cert in certs):
        raise UntrustedCAError("the certificate is missing or corrupt")
    return certs


def fingerprints(text: str) -> list[str]:
    """Return the hex SHA-256 fingerprint of each certificate in a PEM text."""
    return [hashlib.sha256(cert).hexdigest() for cert in parse_certificates(text)]


def request_enrollment_server(
    settings: BrokerSettings, host: str, path: str, body: str | None = None
) -> str:
    """Send an HTTPS request to the enrollment port of the broker's host and return the body.

    Args:
        settings: The trust settings and the port.
        host: The broker's address.
        path: The URL path.
        body: The body to POST, or None for a GET request.

    Raises:
        OSError: If the host is unreachable or untrusted.
        UntrustedCAError: If the response status is not 200.
    """
    with _connect(settings, host, tls_context(settings)) as sock:
        connection = http.client.HTTPSConnection(settings.server_name, settings.join_port)
        connection.sock = sock
        connection.request("GET" if body is None else "POST", path, body)
        response = connection.getresponse()
        content = response.read(_MAX_RESPONSE_BYTES)
    if response.status != _OK:
        raise UntrustedCAError(
            f"{host}:{settings.join_port} returned HTTP {response.status} for {path}"
        )
    return content.decode("ascii", "replace")


def _verify_new_cas(settings: BrokerSettings, host: str, authorities: list[bytes]) -> None:
    """Connect trusting only the new CAs, so that a wrong CA cannot lock the device out."""
    context = new_context(settings.least_time)
    try:
        context.load_verify_locations(cadata=b"".join(authorities))
        _connect(settings, host, context).close()
    except ssl.SSLError as error:
        raise UntrustedCAError(
            f"{host}:{settings.join_port} announced a CA that did not sign the server's "
            f"certificate: {error}"
        ) from error


def _connect(settings: BrokerSettings, host: str, context: ssl.SSLContext) -> ssl.SSLSocket:
    plain = open_connection((host, settings.join_port), _TIMEOUT_S, settings.tunnel)
    try:
        return context.wrap_socket(plain, server_hostname=settings.server_name)
    except OSError:
        plain.close()
        raise
