"""``/mqtt``: a phone's WebSocket, guarded, piped to the broker's TCP port.

Not the broker's own WebSocket listener: mosquitto 2.0's sends at about 42 KB/s, and would let
phones in with all that a broker's user may do.
"""

import asyncio
import contextlib
import hashlib
from collections.abc import AsyncIterator, Callable
from itertools import islice
from typing import Any, Final

from roost.chassis.logs import get_logger
from roost.chassis.settings import BrokerSettings
from roost.chassis.tls import tls_context
from roost.ios_bridge.adapters.questions import Questions
from roost.ios_bridge.core.events import EntryAsked
from roost.ios_bridge.core.guard import Framer, Guard, Login, read_connect
from roost.ios_bridge.errors import GuardRefused
from starlette.websockets import WebSocket, WebSocketDisconnect

SUBPROTOCOL: Final = "mqtt"
POLICY_VIOLATION, GOING_AWAY = 1008, 1001
_READ_BYTES: Final = 65_536
_FIRST_S: Final = 10.0
PACKETS_A_SECOND: Final = 100
"""Of one phone; it says something every ten seconds."""
_AT_ONCE: Final = 20


class Pipes:
    """The connections of all phones; each phone has one."""

    def __init__(
        self,
        settings: BrokerSettings,
        questions: Questions,
        clock: Callable[[], float],
        names: tuple[str | None, str | None],
        found: Callable[[], tuple[str, int] | None] = lambda: None,
    ) -> None:
        """Pipe to a broker.

        Args:
            settings: Where the broker is.
            questions: Ask whether a password is right.
            clock: Seconds, as in the events.
            names: User name and password that phones have at the broker.
            found: Tells where the bridge itself is connected to it now, if it is.

        Raises:
            TrustUnusable: a certificate or key file of the settings cannot be used.
        """
        self._settings, self._questions, self._clock = settings, questions, clock
        self._names, self._found = names, found
        # One for all connections: authorities that come later are added to those that live.
        self._trust = tls_context(settings) if settings.tls else None
        self._open: dict[str, tuple[asyncio.AbstractEventLoop, asyncio.Task[Any]]] = {}

    async def serve(self, socket: WebSocket) -> None:
        """Carry one connection from its begin to its end."""
        if SUBPROTOCOL not in socket.scope.get("subprotocols", []):
            await socket.close(POLICY_VIOLATION, "speak the subprotocol mqtt")
            return
        await socket.accept(SUBPROTOCOL)
        framer, end = Framer(), (GOING_AWAY, "the connection ended")
        try:
            guard = await asyncio.wait_for(self._enter(socket, framer), _FIRST_S)
            await self._carry(socket, framer, guard)
        except GuardRefused as refused:
            get_logger().warning("phone.refused", why=str(refused))
            end = POLICY_VIOLATION, str(refused)[:100]
        except (OSError, TimeoutError) as error:
            get_logger().info("pipe.broke", why=repr(error))
            end = GOING_AWAY, "the broker is away"
        except WebSocketDisconnect:
            pass
        finally:
            await _close(socket, *end)

    def cut(self, device: str) -> None:
        """End a phone's connection, from any thread."""
        found = self._open.get(device)
        if found is not None:
            loop, task = found
            loop.call_soon_threadsafe(task.cancel)

    async def _enter(self, socket: WebSocket, framer: Framer) -> Guard:
        """Read a phone's CONNECT and return its guard.

        Nothing else of what came is looked at before the password: it could be a million packets.
        """
        packet = next(framer.feed(await _bytes(socket)), None)
        while packet is None:
            packet = next(framer.feed(await _bytes(socket)), None)
        login = read_connect(packet)
        await self._require(login)
        return Guard(login, self._settings.topic_prefix)

    async def _require(self, login: Login) -> None:
        """Make sure that this is a phone of ours now.

        Raises:
            GuardRefused: it is none, or the password is another one.
        """
        secret = hashlib.sha256(login.password).hexdigest()
        answer = await self._questions.ask(
            lambda request: EntryAsked(self._clock(), request, login.device, secret)
        )
        if answer.refusal is not None:
            raise GuardRefused(f"{answer.refusal}: {login.device:.64}")

    async def _carry(self, socket: WebSocket, framer: Framer, guard: Guard) -> None:
        reader, writer = await self._dial()
        try:
            async with self._only(socket, guard):
                # From here on `cut` finds it; it may have been revoked just before.
                await self._require(guard.login)
                writer.write(guard.connect(*self._names))
                up = asyncio.create_task(_upwards(socket, framer, guard, writer))
                down = asyncio.create_task(_downwards(reader, socket))
                await _first_of(up, down)
        finally:
            writer.close()

    async def _dial(self) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        """Connect to the broker where the bridge is connected to it.

        Raises:
            OSError: it is not there, not known yet, or another one.
        """
        settings, found = self._settings, self._found()
        if found is None and settings.is_looked_for:
            raise ConnectionError("the broker has not been found yet")
        host, port = found or (settings.host, settings.port)
        if self._trust is None:
            return await asyncio.open_connection(host, port)
        name = host if settings.is_looked_for else settings.host
        return await asyncio.open_connection(
            host, port, ssl=self._trust, server_hostname=settings.site or name
        )

    @contextlib.asynccontextmanager
    async def _only(self, socket: WebSocket, guard: Guard) -> AsyncIterator[None]:
        """Let the newest connection of a phone be its only one, and tell the one before."""
        device = guard.login.device
        task = asyncio.current_task()
        assert task is not None
        old = self._open.get(device)
        self._open[device] = mine = (asyncio.get_running_loop(), task)
        if old is not None:
            old[1].cancel()
        try:
            yield
        except asyncio.CancelledError:
            get_logger().info("pipe.cut", device=device)
            if self._open.get(device, mine) is not mine:
                with contextlib.suppress(RuntimeError, WebSocketDisconnect):
                    await socket.send_bytes(guard.taken_over())
                    # Said twice: Swift's Foundation may drop a message right before the end.
                    await socket.close(GOING_AWAY, "session taken over")
        finally:
            if self._open.get(device) is mine:
                del self._open[device]


async def _upwards(
    socket: WebSocket, framer: Framer, guard: Guard, writer: asyncio.StreamWriter
) -> None:
    data = b""  # packets may have come with the first one
    while True:
        packets = framer.feed(data)
        while some := [guard.check(packet) for packet in islice(packets, _AT_ONCE)]:
            writer.write(b"".join(some))
            await writer.drain()
            # One frame holds half a million pings: others have their turn, and the broker its rest.
            await asyncio.sleep(len(some) / PACKETS_A_SECOND)
        data = await _bytes(socket)


async def _downwards(reader: asyncio.StreamReader, socket: WebSocket) -> None:
    while data := await reader.read(_READ_BYTES):
        await socket.send_bytes(data)


async def _bytes(socket: WebSocket) -> bytes:
    try:
        return await socket.receive_bytes()
    except KeyError:
        raise GuardRefused("MQTT comes in binary frames") from None


async def _first_of(*tasks: "asyncio.Task[None]") -> None:
    """Wait until one ends, end the others, and raise what ended it."""
    try:
        done, _ = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
    for task in done:
        task.result()


async def _close(socket: WebSocket, code: int, why: str) -> None:
    with contextlib.suppress(RuntimeError, WebSocketDisconnect):
        await socket.close(code, why)
