"""A connection that aiomqtt runs on an event loop, for the client's threads to use."""

import asyncio
import socket
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager, suppress
from itertools import count
from typing import Any, Final

import aiomqtt
from aiomqtt.exceptions import MqttConnectError
from paho.mqtt.client import MQTTMessage
from paho.mqtt.subscribeoptions import SubscribeOptions
from roost.chassis.client import SEND_MAXIMUM
from roost.chassis.effects import Publish
from roost.chassis.packets import publish_properties, received_from, too_large
from roost.chassis.ports import Done, Token
from roost.chassis.session_base import SessionBase
from roost.chassis.settings import BrokerSettings
from roost.chassis.tls import tls_context

_AGAIN_S: Final = 0.5
_ACKED: Final = Token(0, 0, 0)
#: The broker is unavailable, or busy (MQTT 5.0, section 3.2.2.2).
_PASSING: Final = (0x88, 0x89)

_Job = Callable[[aiomqtt.Client], Awaitable[object]]


class _Refused(Exception):  # noqa: N818 - the broker's answer
    """The broker did not take a message."""


class _Client(aiomqtt.Client):
    """Keeps what aiomqtt drops: the broker's limit, and that it refused a message."""

    max_packet_bytes: int | None = None

    def __init__(self, *args: Any, **options: Any) -> None:
        super().__init__(*args, **options)
        self.pending_calls_threshold = 2**16
        self._refused: dict[int, str] = {}

    def _on_connect(self, *told: Any) -> None:
        self.max_packet_bytes = getattr(told[-1], "MaximumPacketSize", None)
        super()._on_connect(*told)

    def _on_publish(self, *told: Any) -> None:
        _, _, mid, reason, _ = told
        if reason.is_failure:
            self._refused[mid] = f"the broker refused it: {reason}"
        super()._on_publish(*told)

    @contextmanager
    def _pending_call(self, mid: int, value: Any, pending_dict: dict[int, Any]) -> Iterator[None]:
        with super()._pending_call(mid, value, pending_dict):
            yield
        if mid in self._refused:
            raise _Refused(self._refused.pop(mid))


