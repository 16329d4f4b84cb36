"""The check that a server supports this client's release (WIRE-130)."""

from collections.abc import Callable
from typing import Final, Protocol

from roost.chassis.received_message import ReceivedMessage
from roost.chassis.version import VERSION
from roost.client.errors import ForbiddenError, RoostError, WaitTimeoutError
from roost.wire.refusal import UNSUPPORTED_RELEASE, RejectedError
from roost.wire.releases import SUPPORTED_RELEASES, Skew, describe_skew, find_skew
from roost.wire.service_messages import HEARTBEAT, HEARTBEAT_INTERVAL_S, Heartbeat

_TOPIC: Final = HEARTBEAT.format(service="manager")
_LIVE_TIMEOUT_S: Final = 2 * HEARTBEAT_INTERVAL_S
# Peer: 0.6.0, whose heartbeat lists no releases.
_UNSTATED: Final = ("0.6",)


class _Connection(Protocol):
    """The part of a `BrokerConnection` that the check uses. That class imports this module."""

    def retained(self, topic: str) -> ReceivedMessage | None: ...

    def subscribe(self, *topic_filters: str, retained: bool = True) -> None: ...

    def unsubscribe(self, *topic_filters: str) -> None: ...

    def await_message(
        self, wanted: Callable[[ReceivedMessage], bool], timeout_s: float, otherwise: str
    ) -> ReceivedMessage: ...


def check_server_releases(connection: _Connection) -> tuple[str, ...]:
    """Return the series that the server supports, or this release's if no server shows them.

    Raises:
        RoostError: If the server does not support this client.
    """
    try:
        supported = _read_releases(connection.retained(_TOPIC))
    except ForbiddenError:  # A login that may not list is refused by the request itself.
        return SUPPORTED_RELEASES
    if find_skew(VERSION, supported):  # The retained heartbeat may predate an upgrade.
        supported = _read_releases(_await_live_heartbeat(connection))
    if skew := find_skew(VERSION, supported):
        fix = "Install" if skew is Skew.TOO_OLD else "Upgrade the server and restart it, or install"
        raise RoostError(
            f"this client {describe_skew(VERSION, supported)}. {fix} Roost {supported[-1]} here: "
            '`pip install --upgrade "roost @ git+URL@COMMIT"`, with the repository\'s URL and the '
            "commit that `roost --version` shows on the server",
            code=UNSUPPORTED_RELEASE.code,
        )
    return supported


def _await_live_heartbeat(connection: _Connection) -> ReceivedMessage | None:
    connection.subscribe(_TOPIC, retained=False)
    try:
        return connection.await_message(lambda received: not received.retain, _LIVE_TIMEOUT_S, "")
    except WaitTimeoutError:
        return None
    finally:
        connection.unsubscribe(_TOPIC)


def _read_releases(received: ReceivedMessage | None) -> tuple[str, ...]:
    if received is None:
        return SUPPORTED_RELEASES
    try:
        return Heartbeat.decode(received.payload).releases or _UNSTATED
    except RejectedError:
        return SUPPORTED_RELEASES
