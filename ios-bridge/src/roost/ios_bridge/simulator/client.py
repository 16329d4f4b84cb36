"""The simulator's HTTP and MQTT client, equivalent to that of the web page or a native app."""

import hashlib
import os
import ssl
import tempfile
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final
from urllib.parse import quote, urlsplit

import httpx
import paho.mqtt.client as paho
from paho.mqtt.enums import CallbackAPIVersion
from paho.mqtt.packettypes import PacketTypes
from paho.mqtt.properties import Properties
from roost.chassis.mqtt.broker_faults import TAKEN_OVER
from roost.ios_bridge.errors import BridgeError
from roost.protocol.phone import topics
from roost.protocol.phone.messages import (
    PairReply,
    PhoneAnswer,
    PhoneAsk,
    PhoneAsleep,
    PhoneFile,
    PhoneOrder,
    PhoneReport,
    PhoneState,
)
from roost.wire.refusal import RejectedError
from roost.wire.topic import Topic

WILL_DELAY_S: Final = 15
SESSION_S: Final = 60
_TIMEOUT_S: Final = 30.0
_MAX_RETRY_AFTER_S: Final = 120
_KEEPALIVE_S: Final = 15
_TOPICS: Final[dict[type, Topic]] = {
    PhoneState: topics.STATE,
    PhoneReport: topics.REPORT,
    PhoneAsleep: topics.ASLEEP,
    PhoneAnswer: topics.ANSWER,
}


class BridgeUnreachableError(BridgeError):
    """The bridge is unreachable. A later retry may succeed.

    Attributes:
        retry_after_s: The delay that the server requested, or 0.
    """

    def __init__(self, message: str, retry_after_s: float = 0) -> None:
        super().__init__(message)
        self.retry_after_s = retry_after_s


class BridgeRejectedError(BridgeError):
    """The bridge rejected a request or upload, or does not have the requested file."""


class OutputTooLargeError(BridgeRejectedError):
    """The output exceeds the bridge's size limit, so a retry cannot succeed."""


@dataclass(frozen=True, slots=True)
class Credentials:
    """The credentials that a phone received when it paired.

    Attributes:
        url: The bridge's base URL.
        device: The phone's id.
        secret: The phone's password.
        prefix: Prefix of all topics.
        ca_file: A CA certificate to trust in addition to the system's.
    """

    url: str
    device: str
    secret: str
    prefix: str = ""
    ca_file: Path | None = None


def pair(url: str, token: str, ca_file: Path | None = None) -> Credentials:
    """Exchange an invitation token for a phone's credentials.

    Args:
        url: The bridge's base URL.
        token: Invitation token.
        ca_file: A CA certificate to trust in addition to the system's.

    Raises:
        BridgeRejectedError: If the token is invalid, used or expired.
        BridgeUnreachableError: If the bridge is unreachable.
    """
    reply = _request("POST", f"{url}/pair", json={"token": token}, verify=_tls_context(ca_file))
    paired = PairReply.decode(reply.content)
    return Credentials(url, paired.device, paired.secret, paired.topic_prefix, ca_file)


def _tls_context(ca_file: Path | None) -> ssl.SSLContext:
    """Return a TLS context that trusts the system's CAs and ``ca_file``, if given."""
    context = ssl.create_default_context()
    if ca_file is not None:
        context.load_verify_locations(ca_file)
    return context


def download_file(credentials: Credentials, file: PhoneFile, folder: Path) -> Path:
    """Return the local path of a task's file, downloading and verifying it if it is not cached.

    Raises:
        BridgeRejectedError: If the bridge does not have the file, or its size or digest is wrong.
        BridgeUnreachableError: If the bridge is unreachable.
    """
    path = folder / file.sha256
    if path.is_file():
        return path
    content = _request("GET", f"{credentials.url}/images/{file.sha256}", credentials).content
    if len(content) != file.size or hashlib.sha256(content).hexdigest() != file.sha256:
        raise BridgeRejectedError(f"{file.name}: the download does not match {file.sha256}")
    handle, name = tempfile.mkstemp(dir=folder)
    with os.fdopen(handle, "wb") as stream:
        stream.write(content)
    Path(name).replace(path)
    return path


def upload_output(credentials: Credentials, key: tuple[str, int], name: str, path: Path) -> None:
    """Upload one output file.

    Raises:
        OutputTooLargeError: If the file exceeds the bridge's size limit.
        BridgeRejectedError: If the attempt is no longer assigned to the phone.
        BridgeUnreachableError: If the bridge is unreachable.
    """
    url = f"{credentials.url}/updates/{quote(key[0], safe='')}/{key[1]}/{quote(name)}"
    _request("PUT", url, credentials, content=path.read_bytes())


def _request(
    method: str, url: str, credentials: Credentials | None = None, **more: Any
) -> httpx.Response:
    auth = None if credentials is None else (credentials.device, credentials.secret)
    if credentials is not None:
        more["verify"] = _tls_context(credentials.ca_file)
    try:
        reply = httpx.request(method, url, auth=auth, timeout=_TIMEOUT_S, **more)
    except httpx.HTTPError as error:
        raise BridgeUnreachableError(f"{method} {url}: {error!r}") from error
    if reply.status_code == httpx.codes.REQUEST_ENTITY_TOO_LARGE:
        raise OutputTooLargeError(f"{method} {url}: {reply.text:.300}")
    if reply.is_error and _is_retryable(method, reply):
        header = reply.headers.get("retry-after", "")
        wait_s = min(float(header), _MAX_RETRY_AFTER_S) if header.isdecimal() else 0
        raise BridgeUnreachableError(f"{method} {url}: {reply.status_code}", wait_s)
    if reply.is_error:
        raise BridgeRejectedError(f"{method} {url}: {reply.status_code} {reply.text:.300}")
    return reply


