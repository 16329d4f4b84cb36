"""Checks a device's path to its broker (DNS, network, TLS, login), up to the first failure."""

import errno
import shlex
import socket
import ssl
import time
from collections.abc import Iterator
from datetime import UTC, datetime

from pydantic import ValidationError
from roost.chassis.errors import TLSConfigError
from roost.chassis.mqtt.broker_locator import OFF, discover_broker_url
from roost.chassis.mqtt.fallback_addresses import known_addresses
from roost.chassis.mqtt.macos_permission import permission_hint
from roost.chassis.mqtt.mdns_records import BrokerNotFoundError
from roost.chassis.mqtt.oneshot_publish import LoginRejected
from roost.chassis.mqtt.tls import tls_context, wrong_clock_hint
from roost.chassis.network.connector import open_connection
from roost.chassis.network.errors import TunnelError
from roost.chassis.network.route import TunnelRoute, proxy_variables
from roost.chassis.settings import BrokerSettings, format_url_host
from roost.client.mqtt.reachability import is_port_open
from roost.doctor import packet_loss, success_messages
from roost.doctor.enrolled_device import EnrolledDevice
from roost.doctor.finding import (
    SET_CLOCK_REMEDY,
    WARNING,
    ConnectivityFinding,
    Finding,
    fault_finding,
    modified_at,
    passed_finding,
)
from roost.doctor.log_parser import CONNECTED
from roost.site.login_check import broker_settings_from_env, find_login_error
from roost.site.tls import certificates
from roost.site.tls.certificate_renewal import RENEW_BEFORE
from roost.wire.message import summarize_validation_error

_CONNECT_TIMEOUT_S = 3.0
_SEARCH_TIMEOUT_S = 10.0
# A broker that has moved is at one of the first few known addresses, or is discovered by mDNS.
_MAX_ADDRESSES = 4
# OpenSSL's wording, which Roost also uses when it cannot rely on the clock.
_EXPIRED = "has expired"
_FIREWALL_HINT = "Check the rules with `sudo nft list ruleset` on the broker's machine"


class _AdvertisedUnreachableError(OSError):
    """A failure to connect to a broker at the new address that it advertises."""

    def __init__(self, broker: BrokerSettings, error: OSError) -> None:
        super().__init__(error)
        self.broker, self.error = broker, error


def check_connectivity(device: EnrolledDevice) -> Iterator[Finding]:
    """Connect to the broker the way the device's proplet does, and report the first failure."""
    try:
        settings = broker_settings_from_env(device.settings)
    except (KeyError, ValueError) as error:
        text = (
            summarize_validation_error(error)
            if isinstance(error, ValidationError)
            else f"{error} is missing"
        )
        cause = f"cannot use {device.board.settings}"
        remedy = (
            _reenroll_remedy(device)
            if not device.settings
            else f"Fix it, or enroll again. {_reenroll_remedy(device)}"
        )
        why = text if device.settings else "it is empty or missing"
        yield fault_finding(
            device.subject, cause, remedy, since=modified_at(device.board.settings), why=why
        )
        return
    if settings.tunnel is not None:
        yield from _check_tunnel(device, settings, settings.tunnel)
        return
    address = _find_reachable_address(settings)
    if isinstance(address, OSError):
        loss = None
        if isinstance(address, TimeoutError) and not settings.uses_discovery:
            loss = packet_loss.probe_packet_loss(
                device.subject, (settings.host, settings.port), _CONNECT_TIMEOUT_S
            )
        yield ConnectivityFinding.from_finding(
            loss or _explain_unreachable(device, settings, address)
        )
        return
    if (
        loss := packet_loss.probe_packet_loss(device.subject, address, _CONNECT_TIMEOUT_S)
    ) is not None:
        yield ConnectivityFinding.from_finding(loss)
    is_lossy = loss is not None  # Then a timeout is no evidence of another fault.
    finding = _check_certificate(device, settings, address, is_lossy=is_lossy)
    finding = finding or _check_login(device, settings, address, is_lossy=is_lossy)
    if finding is not None:
        yield ConnectivityFinding.from_finding(finding)
    elif not is_lossy:
        yield passed_finding(
            "broker", success_messages.DEVICE_BROKER, place=":".join(map(str, address))
        )


def _check_tunnel(
    device: EnrolledDevice, settings: BrokerSettings, tunnel: TunnelRoute
) -> Iterator[Finding]:
    """Check the path through the proxy and the site's public URL."""
    address = settings.host, settings.port
    finding = _check_certificate(device, settings, address, is_lossy=False)
    finding = finding or _check_login(device, settings, address, is_lossy=False)
    if finding is not None:
        yield ConnectivityFinding.from_finding(finding)
        return
    proxy = tunnel.find_proxy()
    place = f"{tunnel.url} through {proxy}" if proxy else tunnel.url
    yield passed_finding("broker", success_messages.DEVICE_BROKER, place=place)
    if proxy and "HTTPS_PROXY" not in proxy_variables(device.settings):
        remedy = f"To run it as a service, add HTTPS_PROXY to {device.board.settings}"
        yield fault_finding(
            device.subject, "has its proxy only in this shell", remedy, level=WARNING
        )


