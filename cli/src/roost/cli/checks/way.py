"""The way from a board to its broker: name, network, certificate, user. The first break counts."""

import errno
import shlex
import socket
import ssl
import time
from collections.abc import Iterator
from datetime import UTC, datetime

from pydantic import ValidationError
from roost.chassis.addresses import known_addresses
from roost.chassis.errors import TrustUnusable
from roost.chassis.local_network import permission_hint
from roost.chassis.locator import OFF, locate
from roost.chassis.settings import BrokerSettings
from roost.chassis.sighting import NoBrokerSeen
from roost.chassis.tls import clock_cure, tls_context
from roost.chassis.visit import LoginRejected
from roost.cli import success
from roost.cli.checks import packet_loss
from roost.cli.checks.board import Here
from roost.cli.checks.finding import ConnectivityFinding, Finding, changed_at, fault, ok
from roost.cli.checks.signs import SET_CLOCK
from roost.cli.checks.words import CONNECTED
from roost.client.finding import is_open
from roost.site import certificates
from roost.site.login import broker_of, why_refused
from roost.site.trust import RENEW_BEFORE
from roost.wire.message import describe

_CONNECT_S = 3.0
_TRY_S = 10.0
#: One that has moved is at the first of them, or is found on the local network.
_TRIED = 4
#: As OpenSSL says it, and Roost where the clock cannot judge.
_EXPIRED = "has expired"
_FIREWALL = "`sudo nft list ruleset` on the broker's machine shows its rules"


class _AdvertisedUnreachableError(OSError):
    """A failure to connect to a broker at the new address that it advertises."""

    def __init__(self, broker: BrokerSettings, error: OSError) -> None:
        super().__init__(error)
        self.broker, self.error = broker, error


def way(here: Here) -> Iterator[Finding]:
    """Go it as the board's proplet does."""
    try:
        settings = broker_of(here.settings)
    except (KeyError, ValueError) as problem:
        text = (
            describe(problem) if isinstance(problem, ValidationError) else f"{problem} is missing"
        )
        cause = f"cannot use {here.board.settings}"
        cure = _again(here) if not here.settings else f"Correct it, or join again. {_again(here)}"
        why = text if here.settings else "it is empty or gone"
        yield fault(here.what, cause, cure, since=changed_at(here.board.settings), why=why)
        return
    place = _reached(settings)
    if isinstance(place, OSError):
        loss = None
        if isinstance(place, TimeoutError) and not settings.is_looked_for:
            loss = packet_loss.probe(here.what, (settings.host, settings.port), _CONNECT_S)
        yield ConnectivityFinding.of(loss or _unreachable(here, settings, place))
        return
    if (loss := packet_loss.probe(here.what, place, _CONNECT_S)) is not None:
        yield ConnectivityFinding.of(loss)
    is_lossy = loss is not None  # Then a timeout is no evidence of another fault.
    found = _distrusted(here, settings, place, is_lossy=is_lossy)
    found = found or _refused(here, settings, place, is_lossy=is_lossy)
    if found is not None:
        yield ConnectivityFinding.of(found)
    elif not is_lossy:
        yield ok("broker", success.BOARD_BROKER, place=":".join(map(str, place)))


def _reached(settings: BrokerSettings) -> tuple[str, int] | OSError:
    """The first place of the broker's where somebody answers; else why not at the usual one."""
    home = [] if settings.is_looked_for else [(settings.host, settings.port)]
    problems: list[OSError] = []
    until = time.monotonic() + _TRY_S
    for place in [*home, *known_addresses(settings)][:_TRIED]:
        if time.monotonic() > until:  # a name server that is away answers late
            break
        try:
            socket.create_connection(place, timeout=_CONNECT_S).close()
        except OSError as problem:
            problems.append(problem)
        else:
            return place
    if settings.may_move and settings.mdns != OFF:
        try:
            found = BrokerSettings(broker=locate(settings))
            # An advertisement may pass a firewall that drops the broker's port.
            socket.create_connection((found.host, found.port), timeout=_CONNECT_S).close()
        except NoBrokerSeen as problem:
            problems.append(OSError(str(problem)))
        except OSError as problem:
            if (found.host, found.port) not in home:  # The stored address is out of date.
                return _AdvertisedUnreachableError(found, problem)
            problems.append(problem)
        else:
            return found.host, found.port
    return problems[0] if problems else OSError("nobody tells where it is")


