"""A whole Roost of real processes that may be killed, and the operator who uses it."""

import json
import random
import threading
from collections.abc import Callable, Mapping
from dataclasses import asdict
from pathlib import Path
from typing import Any, TypeVar

import numpy as np
from roost.chassis.effects import Publish
from roost.chassis.mqtt.session import Session
from roost.chassis.ports import AckToken
from roost.chassis.received_message import ReceivedMessage
from roost.chassis.settings import BrokerSettings
from roost.chassis.transfer.blobs import (
    blob_messages,
    build_manifest,
    clear_blob_messages,
    manifest_message,
)
from roost.chassis.transfer.fetcher import RetainedFetcher, publish_all
from roost.client_wasm import guest_path
from roost.protocol.round import topics
from roost.protocol.round.formats.model import Model, ModelFormat, encode_model, parse_model
from roost.protocol.round.messages import ModelIndex, RoundComplete
from roost.protocol.task import topics as task_topics
from roost.protocol.task.presence import Presence, PresenceStatus
from roost.wire.blob import INLINE_LIMIT, Manifest

from tests.support.waiting import DEADLINE_S, wait_until

from .failpoint import KillRequest
from .processes import (
    LOOPBACK,
    POLL_S,
    PROPLETS,
    SERVICES,
    Broker,
    ManagedProcess,
    check_running,
    service,
)

OPERATOR = "operator"
#: Layers of the two models; the second one and its updates travel as blobs.
SIZES = {"small": (8, 4, 2), "large": (784, 400, 10)}
_FOUND = TypeVar("_FOUND")


class Operator:
    """A client that starts rounds, receives all messages and publishes the guest's image."""

    def __init__(self, url: str, folder: Path) -> None:
        self.folder = folder
        self.heard: dict[str, ReceivedMessage] = {}
        self._lock = threading.Lock()
        self.image = build_manifest(OPERATOR, guest_path())
        self._offered: Manifest | None = None
        self.session = Session(
            BrokerSettings(broker=url), OPERATOR, rng=random.Random(1), clean=True
        )
        self.fetcher = RetainedFetcher(self.session)
        for topic_filter in ("fl/#", "tasks/#", "proplets/#", "workloads/#"):
            self.session.subscribe(topic_filter, self.record)
        self.session.on_connected = self._offer_image

    def start(self) -> None:
        """Connect."""
        self.session.start()
        assert self.session.wait_connected(DEADLINE_S)

    def record(self, received: ReceivedMessage, token: AckToken) -> None:
        """Record the latest message of a topic."""
        self.session.ack(token)
        with self._lock:
            self.heard[received.topic] = received

    def _offer_image(self, _generation: int) -> None:
        """Offer the image again after each reconnect: the broker may have forgotten it."""
        for message in blob_messages(self.image, guest_path()):
            self.session.publish(message)

    def last(self, topic: str) -> bytes | None:
        """Return the latest message of a topic."""
        with self._lock:
            found = self.heard.get(topic)
        return found.payload if found else None

    def forget(self, topic: str) -> None:
        """Discard a topic's latest message, in order to wait for a new one."""
        with self._lock:
            self.heard.pop(topic, None)

    def send(self, message: Publish) -> None:
        """Publish and wait for the acknowledgement."""
        publish_all(self.session, [message], DEADLINE_S)

    def publish_model(self, content: bytes) -> None:
        """Publish version 0 of a model, inline or as a blob."""
        if len(content) <= INLINE_LIMIT:
            self.send(Publish(topics.MODEL_PUBLISH.format(), content))
            return
        path = self.folder / "model"
        path.write_bytes(content)
        self._offered = build_manifest(OPERATOR, path)
        message = manifest_message(topics.MODEL_PUBLISH.format(), self._offered)
        publish_all(self.session, (*blob_messages(self._offered, path), message), DEADLINE_S)

    def withdraw_model(self) -> None:
        """Clear the blob of the model that was published last, if it was one."""
        if self._offered is not None:
            publish_all(self.session, clear_blob_messages(self._offered), DEADLINE_S)
            self._offered = None

    def index(self) -> ModelIndex:
        """Return the latest index."""
        found = self.last(topics.MODEL_INDEX.format())
        return ModelIndex.decode(found) if found else ModelIndex()

    def versions(self, name: str) -> list[int]:
        """Return the versions of a model."""
        line = self.index().models.get(name)
        return [each.version for each in line.versions] if line else []

    def outcome(self, round_id: str) -> RoundComplete | None:
        """Return the outcome of a round, if it was published."""
        found = self.last(topics.ROUND_COMPLETE.format(round_id=round_id))
        return RoundComplete.decode(found) if found else None

    def model(self, topic: str) -> Model:
        """Return a model as a reader would get it."""
        path = self.folder / "fetched"
        self.fetcher.fetch_payload(topic, DEADLINE_S, path)
        return parse_model(path.read_bytes())

    def presence(self, proplet: str) -> Presence | None:
        """Return a proplet's presence."""
        found = self.last(task_topics.PRESENCE.format(proplet_id=proplet))
        return Presence.decode(found) if found else None