def _find_reachable_address(settings: BrokerSettings) -> tuple[str, int] | OSError:
    """Return the first broker address that accepts a connection, or else the connection error."""
    configured = [] if settings.uses_discovery else [(settings.host, settings.port)]
    errors: list[OSError] = []
    deadline = time.monotonic() + _SEARCH_TIMEOUT_S
    for address in [*configured, *known_addresses(settings)][:_MAX_ADDRESSES]:
        if time.monotonic() > deadline:  # An unreachable DNS server makes each attempt slow.
            break
        try:
            open_connection(address, _CONNECT_TIMEOUT_S).close()
        except OSError as error:
            errors.append(error)
        else:
            return address
    if settings.address_may_change and settings.mdns != OFF:
        try:
            advertised = BrokerSettings(broker=discover_broker_url(settings))
            # An advertisement may pass a firewall that drops the broker's port.
            open_connection((advertised.host, advertised.port), _CONNECT_TIMEOUT_S).close()
        except BrokerNotFoundError as error:
            errors.append(OSError(str(error)))
        except OSError as error:
            if (
                advertised.host,
                advertised.port,
            ) not in configured:  # The stored address is out of date.
                return _AdvertisedUnreachableError(advertised, error)
            errors.append(error)
        else:
            return advertised.host, advertised.port
    return errors[0] if errors else OSError("its address is unknown")


def _explain_unreachable(
    device: EnrolledDevice, settings: BrokerSettings, error: OSError
) -> Finding:
    if isinstance(error, TunnelError):
        return fault_finding(
            device.subject,
            "cannot reach its site's public URL",
            f"{error.remedy}. The device's settings are in {device.board.settings}",
            since=device.disconnected_at,
            why=error.why,
        )
    if isinstance(error, _AdvertisedUnreachableError):
        settings, error = error.broker, error.error
    where, join_port = (
        f"{settings.host}:{settings.port}",
        device.settings.get("ROOST_JOIN_PORT", ""),
    )
    cause, remedy = "cannot reach its broker", f"Check `ip address` and `ping {settings.host}`"
    if isinstance(error, socket.gaierror):
        cause = "cannot resolve its broker's address"
        remedy = (
            f"`getent hosts {settings.host}` must succeed; fix this network's DNS, or set "
            f"ROOST_BROKER to an IP address in {device.board.settings}"
        )
    elif error.errno == errno.ENETUNREACH:
        cause = "has no address or no route in its network"
        remedy = (
            "Check that its interface is up with `ip address`. To get a new address, run `sudo "
            "systemctl restart NetworkManager`, or `sudo ip link set DEVICE up` and "
            "`sudo dhclient DEVICE`"
        )
    elif error.errno == errno.EHOSTUNREACH:
        remedy = permission_hint(error) or (
            "No host responds at that address. Check this device's cable or Wi-Fi, the switch, and "
            "that the broker's machine is on and still has the address (`ip address` there)"
        )
    elif isinstance(error, ConnectionRefusedError):
        remedy = "The host is up but the broker is not; there, run `roost up --listen 0.0.0.0`"
    elif join_port.isdecimal() and is_port_open(settings.host, int(join_port), _CONNECT_TIMEOUT_S):
        cause = f"reaches its broker's machine at port {join_port}, but not its broker"
        remedy = (
            f"A firewall there or on the way drops port {settings.port}: open it. {_FIREWALL_HINT}"
        )
    else:
        remedy += f"; if the ping works, a firewall drops port {settings.port}. {_FIREWALL_HINT}"
    why = f"{where}: {error.strerror or error}"
    return fault_finding(device.subject, cause, remedy, since=device.disconnected_at, why=why)


def _check_certificate(
    device: EnrolledDevice, settings: BrokerSettings, address: tuple[str, int], *, is_lossy: bool
) -> Finding | None:
    """Report a problem with the broker's TLS certificate, or return None if there is none."""
    if not settings.tls:
        return None
    plain = None
    try:
        context = tls_context(settings)
        with open_connection(address, _CONNECT_TIMEOUT_S, settings.tunnel) as plain:
            context.wrap_socket(plain, server_hostname=settings.server_name).close()
    except TLSConfigError as error:
        since = modified_at(settings.ca_file or device.board.ca_file)
        cause = "cannot verify its broker's identity"
        return fault_finding(
            device.subject, cause, _reenroll_remedy(device), since=since, why=str(error)
        )
    except ssl.SSLCertVerificationError as error:
        if _EXPIRED in error.verify_message:
            return _explain_expired(
                device, _certificate_expiry(address, settings.tunnel), datetime.now(UTC)
            )
        return fault_finding(
            device.subject,
            "does not trust its broker",
            wrong_clock_hint(error) or _reenroll_remedy(device),
            since=device.disconnected_at,
            why=f"the certificate of {address[0]}:{address[1]}: {error.verify_message}",
        )
    except OSError as error:
        if not (is_lossy and isinstance(error, TimeoutError)):
            explain = _explain_unreachable if plain is None else _handshake_failed
            return explain(device, _with_address(settings, address), error)
    return None


