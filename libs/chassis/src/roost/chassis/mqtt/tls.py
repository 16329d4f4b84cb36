"""TLS contexts for broker connections, and diagnosis of verification failures.

A device without a real-time clock starts in 1970, so OpenSSL would reject every certificate as not
yet valid. If the clock is earlier than ``least_time``, a time known to have passed, it must be
wrong. OpenSSL's date checks are then disabled, and this module rejects certificates that expired
before ``least_time``.
"""

import ssl
import time
import weakref
from collections.abc import Mapping
from pathlib import Path
from typing import Any, Final

from roost.chassis.errors import TLSConfigError
from roost.chassis.network.connector import open_connection
from roost.chassis.settings import BrokerSettings

_PROBE_S: Final = 5.0
_NO_CHECK_TIME: Final = 0x200000
"""OpenSSL's ``X509_V_FLAG_NO_CHECK_TIME``, which Python does not expose."""
_NOT_YET_VALID: Final = 9
_EXPIRED: Final = "certificate has expired"


def _check_expiry(context: ssl.SSLContext, shown: Mapping[str, Any] | None) -> None:
    """Check a certificate's expiry if OpenSSL's date checks are disabled.

    Raises:
        SSLCertVerificationError: If it expired before ``least_time`` or the current time.
    """
    least_time = context.least_time if isinstance(context, _Context) else 0.0
    not_after = (shown or {}).get("notAfter")
    if not least_time:
        return
    # The clock may have been corrected since the context was created.
    now = max(least_time, time.time())
    if not isinstance(not_after, str) or ssl.cert_time_to_seconds(not_after) < now:
        error = ssl.SSLCertVerificationError(1, _EXPIRED)
        error.verify_message = _EXPIRED
        raise error


class _ExpiryCheckingSocket(ssl.SSLSocket):
    """An SSL socket that checks the certificate's expiry after the handshake.

    It also closes itself when a handshake fails, which paho neglects to do.
    """

    def do_handshake(self, block: bool = False) -> None:
        try:
            super().do_handshake(block)
            _check_expiry(self.context, self.getpeercert())
        except (ssl.SSLWantReadError, ssl.SSLWantWriteError):
            raise
        except OSError:
            self.close()
            raise


class _ExpiryCheckingObject(ssl.SSLObject):
    """The asyncio counterpart of ``_ExpiryCheckingSocket``."""

    def do_handshake(self) -> None:
        super().do_handshake()
        _check_expiry(self.context, self.getpeercert())


class _Context(ssl.SSLContext):
    """An SSL context whose ``least_time`` is the earliest date, or 0 if the clock is plausible."""

    sslsocket_class = _ExpiryCheckingSocket
    sslobject_class = _ExpiryCheckingObject
    least_time: float = 0.0


_LIVE: Final[weakref.WeakSet[ssl.SSLContext]] = weakref.WeakSet()


def new_context(least_time: float) -> ssl.SSLContext:
    """Return a client context with no trusted CAs yet.

    Args:
        least_time: A time in Unix seconds that is known to have passed.
    """
    context = _Context(ssl.PROTOCOL_TLS_CLIENT)
    if time.time() < least_time:
        context.least_time = least_time
        disable_validity_date_checks(context)
    return context


def disable_validity_date_checks(context: ssl.SSLContext) -> None:
    """Disable OpenSSL's checks of certificate validity dates."""
    context.verify_flags = ssl.VerifyFlags(context.verify_flags | _NO_CHECK_TIME)


def add_trusted_cas(ca_file: Path) -> None:
    """Add the CAs in a file to every SSL context in use that was created with a CA file."""
    for context in list(_LIVE):
        context.load_verify_locations(ca_file)


def tls_context(settings: BrokerSettings) -> ssl.SSLContext:
    """Return an SSL context with the configured CAs and client certificate.

    Raises:
        TLSConfigError: If a configured file is unreadable or not a valid certificate or key.
    """
    context = new_context(settings.least_time)
    try:
        if settings.ca_file is None:
            context.load_default_certs()
        else:
            context.load_verify_locations(settings.ca_file)
            _LIVE.add(context)
    except (OSError, ssl.SSLError) as error:
        raise TLSConfigError(
            f"ROOST_CA_FILE {settings.ca_file}: {_describe_error(error)}"
        ) from error
    if settings.cert_file is not None:
        try:
            context.load_cert_chain(settings.cert_file, settings.key_file)
        except (OSError, ssl.SSLError) as error:
            files = f"ROOST_CERT_FILE {settings.cert_file} or ROOST_KEY_FILE {settings.key_file}"
            raise TLSConfigError(f"{files}: {_describe_error(error)}") from error
    return context


def diagnose_tls_failure(settings: BrokerSettings) -> str | None:
    """Try a TLS handshake and explain its failure. Return None if TLS is not the problem."""
    if (
        not settings.tls or settings.address_may_change
    ):  # The locator reports each address it tries.
        return None
    context, address = tls_context(settings), (settings.host, settings.port)
    try:
        plain = open_connection(address, _PROBE_S, settings.tunnel)
    except OSError:
        return None
    try:
        with plain, context.wrap_socket(plain, server_hostname=settings.host):
            return None
    except ssl.SSLCertVerificationError as error:
        hint = wrong_clock_hint(error) or _trust_hint(settings)
        return f"the broker's certificate is not trusted: {error.verify_message}. {hint}"
    except OSError:
        return (
            f"the TLS handshake with {settings.host}:{settings.port} failed; check the port, or, "
            "behind a load balancer, that the brokers and `roost up` are running"
        )


def diagnose_no_response(settings: BrokerSettings) -> str:
    """Return the likely reason why a broker accepts connections but never responds."""
    address = settings.host, settings.port
    if not settings.tls and _speaks_tls(*address):
        return "the port expects TLS; use mqtts://{}:{}".format(*address)
    return (
        "the server accepts connections but does not respond; check that this is an MQTT "
        "broker's port"
    )


def _speaks_tls(host: str, port: int) -> bool:
    try:
        with (
            open_connection((host, port), _PROBE_S) as plain,
            new_context(0).wrap_socket(plain, server_hostname=host),
        ):
            return True
    except ssl.SSLCertVerificationError:  # An untrusted certificate still means TLS.
        return True
    except OSError:
        return False


def wrong_clock_hint(error: ssl.SSLCertVerificationError) -> str | None:
    """Return advice to set the clock if a certificate is not yet valid, otherwise None."""
    if getattr(error, "verify_code", 0) != _NOT_YET_VALID:
        return None
    today = time.strftime("%Y-%m-%d", time.gmtime())
    return (
        f"This machine's clock shows {today}: correct it, or set ROOST_LEAST_TIME to a recent "
        "Unix time (date +%s)"
    )


def _trust_hint(settings: BrokerSettings) -> str:
    if settings.ca_file is None:
        return "Set ROOST_CA_FILE to the certificate of the CA that signed it"
    return f"It must be valid for {settings.host} and signed by the CA in {settings.ca_file}"


def _describe_error(error: OSError) -> str:
    if isinstance(error, ssl.SSLError):
        return "not a PEM certificate or key, or the certificate and key do not match"
    return error.strerror or str(error)