class Fleet:
    """Mosquitto, manager, model server, coordinator, three proplets, and an operator."""

    def __init__(
        self,
        folder: Path,
        *,
        persistence: bool = False,
        broker_address: str = LOOPBACK,
        **settings: Any,
    ) -> None:
        self.folder = folder
        self.broker = Broker(folder, persistence=persistence, address=broker_address)
        self.services = {
            name: service(name, self.broker.url, folder, **settings) for name in SERVICES
        }
        for number, name in enumerate(PROPLETS):
            write_samples(folder / name / "data", number)
        self.operator = Operator(self.broker.url, folder)

    def start(self) -> None:
        """Start everything, and wait until it is there."""
        self.restart_stopped()
        self.operator.start()
        self.until(self.ready, "every service is there")

    @property
    def processes(self) -> list[ManagedProcess]:
        """All processes."""
        return [self.broker, *self.services.values()]

    def ready(self) -> bool:
        """Return whether every service has published its state."""
        said = self.operator.last
        told = (task_topics.WORKLOADS_STATE, topics.MODEL_INDEX, topics.COORDINATOR_STATE)
        cards = [self.operator.presence(name) for name in PROPLETS]
        return all(said(topic.format()) for topic in told) and all(
            card is not None and card.status is PresenceStatus.ONLINE for card in cards
        )

    def until(
        self,
        look: Callable[[], _FOUND | None],
        what: str,
        deadline_s: float = DEADLINE_S,
        poll_s: float = POLL_S,
    ) -> _FOUND:
        """Wait for a result, and fail if a process exits meanwhile."""
        return self._until(look, what, self.processes, deadline_s, poll_s)

    def _until(
        self,
        look: Callable[[], _FOUND | None],
        what: str,
        watched: list[ManagedProcess],
        deadline_s: float = DEADLINE_S,
        poll_s: float = POLL_S,
    ) -> _FOUND:
        def probe() -> _FOUND | None:
            if not (found := look()):
                check_running(watched)
            return found

        try:
            return wait_until(probe, what, deadline_s=deadline_s, max_pause_s=poll_s)
        except AssertionError as error:
            raise AssertionError(f"{what}: {error}\n{self.log_tails()}") from None

    def state(self, name: str) -> Path:
        """Return the state folder of a service."""
        return self.folder / name / "state"

    def restart_stopped(self) -> None:
        """Start all stopped processes, the broker first."""
        for life in self.processes:
            if life.process is None or life.process.poll() is not None:
                life.start()

    def arm(self, name: str, order: KillRequest) -> None:
        """Request that a service kill itself or the broker at a failpoint."""
        for suffix in ("fired", "order"):
            (self.folder / f"{name}.{suffix}").unlink(missing_ok=True)
        part = self.folder / f"{name}.order.part"
        part.write_text(json.dumps(asdict(order)))
        part.replace(self.folder / f"{name}.order")

    def await_kills(self, victims: Mapping[str, str]) -> list[dict[str, Any]]:
        """Wait until the requested kills have occurred and the processes have exited.

        Args:
            victims: The process to be killed, by the service that has the request.

        Returns:
            What the services wrote down of each kill.
        """
        found = self.await_fired(victims)
        for victim in victims.values():
            self.process_named(victim).reap()
        return found

    def await_fired(self, victims: Mapping[str, str]) -> list[dict[str, Any]]:
        """Wait until the armed failpoints have fired; see ``await_kills``."""
        fired = [self.folder / f"{name}.fired" for name in victims]
        others = [life for life in self.processes if life.name not in victims.values()]
        what = f"the failpoints of {', '.join(victims)} fire"
        self._until(lambda: all(path.exists() for path in fired), what, others)
        return [json.loads(path.read_text()) for path in fired]

    def process_named(self, name: str) -> ManagedProcess:
        """Return a process by name."""
        return self.broker if name == self.broker.name else self.services[name]

    def log_tails(self) -> str:
        """Return the end of all logs."""
        return "\n".join(life.log_tail() for life in self.processes)

    def stop(self) -> None:
        """Stop all processes cleanly, the broker last."""
        codes = {name: life.stop() for name, life in self.services.items()}
        self.operator.session.stop()
        self.broker.stop()
        assert set(codes.values()) == {0}, f"{codes}\n{self.log_tails()}"

    def abandon(self) -> None:
        """Kill all processes."""
        self.operator.session.stop()
        for life in self.processes:
            if life.process is not None:
                life.process.kill()
                life.process.wait(DEADLINE_S)


def write_samples(folder: Path, number: int) -> None:
    """Write a proplet's own data, a mount for each size of model."""
    rng = np.random.default_rng(number)
    for size, layers in SIZES.items():
        mount = folder / size
        mount.mkdir(parents=True)
        count = 4 + 2 * number
        np.save(mount / "x.npy", rng.random((count, layers[0]), np.float32))
        np.save(mount / "y.npy", rng.integers(0, layers[-1], count))


def base_model(name: str, size: str) -> bytes:
    """Return version 0 of a model; its tensors depend on the size alone."""
    rng = np.random.default_rng(17)
    layers, tensors = SIZES[size], {}
    for i in range(len(layers) - 1):
        weight = rng.normal(0, 0.1, (layers[i + 1], layers[i]))
        tensors[f"layers.{i}.weight"] = weight.astype(np.float32)
        tensors[f"layers.{i}.bias"] = np.zeros(layers[i + 1], np.float32)
    metadata = {"architecture": "mlp", "name": name, "version": "0"}
    return encode_model(Model(ModelFormat.SAFETENSORS, tensors, metadata))