def _is_retryable(method: str, reply: httpx.Response) -> bool:
    """Return whether an error is temporary, or a proxy's answer to a transfer (PHONE-040)."""
    busy = (httpx.codes.REQUEST_TIMEOUT, httpx.codes.TOO_MANY_REQUESTS)
    if reply.is_server_error or reply.status_code in busy:
        return True
    with suppress(ValueError, LookupError, TypeError):
        if isinstance(reply.json()["name"], str):
            return False
    return method in ("GET", "PUT")


class BridgeConnection:
    """An MQTT connection through the bridge. It does not reconnect automatically."""

    def __init__(
        self,
        credentials: Credentials,
        connection_id: str,
        *,
        on_ready: Callable[[], None],
        on_order: Callable[[PhoneOrder], None],
        on_ask: Callable[[PhoneAsk], None],
        on_end: Callable[[], None],
        on_taken: Callable[[], None],
    ) -> None:
        """Configure the connection. Call ``open`` to connect.

        Args:
            credentials: The phone's credentials.
            connection_id: An id unique to this connection.
            on_ready: Called once the phone is connected and subscribed to its assignments.
            on_order: Called for each valid assignment.
            on_ask: Called for each valid request from a sum server.
            on_end: Called once, when the connection ends or cannot be established.
            on_taken: Called instead of ``on_end`` if another client connects as this phone.
        """
        self._credentials, self._on_order, self._on_ask = credentials, on_order, on_ask
        client = paho.Client(
            CallbackAPIVersion.VERSION2,
            client_id=credentials.device,
            protocol=paho.MQTTv5,
            transport="websockets",
            reconnect_on_failure=False,
        )
        client.ws_set_options(path=f"{urlsplit(self._credentials.url).path}/mqtt")
        client.username_pw_set(credentials.device, credentials.secret)
        if urlsplit(credentials.url).scheme == "https":
            client.tls_set_context(_tls_context(credentials.ca_file))
        will = Properties(PacketTypes.WILLMESSAGE)  # type: ignore[no-untyped-call]
        will.WillDelayInterval = WILL_DELAY_S
        asleep = PhoneAsleep(connection_id=connection_id)
        client.will_set(self._topic(topics.ASLEEP), asleep.encode(), 1, properties=will)
        client.on_connect = self._on_connect
        client.on_subscribe = lambda *_: on_ready()
        client.on_message = self._on_message
        client.on_disconnect = lambda *args: on_taken() if args[3] == TAKEN_OVER else on_end()
        client.on_connect_fail = lambda *_: on_end()
        self._client = client

    def _topic(self, row: Topic) -> str:
        return self._credentials.prefix + row.format(device=self._credentials.device)

    def open(self) -> None:
        """Connect to the bridge and start the network thread.

        Raises:
            BridgeUnreachableError: If the bridge is unreachable.
        """
        parts = urlsplit(self._credentials.url)
        port = parts.port or (443 if parts.scheme == "https" else 80)
        properties = Properties(PacketTypes.CONNECT)  # type: ignore[no-untyped-call]
        properties.SessionExpiryInterval = SESSION_S
        try:
            self._client.connect(
                parts.hostname or "",
                port,
                keepalive=_KEEPALIVE_S,
                clean_start=True,
                properties=properties,
            )
        except (OSError, paho.WebsocketConnectionError) as error:
            self._close_sockets()
            raise BridgeUnreachableError(f"{self._credentials.url}: {error!r}") from error
        self._client.loop_start()

    def publish(self, message: PhoneState | PhoneReport | PhoneAsleep | PhoneAnswer) -> None:
        """Publish a message on the phone's topic for that message type."""
        self._client.publish(self._topic(_TOPICS[type(message)]), message.encode(), qos=1)

    def close(self) -> None:
        """Disconnect cleanly, without calling ``on_end``."""
        self._client.on_disconnect = None
        self._client.disconnect()
        self._client.loop_stop()
        self._close_sockets()

    def abort(self) -> None:
        """Drop the connection without a DISCONNECT, as if the phone had lost its network."""
        self._client.on_disconnect = None
        self._client._sock_close()  # noqa: SLF001 - paho has no public way to drop a connection
        self._client.loop_stop()
        self._close_sockets()

    def _close_sockets(self) -> None:
        """Close paho's wake-up sockets, which would otherwise stay open until collected."""
        self._client._reset_sockets()  # noqa: SLF001 - as above

    def _on_connect(self, client: paho.Client, *args: Any) -> None:
        if not args[2].is_failure:
            client.subscribe([(self._topic(topic), 1) for topic in (topics.ORDER, topics.ASK)])

    def _on_message(self, _client: Any, _userdata: Any, message: paho.MQTTMessage) -> None:
        payload = bytes(message.payload)
        with suppress(RejectedError):
            if message.topic == self._topic(topics.ASK):
                self._on_ask(PhoneAsk.decode(payload))
            else:
                self._on_order(PhoneOrder.decode(payload))
