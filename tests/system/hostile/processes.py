"""A real service process whose disk can fill up, and a client that simulates its peers."""

import os
import queue
import random
import resource
import subprocess
import sys
import threading
from collections.abc import Callable
from pathlib import Path
from typing import Self

from roost.chassis.effects import Publish
from roost.chassis.mqtt.session import Session
from roost.chassis.ports import AckToken
from roost.chassis.received_message import ReceivedMessage
from roost.chassis.settings import BrokerSettings
from roost.chassis.transfer.fetcher import publish_all
from roost.wire.topic import matches

from tests.support.processes import Process
from tests.support.waiting import DEADLINE_S, wait_until

_NO_ROOM = 1


class Service:
    """One service in a separate process. It logs to a pipe, which no file size limit affects."""

    def __init__(self, name: str, url: str, state: Path, **environment: str) -> None:
        """Prepare it; ``start`` starts it."""
        self.state, self._name = state, name
        self._environment = {
            **os.environ,
            "ROOST_BROKER": url,
            "ROOST_STATE_DIR": str(state),
            "ROOST_LOG_FORMAT": "json",
            **environment,
        }

    def __enter__(self) -> Self:
        """Start it."""
        self.start()
        return self

    def __exit__(self, *_: object) -> None:
        """Stop the process cleanly."""
        self.process.terminate()
        assert self.process.wait(DEADLINE_S) == 0

    def start(self) -> None:
        """Start the process and wait until it is connected."""
        self._start([sys.executable, "-m", f"roost.{self._name}"])
        self.log("broker.connected")

    def start_full(self) -> None:
        """Start the process where there is no room from the beginning."""
        module = [sys.executable, "-m", f"roost.{self._name}"]
        self._start(["/bin/sh", "-c", 'ulimit -f 0; exec "$@"', "sh", *module])

    def _start(self, command: list[str]) -> None:
        self.process = Process(command, env=self._environment, stderr=subprocess.PIPE)
        self._lines: queue.SimpleQueue[str] = queue.SimpleQueue()
        threading.Thread(target=self._read, args=(self.process,), daemon=True).start()

    def _read(self, process: Process[bytes]) -> None:
        assert process.stderr is not None
        with process.stderr as stream:
            for line in stream:
                self._lines.put(line.decode())

    def log(self, event: str) -> str:
        """Wait for a line of the log and return it."""
        while True:
            line = self._lines.get(timeout=DEADLINE_S)
            if f'"{event}"' in line:
                return line

    def kill(self) -> None:
        """End it as ``kill -9`` does."""
        self.process.kill()
        self.process.wait(DEADLINE_S)

    def fill_disk(self) -> None:
        """Let no file grow, whoever writes it."""
        resource.prlimit(self.process.pid, resource.RLIMIT_FSIZE, (_NO_ROOM, -1))

    def make_room(self) -> None:
        """Let files grow again."""
        resource.prlimit(self.process.pid, resource.RLIMIT_FSIZE, (-1, -1))


class Client:
    """A client that sends requests and receives all messages."""

    def __init__(self, url: str) -> None:
        """Connect."""
        settings = BrokerSettings(broker=url)
        self.session = Session(settings, "hostile", rng=random.Random(1), clean=True)
        self._heard: list[ReceivedMessage] = []
        self._news = threading.Condition()
        self.session.subscribe("#", self._hear)
        self.session.start()
        assert self.session.wait_connected(DEADLINE_S)

    def _hear(self, received: ReceivedMessage, token: AckToken) -> None:
        self.session.ack(token)
        with self._news:
            self._heard.append(received)
            self._news.notify_all()

    def send(self, topic: str, payload: bytes, **more: object) -> None:
        """Publish and wait for the acknowledgement."""
        publish_all(self.session, [Publish(topic, payload, **more)], DEADLINE_S)  # type: ignore[arg-type]

    def has_received(self, topic: str, wanted: Callable[[ReceivedMessage], bool] = bool) -> bool:
        """Return whether a matching message has arrived on a topic."""
        with self._news:
            return any(matches(topic, each.topic) and wanted(each) for each in self._heard)

    def wait(
        self,
        topic: str,
        wanted: Callable[[ReceivedMessage], bool] = bool,
        patience_s: float = DEADLINE_S,
    ) -> bool:
        """Wait for a wanted message on a topic; return whether it came."""
        with self._news:
            return self._news.wait_for(
                lambda: any(matches(topic, each.topic) and wanted(each) for each in self._heard),
                patience_s,
            )

    def send_until_answered(
        self, order: tuple[str, bytes], answer: str, wanted: Callable[[ReceivedMessage], bool]
    ) -> None:
        """Repeat a request until it is answered, since a service connects before it subscribes."""

        def ask() -> object:
            self.send(*order)
            return self.wait(answer, wanted, 1.0)

        wait_until(ask, f"the expected answer arrives on {answer}")

    def close(self) -> None:
        """Disconnect."""
        self.session.stop()
