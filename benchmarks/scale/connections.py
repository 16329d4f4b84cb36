"""The broker connections of simulated proplets: one for all of them, or one each."""

import resource
import selectors
import threading
import time
from collections.abc import Callable, Iterable, Sequence
from typing import Any, Final

import paho.mqtt.client as paho
from paho.mqtt.subscribeoptions import SubscribeOptions
from roost.chassis.mqtt.client import Client, make_client
from roost.chassis.settings import BrokerSettings

_KEEP_ALIVE_S: Final = 15
_POLL_S: Final = 0.05
_REQUESTS: Final = ("start", "stop", "resend")


class Connections:
    """The MQTT clients of a fleet, which are the client class that real proplets use.

    Attributes:
        lock: Guards separate connections, whose clients are not thread-safe.
    """

    def __init__(
        self,
        url: str,
        on_message: Callable[[paho.Client, Any, paho.MQTTMessage], None],
        on_publish: Callable[..., None],
    ) -> None:
        """Initialize without connecting."""
        self._settings = BrokerSettings(broker=url)
        self._on_message, self._on_publish = on_message, on_publish
        self._clients: dict[str, Client] = {}
        self._subscribed = threading.Semaphore(0)
        self._selector = selectors.DefaultSelector()
        self._writers: set[paho.Client] = set()
        self.lock = threading.RLock()

    def __getitem__(self, proplet: str) -> Client:
        """Return a proplet's client."""
        return self._clients[proplet]

    def open_shared(self, proplets: Sequence[str]) -> None:
        """Open one connection for all proplets, and wait until it is subscribed."""
        client = self._connect("fleet", "+")
        self._clients = dict.fromkeys(proplets, client)
        client.loop_start()
        self._wait_subscribed()

    def open_separate(
        self, proplets: Sequence[str], enrolled: BrokerSettings | None = None
    ) -> None:
        """Open a connection for each proplet, and wait until all are subscribed.

        With `enrolled`, each logs in under its name, with that address and password.
        """
        raise_open_file_limit()
        threading.Thread(target=self._serve, daemon=True).start()
        for proplet in proplets:
            with self.lock:
                client = self._clients[proplet] = self._connect(proplet, proplet, enrolled)
                client.on_socket_register_write = lambda writer, *_: self._writers.add(writer)
                self._selector.register(client.socket(), selectors.EVENT_READ, client)  # type: ignore[arg-type]
            self._wait_subscribed()

    def _connect(
        self, client_id: str, level: str, enrolled: BrokerSettings | None = None
    ) -> Client:
        settings, username = (enrolled, client_id) if enrolled else (self._settings, None)
        client = make_client(settings, client_id, username=username, reconnects=False)
        options = SubscribeOptions(qos=1)
        filters = [(f"proplets/{level}/tasks/+/{request}", options) for request in _REQUESTS]

        def on_subscribe(*_: object) -> None:
            client.on_subscribe = lambda *_: None
            self._subscribed.release()

        client.on_connect = lambda *_: client.subscribe(filters)  # type: ignore[assignment]
        client.on_subscribe = on_subscribe
        client.on_message, client.on_publish = self._on_message, self._on_publish
        client.connect(settings.host, settings.port, _KEEP_ALIVE_S)
        return client

    def _wait_subscribed(self) -> None:
        if not self._subscribed.acquire(timeout=60):
            raise TimeoutError(f"no broker at {self._settings.broker}")

    def _serve(self) -> None:
        """Serve all connections on one thread, because paho's loop cannot use many sockets."""
        pinged_at = time.monotonic()
        while True:
            readable = self._selector.select(_POLL_S)
            with self.lock:
                for key, _ in readable:
                    key.data.loop_read()
                if time.monotonic() > pinged_at + 1:
                    pinged_at = time.monotonic()
                    for client in self._clients.values():
                        client.loop_misc()
                self._write(tuple(self._writers))

    def _write(self, clients: Iterable[paho.Client]) -> None:
        for client in clients:
            client.loop_write()
            if not client.want_write():
                self._writers.discard(client)


def raise_open_file_limit() -> None:
    """Let this process and its children open as many files as the system allows."""
    _, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))