def _unreachable(here: Here, settings: BrokerSettings, problem: OSError) -> Finding:
    if isinstance(problem, _AdvertisedUnreachableError):
        settings, problem = problem.broker, problem.error
    where, joining = f"{settings.host}:{settings.port}", here.settings.get("ROOST_JOIN_PORT", "")
    cause, cure = "cannot reach its broker", f"`ip address` and `ping {settings.host}` tell more"
    if isinstance(problem, socket.gaierror):
        cause = "does not find its broker's address"
        cure = (
            f"`getent hosts {settings.host}` must answer: look after this network's DNS, or write "
            f"an address into ROOST_BROKER in {here.board.settings}"
        )
    elif problem.errno == errno.ENETUNREACH:
        cause = "has no address or no route in its network"
        cure = (
            "`ip address` shows whether its interface is up. Get an address anew: `sudo systemctl "
            "restart NetworkManager`, or `sudo ip link set DEVICE up` and `sudo dhclient DEVICE`"
        )
    elif problem.errno == errno.EHOSTUNREACH:
        cure = permission_hint(problem) or (
            "Nobody answers for that address: look after this board's cable or Wi-Fi and the "
            "switch, and whether the broker's machine is on and still has it (`ip address` there)"
        )
    elif isinstance(problem, ConnectionRefusedError):
        cure = "That machine is there, but no broker: start it there, `roost up --listen 0.0.0.0`"
    elif joining.isdecimal() and is_open(settings.host, int(joining), _CONNECT_S):
        cause = f"reaches its broker's machine at port {joining}, but not its broker"
        cure = f"A firewall there or on the way drops port {settings.port}: open it. {_FIREWALL}"
    else:
        cure += f"; if that is answered, a firewall drops port {settings.port}. {_FIREWALL}"
    why = f"{where}: {problem.strerror or problem}"
    return fault(here.what, cause, cure, since=here.since_cut_off, why=why)


def _distrusted(
    here: Here, settings: BrokerSettings, place: tuple[str, int], *, is_lossy: bool
) -> Finding | None:
    """What is wrong with the certificate that is shown there; None: nothing."""
    if not settings.tls:
        return None
    plain = None
    try:
        context = tls_context(settings)
        with socket.create_connection(place, timeout=_CONNECT_S) as plain:
            context.wrap_socket(plain, server_hostname=settings.server_name).close()
    except TrustUnusable as problem:
        since = changed_at(settings.ca_file or here.board.authority)
        cause = "cannot tell its broker from others"
        return fault(here.what, cause, _again(here), since=since, why=str(problem))
    except ssl.SSLCertVerificationError as problem:
        if _EXPIRED in problem.verify_message:
            return _expired(here, _ended(place), datetime.now(UTC))
        return fault(
            here.what,
            "does not trust its broker",
            clock_cure(problem) or _again(here),
            since=here.since_cut_off,
            why=f"the certificate of {place[0]}:{place[1]}: {problem.verify_message}",
        )
    except OSError as problem:
        if not (is_lossy and isinstance(problem, TimeoutError)):
            explain = _unreachable if plain is None else _handshake_failed
            return explain(here, _at(settings, place), problem)
    return None


