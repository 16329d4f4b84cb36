"""An MQTT session that aiomqtt runs on an event loop, for use from the client's threads."""

import asyncio
import socket
from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from itertools import count
from typing import Any, Final

import aiomqtt
from aiomqtt.exceptions import MqttConnectError
from paho.mqtt.client import MQTTMessage
from paho.mqtt.properties import Properties
from paho.mqtt.reasoncodes import ReasonCode
from paho.mqtt.subscribeoptions import SubscribeOptions
from roost.chassis.effects import Publish
from roost.chassis.mqtt.client import SEND_MAXIMUM, apply_broker_limits
from roost.chassis.mqtt.packets import from_paho_message, publish_properties
from roost.chassis.mqtt.session_base import SessionBase
from roost.chassis.mqtt.subscription_retries import UNSPECIFIED_ERROR
from roost.chassis.mqtt.tls import tls_context
from roost.chassis.packet_sizes import check_packet_size
from roost.chassis.ports import AckToken, PublishCallback
from roost.chassis.settings import BrokerSettings

_RECONNECT_DELAY_S: Final = 0.5
_TICK_S: Final = 0.5
_ACKED: Final = AckToken(0, 0, 0)
_TRANSIENT_CODES: Final = (0x88, 0x89)
"""Transient reason codes: server unavailable and server busy (MQTT 5.0, section 3.2.2.2)."""

_Job = Callable[[aiomqtt.Client], Awaitable[object]]


class _PublishRejectedError(Exception):
    """The broker rejected a message."""


class _Client(aiomqtt.Client):
    """An aiomqtt client that also applies the broker's limits and records rejected publishes."""

    max_packet_bytes: int | None = None
    connack: Properties | None = None

    def __init__(self, *args: Any, **options: Any) -> None:
        super().__init__(*args, **options)
        self.pending_calls_threshold = 2**16
        self._refused: dict[int, str] = {}

    def _on_connect(self, *told: Any) -> None:
        self.max_packet_bytes = apply_broker_limits(self._client, told[-1], self.max_packet_bytes)
        self.connack = told[-1]
        super()._on_connect(*told)

    def _on_publish(self, *told: Any) -> None:
        _, _, mid, reason, _ = told
        if reason.is_failure:
            self._refused[mid] = f"the broker refused it: {reason}"
        super()._on_publish(*told)

    @contextmanager
    def _pending_call(self, mid: int, value: Any, pending_dict: dict[int, Any]) -> Iterator[None]:
        try:
            with super()._pending_call(mid, value, pending_dict):
                yield
        except (asyncio.CancelledError, aiomqtt.MqttError):
            # The request was sent, so the broker may still respond, for example while
            # `asyncio.run` cancels all tasks. aiomqtt logs an error unless the ID stays pending.
            pending_dict[mid] = value
            raise
        if mid in self._refused:
            raise _PublishRejectedError(self._refused.pop(mid))