def _handshake_failed(device: EnrolledDevice, settings: BrokerSettings, error: OSError) -> Finding:
    """Explain a TLS handshake that failed on an established connection."""
    where = f"{settings.host}:{settings.port}"
    why = f"the TLS handshake with {where} failed: {error}"
    remedy = "Is that the right port? Check with `roost broker show` on the broker's machine"
    if isinstance(error, TimeoutError):
        why = f"{where} accepts the connection, but sends no certificate"
        remedy = (
            f"If `ping -M do -s 1400 {settings.host}` fails, the link drops large packets; fix the "
            "MTU along the path, or lower it here until it works (`sudo ip link set DEVICE mtu "
            "576`). Otherwise the broker has hung; run `roost doctor` there"
        )
    return fault_finding(
        device.subject, "cannot talk to its broker", remedy, since=device.disconnected_at, why=why
    )


def _with_address(settings: BrokerSettings, address: tuple[str, int]) -> BrokerSettings:
    """Return the settings for the same broker at another address."""
    host, port = address
    url = f"{'mqtts' if settings.tls else 'mqtt'}://{format_url_host(host)}:{port}"
    return settings.model_copy(update={"broker": url})


def _explain_expired(device: EnrolledDevice, expires_at: datetime | None, now: datetime) -> Finding:
    """Report an expired certificate or a wrong clock, the more likely cause first."""
    today, renew = f"{now:%Y-%m-%d}", "run `roost broker renew` on the broker's machine"
    if (
        expires_at is not None and now - expires_at > RENEW_BEFORE
    ):  # A site would not stay down that long.
        return fault_finding(
            device.subject,
            f"does not trust its broker, probably because its own clock is wrong: it shows {today}",
            f"{SET_CLOCK_REMEDY}. If that date is right, {renew}",
            since=device.disconnected_at,
            why=f"by that clock, the broker's certificate expired on {expires_at:%Y-%m-%d}",
        )
    return fault_finding(
        device.subject,
        "does not trust its broker, whose certificate has expired",
        f"If that date is right, {renew}, and follow its output. If not: {SET_CLOCK_REMEDY}",
        since=expires_at,
        why=f"this device's clock shows {today}",
    )


def _check_login(
    device: EnrolledDevice, settings: BrokerSettings, address: tuple[str, int], *, is_lossy: bool
) -> Finding | None:
    """Try the device's broker login and report a failure; skip if its proplet may be connected."""
    if (
        device.pid is not None
        or (problem := find_login_error(_with_address(settings, address))) is None
    ):
        return None
    if not isinstance(problem, LoginRejected):
        remedy = (
            "The broker has not rejected its password. Fix the other problems listed here, then "
            "run `roost doctor` on the broker's machine"
        )
        why = f"{address[0]}:{address[1]}: {problem}"
        failure = fault_finding(
            device.subject, "cannot finish logging in to its broker", remedy, why=why
        )
        return None if is_lossy else failure
    cause = (
        "It was revoked or its password has changed, unless `roost doctor` on the broker's machine "
        "reports that the broker's files have lost it"
    )
    last_login = max(
        (entry.at for entry in device.log_entries if entry.event == CONNECTED), default=None
    )
    if last_login is not None and modified_at(device.board.settings) > last_login:
        cause = (
            f"{device.board.settings} was changed after the last successful login, so its "
            "ROOST_USERNAME or ROOST_PASSWORD is wrong; restore the previous value"
        )
    return fault_finding(
        device.subject,
        "is rejected by its broker",
        f"{cause}. {_reenroll_remedy(device)}",
        since=device.disconnected_at,
        why=problem,
    )


def _reenroll_remedy(device: EnrolledDevice) -> str:
    name, labels = device.name, filter(None, device.settings.get("ROOST_LABELS", "").split(","))
    invite = f"roost device invite {name}"
    invite += "".join(f" --device-label {shlex.quote(label)}" for label in labels)
    return (
        f"To enroll again, run `roost device remove {name}` and `{invite}` on the broker's "
        f"machine; here, remove {device.board.settings}, then run `roost device join LINE`"
    )


def _certificate_expiry(address: tuple[str, int], tunnel: TunnelRoute | None) -> datetime | None:
    """Return the expiry time of the certificate served at an address, or None if unreachable."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    try:
        with (
            open_connection(address, _CONNECT_TIMEOUT_S, tunnel) as plain,
            context.wrap_socket(plain, server_hostname=address[0]) as connection,
        ):
            pem = ssl.DER_cert_to_PEM_cert(connection.getpeercert(binary_form=True) or b"")
    except OSError:
        return None
    return certificates.valid_until(pem.encode())
