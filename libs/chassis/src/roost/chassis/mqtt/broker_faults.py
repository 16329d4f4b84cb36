"""Diagnosis of broker errors: an actionable message, and whether retrying can help.

A broker can refuse a connection in its CONNACK, list unsupported features there, or disconnect
with a reason code (MQTT 5.0, sections 3.2.2 and 3.14.2). A broker that supports only MQTT 3.1.1
replies in that version's format, does not reply, or closes the connection.
"""

import threading
import time
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, Final

import paho.mqtt.client as paho
from paho.mqtt.enums import MQTTProtocolVersion
from paho.mqtt.properties import Properties
from paho.mqtt.reasoncodes import ReasonCode
from roost.chassis.errors import TLSConfigError
from roost.chassis.log_causes import LogCause
from roost.chassis.mqtt.client import make_client
from roost.chassis.settings import BrokerSettings

_UNSUPPORTED_VERSION: Final = 132
_NO_RETAIN: Final = 154
_NO_QOS: Final = 155
_NO_WILDCARDS: Final = 162
_MISSING_FEATURES: Final = {
    _UNSUPPORTED_VERSION: "supports only MQTT 3.1.1; Roost needs MQTT 5",
    _NO_RETAIN: "does not support retained messages, which Roost needs "
    "(mosquitto: retain_available true)",
    _NO_QOS: "does not support QoS 1, which Roost needs (mosquitto: max_qos 1 or 2)",
    _NO_WILDCARDS: "does not support wildcard subscriptions, which Roost needs",
}
"""Messages for the reason codes that retrying cannot fix."""
_FEATURE_PROPERTIES: Final = {
    "RetainAvailable": _NO_RETAIN,
    "MaximumQoS": _NO_QOS,
    "WildcardSubscriptionAvailable": _NO_WILDCARDS,
}
"""CONNACK properties that are 0 if a feature is unsupported, with the matching reason code."""
# Transient errors: server unavailable, server busy, quota exceeded, connection rate exceeded.
_TRANSIENT_CODES: Final = frozenset({136, 137, 151, 159, 3})
_LOGIN_CODES: Final = (134, 135)
_HINTS: Final = {
    133: "it does not accept this client id",
    134: "check ROOST_USERNAME and ROOST_PASSWORD",
    135: "this user may not connect, or ROOST_USERNAME and ROOST_PASSWORD are wrong",
    149: "its packet size limit is too small for the last will",
    156: "set ROOST_BROKER to the other server",
    157: "set ROOST_BROKER to the new address",
}
_PROBE_S: Final = 5.0
RESPONSE_TIMEOUT_S: Final = 10.0
"""How long a broker may leave connections unanswered before its MQTT version is probed."""
TAKEN_OVER: Final = 142
"""The DISCONNECT reason code "Session taken over" (MQTT 5.0, section 3.14.2.1)."""
_STABLE_S: Final = 10.0
SHORT_CONNECTION_S: Final = 1.0
_MAX_SHORT_CONNECTIONS: Final = 8


@dataclass(frozen=True, slots=True)
class BrokerFault:
    """A broker problem that stops a service.

    Attributes:
        why: A one-line description of the cause.
        lasts: Whether restarting is pointless until the broker or the settings are changed.
        cause: The reason code for the log, if there is one.
        is_login_rejected: Whether the broker rejected the credentials, as after a revocation.
    """

    why: str
    lasts: bool = False
    cause: LogCause | None = None
    is_login_rejected: bool = False


class DuplicateClientDetector:
    """A detector for another process that connects with the same client ID.

    A broker closes the older of two connections with one ID. MQTT 5 has a reason code for this,
    which mosquitto sends since 2.0.15; older versions just close the connection. Both processes
    reconnect, so they keep displacing each other. The newer process must exit: it was most likely
    started by mistake, and the older one is doing the work. The holder of a lease is the
    exception, because the other process is a former leader that is about to exit.
    """

    def __init__(self, *, holds_lease: bool = False) -> None:
        self._began = 0.0
        self._short_lives = 0
        self._is_settled = holds_lease

    def on_connected(self, now: float) -> None:
        """Record the start of a connection.

        Args:
            now: The time in seconds on a monotonic clock.
        """
        self._began = now

    def on_disconnected(self, now: float, *, taken_over: bool = False) -> bool:
        """Record a disconnect; return whether to exit because another process has this client ID.

        Args:
            now: As for ``on_connected``.
            taken_over: Whether the broker reported a session takeover. A process that has ever
                stayed connected for ten seconds reconnects, so the newer process exits instead.

        Returns:
            True after a takeover of a newer process, or if eight consecutive connections each
            lasted under a second, which indicates two processes displacing each other.
        """
        duration_s = now - self._began
        self._is_settled = self._is_settled or duration_s >= _STABLE_S
        self._short_lives = self._short_lives + 1 if duration_s < SHORT_CONNECTION_S else 0
        return (taken_over and not self._is_settled) or self._short_lives >= _MAX_SHORT_CONNECTIONS