class AsyncioSession(SessionBase):
    """A `SessionPort` with a clean session, usable from any thread except its event loop's."""

    def __init__(
        self, settings: BrokerSettings, client_id: str, loop: asyncio.AbstractEventLoop
    ) -> None:
        """Prepare the connection; `start` opens it.

        Raises:
            TLSConfigError: If a certificate or key file is unusable.
        """
        super().__init__(self._subscribe, self._unsubscribe)
        self._settings, self.client_id, self._loop = settings, client_id, loop
        self._prefix = settings.topic_prefix
        self._tls = tls_context(settings) if settings.tls else None
        if self._tls is not None:  # aiomqtt would verify the address, not the site's name
            wrap, name = self._tls.wrap_socket, {"server_hostname": settings.server_name}
            vars(self._tls)["wrap_socket"] = lambda sock, **how: wrap(sock, **{**how, **name})
        self._sequence = count()
        self._unacknowledged: dict[int, tuple[Publish, PublishCallback | None]] = {}
        self._client: _Client | None = None
        self._jobs: set[asyncio.Task[None]] = set()
        self._cancel: Callable[[], object] = lambda: None
        self.max_packet_bytes = settings.max_packet_bytes

    def start(self) -> None:
        """Open the connection, and keep it open until `stop`."""
        self._cancel = asyncio.run_coroutine_threadsafe(self._stay_connected(), self._loop).cancel

    def stop(self) -> None:
        """Close the connection."""
        with suppress(RuntimeError):  # the loop has ended, and the connection with it
            self._cancel()

    def publish(self, message: Publish, done: PublishCallback | None = None) -> None:
        """Publish with QoS 1, retrying after a reconnect, and call `done` with the result."""
        if (problem := self.too_large(message)) is None:
            self._loop.call_soon_threadsafe(self._enqueue, next(self._sequence), message, done)
        elif done is not None:
            done(problem)

    def too_large(self, message: Publish) -> str | None:
        """Return an error message if `message` exceeds the broker's size limit, otherwise None."""
        return check_packet_size(self._prefix, message, self.max_packet_bytes)

    def ack(self, token: AckToken) -> None:
        """Do nothing, because aiomqtt acknowledges every message itself."""

    def _subscribe(self, filters: list[tuple[str, SubscribeOptions]]) -> int:
        prefixed = [(self._prefix + name, options) for name, options in filters]

        def on_suback(number: int, reasons: Sequence[ReasonCode]) -> None:
            answers = list(zip((name for name, _ in filters), reasons, strict=False))
            failed = [name for name, reason in answers if reason.value == UNSPECIFIED_ERROR]
            refused = [name for name, reason in answers if reason.value > UNSPECIFIED_ERROR]
            self._subscriptions.on_suback(number, refused, failed)

        return self._submit(lambda client: client.subscribe(prefixed), on_suback)

    def _unsubscribe(self, filters: list[str]) -> int | None:
        prefixed = [self._prefix + name for name in filters]
        with suppress(RuntimeError):  # as in `stop`
            return self._submit(
                lambda client: client.unsubscribe(prefixed),
                lambda number, _: self._subscriptions.on_unsuback(number),
            )
        return None

    def _submit(self, job: _Job, on_acknowledged: Callable[[int, Any], None]) -> int:
        """Start a subscription change, and return the ID that `on_acknowledged` will receive."""
        number = next(self._sequence)

        async def run(client: aiomqtt.Client) -> None:
            on_acknowledged(number, await job(client))

        self._loop.call_soon_threadsafe(self._start_job, run)
        return number

    # --- The methods below run on the event loop, which starts jobs in submission order. ---

    def _enqueue(self, number: int, message: Publish, done: PublishCallback | None) -> None:
        self._unacknowledged[number] = message, done
        self._start_job(lambda client: self._send(client, number))

    def _start_job(self, job: _Job) -> None:
        """Start an MQTT operation if connected; otherwise a reconnect resubscribes and resends."""

        async def do(client: _Client) -> None:
            with suppress(aiomqtt.MqttError):  # as above
                await job(client)

        if self._client is not None:
            task = self._loop.create_task(do(self._client))
            self._jobs.add(task)
            task.add_done_callback(self._jobs.discard)

    async def _send(self, client: aiomqtt.Client, number: int) -> None:
        (message, done), problem = self._unacknowledged[number], None
        topic, properties = self._prefix + message.topic, publish_properties(message)
        try:
            await client.publish(topic, message.payload, 1, message.retain, properties)
        except _PublishRejectedError as refused:
            problem = f"{message.topic}: {refused}"
        del self._unacknowledged[number]
        if done is not None:
            done(problem)

    async def _stay_connected(self) -> None:
        while True:
            try:
                async with self._new_client() as client:
                    await self._serve(client)
            except MqttConnectError as refused:
                if refused.rc not in _TRANSIENT_CODES:
                    self.on_fatal(f"the broker refused the connection: {refused.rc}")
                    return
            except aiomqtt.MqttError:
                pass  # The waiting caller reports the failure when it times out.
            finally:  # Not earlier, because responses can arrive until the connection has closed.
                for job in self._jobs:
                    job.cancel()
            await asyncio.sleep(_RECONNECT_DELAY_S)

    def _new_client(self) -> _Client:
        settings = self._settings
        client = _Client(
            settings.host,
            settings.port,
            username=settings.username,
            password=settings.password and settings.password.get_secret_value(),
            identifier=self._prefix + self.client_id,
            protocol=aiomqtt.ProtocolVersion.V5,
            clean_start=True,
            keepalive=settings.keepalive_s,
            max_inflight_messages=SEND_MAXIMUM,
            tls_context=self._tls,
            socket_options=[(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)],
        )
        client.max_packet_bytes = settings.max_packet_bytes
        return client

    async def _serve(self, client: _Client) -> None:
        """Resubscribe, resend pending messages, then dispatch messages until disconnected."""
        self._client, self.max_packet_bytes = client, client.max_packet_bytes
        client.timeout = float("inf")  # Each caller applies its own timeout.
        self.generation += 1
        try:
            self._resubscribe(client.connack)
            self._start_job(self._run_timers)
            for number in list(
                self._unacknowledged
            ):  # After subscribing, so that no reply is missed.
                self._loop.call_soon(
                    self._start_job, lambda client, n=number: self._send(client, n)
                )
            self._connected.set()
            self.on_connected(self.generation)
            async for message in client.messages:
                self._dispatch(message)
        finally:
            self._client, client.timeout = None, _RECONNECT_DELAY_S
            self._connected.clear()
            self._subscriptions.closed()
            self.on_disconnected()

    async def _run_timers(self, _client: aiomqtt.Client) -> None:
        while True:
            await asyncio.sleep(_TICK_S)
            self._subscriptions.tick()

    def _dispatch(self, message: aiomqtt.Message) -> None:
        plain = MQTTMessage(topic=message.topic.value.encode())
        plain.payload, plain.retain = message.payload, message.retain
        plain.properties = message.properties
        received = self.copy_reader.substitute(from_paho_message(plain, self._prefix))
        if received is None or (received := self._subscriptions.admit(received)) is None:
            return
        if handler := self._subscriptions.handler_for(received.topic):
            handler(received, _ACKED)
