"""A real bridge as a process, and what a test needs beside it."""

import json
import os
import queue
import random
import secrets
import signal
import time
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import httpx
import pytest
from roost.chassis.effects import Publish
from roost.chassis.mqtt.session import Session
from roost.chassis.one_time_tokens import digest
from roost.chassis.ports import AckToken
from roost.chassis.received_message import ReceivedMessage
from roost.chassis.settings import BrokerSettings
from roost.protocol.phone import topics
from roost.protocol.phone.messages import InvitePhone

from tests.support.processes import Process, start_service
from tests.support.waiting import DEADLINE_S

TOKEN = "T" * 22


class Operator:
    """A client with all permissions that subscribes to every topic."""

    def __init__(self, url: str) -> None:
        self._inbox: queue.SimpleQueue[ReceivedMessage] = queue.SimpleQueue()
        settings = BrokerSettings(broker=url)
        self.session = Session(settings, "operator", rng=random.Random(1), clean=True)
        self.session.subscribe("#", self._take)
        self.session.start()
        assert self.session.wait_connected(DEADLINE_S)

    def _take(self, received: ReceivedMessage, token: AckToken) -> None:
        self.session.ack(token)
        self._inbox.put(received)

    def publish(self, topic: str, message: Any, *, retain: bool = False) -> None:
        """Publish a message or bytes, and wait until the broker has it."""
        done: queue.SimpleQueue[str | None] = queue.SimpleQueue()
        payload = message if isinstance(message, bytes) else message.encode()
        self.session.publish(Publish(topic, payload, retain=retain), done.put)
        assert done.get(timeout=DEADLINE_S) is None

    def catch_up(self) -> None:
        """Discard the messages published so far, so that later waits see only new ones."""
        self.publish("tests/here", mark := secrets.token_bytes(8))
        while self.wait_bytes("tests/here") != mark:
            pass

    def wait(self, topic: str, wanted: Callable[[Any], bool] = lambda _said: True) -> Any:
        """Return the JSON of the first message on a topic that is wanted."""
        while True:
            said = json.loads(self.wait_bytes(topic))
            if wanted(said):
                return said

    def wait_topics(self, names: Iterable[str]) -> dict[str, Any]:
        """Return the JSON of what came on each of these topics, in whatever order."""
        return self.wait_all(dict.fromkeys(names, lambda _said: True))

    def wait_all(self, wanted: Mapping[str, Callable[[Any], bool]]) -> dict[str, Any]:
        """Return the JSON of the first message that is wanted on each topic, in whatever order.

        Whoever waits for one topic after the other loses what came on the second meanwhile.
        """
        came, ends = dict[str, Any](), time.monotonic() + DEADLINE_S
        while missing := wanted.keys() - came.keys():
            received = self._inbox.get(timeout=max(0.01, ends - time.monotonic()))
            if received.topic in missing and received.payload:
                said = json.loads(received.payload)
                if wanted[received.topic](said):
                    came[received.topic] = said
        return came

    def collect_until(self, topic: str) -> dict[str, list[bytes]]:
        """Return all payloads by their topics, up to the first one on this topic."""
        heard, ends = dict[str, list[bytes]](), time.monotonic() + DEADLINE_S
        while topic not in heard:
            received = self._inbox.get(timeout=max(0.01, ends - time.monotonic()))
            heard.setdefault(received.topic, []).append(received.payload)
        return heard

    def wait_bytes(self, topic: str) -> bytes:
        """Return the next payload on a topic; what else came is forgotten."""
        ends = time.monotonic() + DEADLINE_S
        while True:
            received = self._inbox.get(timeout=max(0.01, ends - time.monotonic()))
            if received.topic == topic and received.payload:
                return received.payload


@dataclass
class Bridge:
    """A bridge's process."""

    process: Process[bytes]
    log: Path
    card: Any = None

    @property
    def url(self) -> str:
        """The URL that phones connect to."""
        found: str = self.card["url"]
        return found

    def stop(self, number: int = signal.SIGTERM) -> int:
        """Stop the process and return its exit code."""
        self.process.send_signal(number)
        return self.process.wait(DEADLINE_S)


@pytest.fixture
def operator(broker: Any) -> Iterator[Operator]:
    """Return an operator on a broker of the test's own."""
    made = Operator(broker.url)
    yield made
    made.session.stop()


@pytest.fixture
def start_bridge(
    broker: Any, operator: Operator, tmp_path: Path
) -> Iterator[Callable[..., Bridge]]:
    """Return a function that starts a bridge and waits until it is online."""
    running: list[Bridge] = []

    def start(**settings: str) -> Bridge:
        log = tmp_path / f"bridge-{len(running)}.log"
        environment = {
            **os.environ, "ROOST_BROKER": broker.url, "ROOST_PHONE_PORT": "0",
            "ROOST_STATE_DIR": str(tmp_path / "bridge"), **settings,
        }  # fmt: skip
        process = start_service("roost.ios_bridge", environment, log)
        made = Bridge(process, log)
        running.append(made)
        try:
            made.card = operator.wait("phones/bridge", lambda said: said["status"] == "online")
        except queue.Empty:
            raise AssertionError(log.read_text()) from None
        return made

    yield start
    for each in running:
        each.process.kill()
        each.process.wait(DEADLINE_S)


@pytest.fixture
def bridge(start_bridge: Callable[..., Bridge]) -> Bridge:
    """Return a running bridge."""
    return start_bridge()


def pair(operator: Operator, bridge: Bridge, device: str, token: str = TOKEN) -> tuple[str, str]:
    """Pair a phone and return its credentials."""
    invite = InvitePhone(invite_id=f"i-{device}", token_sha256=digest(token), device=device)
    operator.publish(topics.INVITE.template, invite)
    operator.wait("phones/state", lambda said: said.get("invites"))
    reply = httpx.post(f"{bridge.url}/pair", json={"token": token}, timeout=DEADLINE_S)
    assert reply.status_code == 200, reply.text
    return device, reply.json()["secret"]