class LoopSession(SessionBase):
    """A `SessionPort` without a session at the broker. For any thread but that of its loop."""

    def __init__(
        self, settings: BrokerSettings, client_id: str, loop: asyncio.AbstractEventLoop
    ) -> None:
        """Prepare the connection; `start` opens it.

        Raises:
            TrustUnusable: a certificate or key file cannot be used.
        """
        super().__init__(self._subscribe, self._unsubscribe)
        self._settings, self._client_id, self._loop = settings, client_id, loop
        self._prefix = settings.topic_prefix
        self._tls = tls_context(settings) if settings.tls else None
        if self._tls is not None:  # aiomqtt would verify the address, not the site's name
            wrap, name = self._tls.wrap_socket, {"server_hostname": settings.server_name}
            vars(self._tls)["wrap_socket"] = lambda sock, **how: wrap(sock, **{**how, **name})
        self._numbers = count()
        self._unanswered: dict[int, tuple[Publish, Done | None]] = {}
        self._client: _Client | None = None
        self._jobs: set[asyncio.Task[None]] = set()
        self._cancel: Callable[[], object] = lambda: None
        self.max_packet_bytes: int | None = None

    def start(self) -> None:
        """Open the connection, and keep it open until `stop`."""
        self._cancel = asyncio.run_coroutine_threadsafe(self._keep_up(), self._loop).cancel

    def stop(self) -> None:
        """Close it."""
        with suppress(RuntimeError):  # the loop has ended, and the connection with it
            self._cancel()

    def publish(self, message: Publish, done: Done | None = None) -> None:
        """Publish with QoS 1, again after a reconnect; `done` hears the broker's answer."""
        if (problem := self.too_large(message)) is None:
            self._loop.call_soon_threadsafe(self._take_on, next(self._numbers), message, done)
        elif done is not None:
            done(problem)

    def too_large(self, message: Publish) -> str | None:
        """Say by how much a message is larger than the broker takes; None: it is not."""
        return too_large(self._prefix, message, self.max_packet_bytes)

    def ack(self, token: Token) -> None:
        """Do nothing: aiomqtt has acknowledged each message."""

    def _subscribe(self, filters: list[tuple[str, SubscribeOptions]]) -> None:
        told = [(self._prefix + name, options) for name, options in filters]
        self._loop.call_soon_threadsafe(self._do, lambda client: client.subscribe(told))

    def _unsubscribe(self, filters: list[str]) -> None:
        told = [self._prefix + name for name in filters]
        with suppress(RuntimeError):  # as in `stop`
            self._loop.call_soon_threadsafe(self._do, lambda client: client.unsubscribe(told))

    # --- on the loop, which begins what it is given in that order -------------------------------

    def _take_on(self, number: int, message: Publish, done: Done | None) -> None:
        self._unanswered[number] = message, done
        self._do(lambda client: self._send(client, number))

    def _do(self, job: _Job) -> None:
        """Begin something; without a connection the next one begins with it."""

        async def do(client: _Client) -> None:
            with suppress(aiomqtt.MqttError):  # as above
                await job(client)

        if self._client is not None:
            task = self._loop.create_task(do(self._client))
            self._jobs.add(task)
            task.add_done_callback(self._jobs.discard)

    async def _send(self, client: aiomqtt.Client, number: int) -> None:
        (message, done), problem = self._unanswered[number], None
        topic, properties = self._prefix + message.topic, publish_properties(message)
        try:
            await client.publish(topic, message.payload, 1, message.retain, properties)
        except _Refused as refused:
            problem = f"{message.topic}: {refused}"
        del self._unanswered[number]
        if done is not None:
            done(problem)

    async def _keep_up(self) -> None:
        while True:
            try:
                async with self._new_client() as client:
                    await self._serve(client)
            except MqttConnectError as refused:
                if refused.rc not in _PASSING:
                    self.on_fatal(f"the broker refused the connection: {refused.rc}")
                    return
            except aiomqtt.MqttError:
                pass  # whoever waits says so, once it takes too long
            finally:  # no sooner: aiomqtt logs an error for each answer that nobody awaits
                for job in self._jobs:
                    job.cancel()
            await asyncio.sleep(_AGAIN_S)

    def _new_client(self) -> _Client:
        settings = self._settings
        return _Client(
            settings.host,
            settings.port,
            username=settings.username,
            password=settings.password and settings.password.get_secret_value(),
            identifier=self._prefix + self._client_id,
            protocol=aiomqtt.ProtocolVersion.V5,
            clean_start=True,
            keepalive=settings.keepalive_s,
            max_inflight_messages=SEND_MAXIMUM,
            tls_context=self._tls,
            socket_options=[(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)],
        )

    async def _serve(self, client: _Client) -> None:
        """Hand messages over until the connection ends."""
        self._client, self.max_packet_bytes = client, client.max_packet_bytes
        client.timeout = float("inf")  # each who waits has a limit of its own
        self.generation += 1
        try:
            self._subscriptions.opened()
            for number in list(self._unanswered):  # after the subscriptions that hear the answers
                self._loop.call_soon(self._do, lambda client, n=number: self._send(client, n))
            self._connected.set()
            self.on_connected(self.generation)
            async for message in client.messages:
                self._hand_over(message)
        finally:
            self._client, client.timeout = None, _AGAIN_S
            self._connected.clear()
            self._subscriptions.closed()
            self.on_disconnected()

    def _hand_over(self, message: aiomqtt.Message) -> None:
        plain = MQTTMessage(topic=message.topic.value.encode())
        plain.payload, plain.retain = message.payload, message.retain
        plain.properties = message.properties
        received = received_from(plain, self._prefix)
        if received is not None and (handler := self._subscriptions.handler(received.topic)):
            handler(received, _ACKED)