def _handshake_failed(here: Here, settings: BrokerSettings, problem: OSError) -> Finding:
    """Explain a TLS handshake that failed on an established connection."""
    where = f"{settings.host}:{settings.port}"
    why = f"{where} agrees on no TLS: {problem}"
    cure = "Is that the right port? `roost broker show` on the broker's machine tells"
    if isinstance(problem, TimeoutError):
        why = f"{where} takes a connection, and no certificate comes"
        cure = (
            f"If `ping -M do -s 1400 {settings.host}` is not answered, the line drops large "
            "packets: correct the MTU on the way, or lower it here until it works, `sudo ip "
            "link set DEVICE mtu 576`. Else the broker stands still: `roost doctor` there"
        )
    return fault(here.what, "cannot talk to its broker", cure, since=here.since_cut_off, why=why)


def _at(settings: BrokerSettings, place: tuple[str, int]) -> BrokerSettings:
    """Return the settings for the same broker at another address."""
    host, port = place
    url = f"{'mqtts' if settings.tls else 'mqtt'}://{f'[{host}]' if ':' in host else host}:{port}"
    return settings.model_copy(update={"broker": url})


def _expired(here: Here, end: datetime | None, now: datetime) -> Finding:
    """Only a person knows whether the clock or the certificate is wrong; the likelier is first."""
    today, renew = f"{now:%Y-%m-%d}", "on the broker's machine `roost broker renew`"
    if end is not None and now - end > RENEW_BEFORE:  # nobody leaves a whole site away so long
        return fault(
            here.what,
            f"does not trust its broker, most likely as its own clock is wrong: that says {today}",
            f"{SET_CLOCK}. If that date is right: {renew}",
            since=here.since_cut_off,
            why=f"by it the broker's certificate ended on {end:%Y-%m-%d}",
        )
    return fault(
        here.what,
        "does not trust its broker, whose certificate has ended",
        f"If that date is right, {renew} makes a new one, or says how. Else {SET_CLOCK}",
        since=end,
        why=f"this board's clock says {today}",
    )


def _refused(
    here: Here, settings: BrokerSettings, place: tuple[str, int], *, is_lossy: bool
) -> Finding | None:
    """Whether the broker lets the board in; not tried while its proplet may be connected."""
    if here.pid is not None or (problem := why_refused(_at(settings, place))) is None:
        return None
    if not isinstance(problem, LoginRejected):
        remedy = (
            "The broker has not rejected its password. Fix the other problems listed here, then "
            "run `roost doctor` on the broker's machine"
        )
        why = f"{place[0]}:{place[1]}: {problem}"
        failure = fault(here.what, "cannot finish logging in to its broker", remedy, why=why)
        return None if is_lossy else failure
    cause = (
        "It was revoked or has another password by now, unless `roost doctor` on the broker's "
        "machine says that its files have lost it"
    )
    let_in = max((each.at for each in here.said if each.event == CONNECTED), default=None)
    if let_in is not None and changed_at(here.board.settings) > let_in:
        cause = (
            f"{here.board.settings} was changed after it was last let in: its ROOST_USERNAME or "
            "ROOST_PASSWORD is wrong, so put the one of before back"
        )
    return fault(
        here.what,
        "is not let in by its broker",
        f"{cause}. {_again(here)}",
        since=here.since_cut_off,
        why=problem,
    )


def _again(here: Here) -> str:
    name, labels = here.name, filter(None, here.settings.get("ROOST_LABELS", "").split(","))
    invite = f"roost proplet invite --name {name}"
    invite += "".join(f" --label {shlex.quote(each)}" for each in labels)
    return (
        f"To join again: on the broker's machine `roost proplet revoke {name}` and `{invite}`; "
        f"here remove {here.board.settings}, then `roost proplet join LINE`"
    )


def _ended(place: tuple[str, int]) -> datetime | None:
    """When the certificate ended that is shown there."""
    try:
        shown = ssl.get_server_certificate(place, timeout=_CONNECT_S)
    except OSError:
        return None
    return certificates.expires(shown.encode())
