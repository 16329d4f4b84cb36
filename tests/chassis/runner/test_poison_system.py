"""A service, killed again and again by one message, over a real broker: it finds it and goes on."""

import contextlib
import json
import os
import queue
import random
import sys
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from roost.chassis.effects import Publish
from roost.chassis.mqtt.session import Session
from roost.chassis.ports import AckToken
from roost.chassis.received_message import ReceivedMessage
from roost.chassis.settings import BrokerSettings
from roost.chassis.storage.store import Store

from tests.conftest import Mosquitto
from tests.support.processes import Process
from tests.support.waiting import DEADLINE_S, wait_until

pytestmark = pytest.mark.system
MAX_CRASHES = 2
SERVICE = f"""
import os, signal, sys
from dataclasses import dataclass
from roost.chassis.runner import poison_messages
from roost.chassis.core import Decision
from roost.chassis.effects import Publish
from roost.chassis.service import ServiceComponents, serve
from roost.chassis.settings import ServiceSettings

poison_messages.MAX_CRASHES = {MAX_CRASHES}

@dataclass(frozen=True)
class Word:
    word: str

class Core:
    kinds = {{"word": Word}}
    volatile = frozenset()
    effects = ()

    def handle(self, event, view):
        if not isinstance(event, Word):
            return Decision()
        half = "\\ud800" if event.word == "half" else ""
        said = Publish("said", event.word.encode())
        return Decision({{("word", event.word): Word(event.word + half)}}, (said,))

def decode(received, at):
    word = received.payload.decode()
    if word == "crash":
        os.kill(os.getpid(), signal.SIGKILL)
    return Word(word)

sys.exit(serve("words", ServiceSettings(), lambda _: ServiceComponents(Core(), decode, ["word"])))
"""


@pytest.fixture
def operator(broker: Mosquitto) -> Iterator[Session]:
    """Return a connected operator."""
    session = Session(BrokerSettings(broker=broker.url), "operator", rng=random.Random(1))
    session.start()
    assert session.wait_connected(DEADLINE_S)
    yield session
    session.stop()


def start(broker: Mosquitto, folder: Path) -> Process[bytes]:
    """Start the service; its log goes on in one file."""
    environment = {
        **os.environ,
        "ROOST_BROKER": broker.url,
        "ROOST_STATE_DIR": str(folder),
        "ROOST_LOG_FORMAT": "json",
    }
    with (folder / "log").open("ab") as log:
        return Process([sys.executable, "-c", SERVICE], env=environment, stderr=log)


def await_answer(operator: Session, said: "queue.SimpleQueue[bytes]") -> None:
    """Ask until the service has subscribed, and answers."""

    def ask() -> bytes | None:
        operator.publish(Publish("word", b"ready"))
        with contextlib.suppress(queue.Empty):
            return said.get(timeout=0.3)
        return None

    answer = wait_until(ask, "the service answers", accept=lambda seen: seen is not None)
    assert answer == b"ready"


def test_service_dead_letters_poison_messages_and_continues(
    broker: Mosquitto, operator: Session, tmp_path: Path
) -> None:
    """WIRE-048."""
    said: queue.SimpleQueue[bytes] = queue.SimpleQueue()

    def take(received: ReceivedMessage, token: AckToken) -> None:
        operator.ack(token)
        said.put(received.payload)

    operator.subscribe("said", take)
    process = start(broker, tmp_path)
    deaths = 0
    try:
        await_answer(operator, said)
        for word in (b"first", b"half", b"crash", b"last"):
            operator.publish(Publish("word", word))
        heard, until = b"", time.monotonic() + DEADLINE_S
        while heard != b"last":
            assert time.monotonic() < until, f"heard {heard!r} last, after {deaths} deaths"
            if process.poll() is not None:
                deaths += 1
                process = start(broker, tmp_path)
            try:
                heard = said.get(timeout=0.2)
            except queue.Empty:
                continue
    finally:
        process.terminate()
        process.wait(DEADLINE_S)
    assert deaths == 1 + MAX_CRASHES
    store = Store(tmp_path / "state.sqlite", {"word": dict[str, str]}, ())
    assert {"first", "last"} <= {id_ for (_, id_), _ in store.load_states()}
    # One that was taken in comes again if its service died before the broker heard so.
    half, crash = dict.fromkeys(event for _, event, _ in store.dead_letters())
    store.close()
    assert "topic=word bytes=4 " in half
    assert "topic=word bytes=5 " in crash
    lines: list[Any] = [json.loads(line) for line in (tmp_path / "log").read_text().splitlines()]
    aside = [line for line in lines if line["event"] == "event.set_aside"]
    assert (
        aside[-1]["why"] == f"the service crashed {MAX_CRASHES} times while processing this message"
    )