class BrokerFaultClassifier:
    """A classifier that decides which of the broker's responses are fatal for a client."""

    def __init__(self, client_id: str, *, holds_lease: bool = False) -> None:
        """Initialize the classifier.

        Args:
            client_id: The connection's MQTT client ID.
            holds_lease: Whether a lease entitles this process to the client ID.
        """
        self._client_id = client_id
        self._rivals = DuplicateClientDetector(holds_lease=holds_lease)

    def on_refused(self, reason: ReasonCode, properties: Properties | None) -> BrokerFault | None:
        """Return the fault for a refused connection, or None if the refusal is transient."""
        if reason.value in _TRANSIENT_CODES:
            return None
        if reason.value in _MISSING_FEATURES:
            return _missing_feature(reason.value)
        hint = _HINTS.get(reason.value)
        description = format_reason(reason, properties)
        return BrokerFault(
            f"the broker refused the connection: {description}{f'; {hint}' if hint else ''}",
            is_login_rejected=reason.value in _LOGIN_CODES,
        )

    def on_accepted(self, now: float, properties: Properties | None) -> BrokerFault | None:
        """Record an accepted connection, and return a fault if the broker lacks a needed feature.

        Args:
            now: The time in seconds on a monotonic clock.
            properties: The CONNACK properties.
        """
        self._rivals.on_connected(now)
        missing = (
            code for name, code in _FEATURE_PROPERTIES.items() if getattr(properties, name, 1) == 0
        )
        return next(map(_missing_feature, missing), None)

    def on_disconnected(self, now: float, reason: ReasonCode | None) -> BrokerFault | None:
        """Return the fault for a closed connection, or None if the client should reconnect.

        Args:
            now: As for ``on_accepted``.
            reason: The broker's reason code, or None if the connection was simply lost.
        """
        value = None if reason is None else reason.value
        if value in _MISSING_FEATURES:
            return _missing_feature(value)
        if not self._rivals.on_disconnected(now, taken_over=value == TAKEN_OVER):
            return None
        if value in (None, TAKEN_OVER):
            return BrokerFault(
                f"another process connected with this client id, '{self._client_id}'; stop one of "
                "the two, or give each a unique id",
                cause=LogCause.CLIENT_ID_TAKEN,
            )
        return BrokerFault(f"the broker closes every connection immediately: {reason}")


def format_reason(reason: ReasonCode, properties: Properties | None) -> str:
    """Format a reason code with the broker's reason string and server reference, if any."""
    details = [getattr(properties, name, None) for name in ("ReasonString", "ServerReference")]
    return ", ".join([str(reason), *(text for text in details if text)])


def _missing_feature(code: int) -> BrokerFault:
    return BrokerFault(f"the broker {_MISSING_FEATURES[code]}", lasts=True)


def detect_mqtt3_broker(settings: BrokerSettings, client_id: str) -> BrokerFault | None:
    """Return a fault if the broker responds to MQTT 3.1.1 but not to MQTT 5.

    Args:
        settings: The broker's address and connection settings.
        client_id: The ID of the unanswered connection. The probes use IDs derived from it.
    """
    is_old = _responds(settings, client_id, paho.MQTTv311)
    return (
        _missing_feature(_UNSUPPORTED_VERSION)
        if is_old and not _responds(settings, client_id, paho.MQTTv5)
        else None
    )


def _responds(settings: BrokerSettings, client_id: str, protocol: MQTTProtocolVersion) -> bool:
    """Return whether the broker answers a connect in the given MQTT version, even by refusing."""
    answered = threading.Event()

    def hear(_client: Any, _userdata: Any, _flags: Any, reason: ReasonCode, _more: Any) -> None:
        if reason.value != _UNSUPPORTED_VERSION:
            answered.set()

    try:
        client = make_client(
            settings,
            f"{client_id}-{protocol}",
            username=settings.username,
            reconnects=False,
            protocol=protocol,
        )
        client.on_connect = hear
        client.connect(settings.host, settings.port, keepalive=settings.keepalive_s)
    except (OSError, TLSConfigError):
        return False
    deadline = time.monotonic() + _PROBE_S
    while not answered.is_set() and time.monotonic() < deadline:
        if client.loop(timeout=0.1) != paho.MQTT_ERR_SUCCESS:
            break
    client.disconnect()
    client._reset_sockets()  # noqa: SLF001 - otherwise its wake-up sockets stay open
    return answered.is_set()


class ResponseWatchdog:
    """A watchdog for a broker that accepts connections but never responds."""

    def __init__(
        self, ask: Callable[[], BrokerFault | None], tell: Callable[[BrokerFault | None], None]
    ) -> None:
        """Initialize the watchdog.

        Args:
            ask: Diagnoses the cause. Called on a separate thread each time the timeout expires.
            tell: Receives the diagnosis, unless the broker responded in the meantime.
        """
        self._ask, self._tell = ask, tell
        self._lock = threading.Lock()
        self._timer: threading.Timer | None = None

    def begin(self) -> None:
        """Start the timeout for the broker's response to a connect, unless it is running."""
        with self._lock:
            if self._timer is None:
                self._timer = threading.Timer(RESPONSE_TIMEOUT_S, self._on_timeout)
                self._timer.daemon = True
                self._timer.start()

    def cancel(self) -> None:
        """Cancel the timer, because the broker responded or is not accepting connections."""
        with self._lock:
            if self._timer is not None:
                self._timer.cancel()
                self._timer = None

    def _on_timeout(self) -> None:
        fault = self._ask()
        with self._lock:
            if self._timer is not threading.current_thread():
                return
            self._timer = None
        self._tell(fault)
