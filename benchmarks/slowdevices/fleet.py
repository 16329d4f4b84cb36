"""The coordinator in virtual time, with devices that really train and have simulated delays."""

import hashlib
import heapq
import itertools
from collections.abc import Callable, Iterator, Mapping
from functools import partial
from pathlib import Path
from typing import Any, Final, Protocol

import numpy as np
from roost.chassis.core import Connected, Started, TimerFired
from roost.chassis.effects import ClearTimer, Publish, SetTimer
from roost.chassis.runner.states import EntityStates
from roost.client.digits import Split
from roost.coordinator.adapters.effect_handlers import EffectHandlers
from roost.coordinator.adapters.model_cache import ModelCache
from roost.coordinator.adapters.update_spool import UpdateSpool
from roost.coordinator.core.effects import Average, FetchModel, PublishModel
from roost.coordinator.core.events import (
    ExperimentRequested,
    ModelIndexReceived,
    PropletPresenceReceived,
    RoundRequested,
    TaskStateChanged,
    UpdateArrived,
)
from roost.coordinator.core.external_state import RetentionLimits, TaskInfo
from roost.coordinator.core.handle import CoordinatorCore
from roost.protocol.round import topics
from roost.protocol.round.formats.model import digest, encode_safetensors, parse_model
from roost.protocol.round.formats.update import UpdateHeader
from roost.protocol.round.messages import (
    ExperimentStart,
    ModelIndex,
    ModelLine,
    ModelVersion,
    RoundStart,
)
from roost.protocol.task.state import TaskStatus
from roost.protocol.task.topics import CANCEL

from benchmarks.strategies.run import Tensors, trained
from tests.support.updates import encode_binary_update

NAME: Final = "digits"


class Devices(Protocol):
    """Simulated devices that train and report their training time."""

    @property
    def names(self) -> tuple[str, ...]:
        """The device IDs."""

    def seconds(self, start: RoundStart, who: str) -> float:
        """Return a device's training time for one round, in seconds."""

    def update(self, start: RoundStart, who: str, base: Tensors) -> bytes:
        """Return a device's update."""


class SteadyDevices:
    """Devices that train two epochs in NumPy, each with a constant delay.

    Args:
        data: Each device's training data.
        delays: Each device's training time, in seconds.
    """

    def __init__(self, data: Mapping[str, Split], delays: Mapping[str, float]) -> None:
        self.names = tuple(data)
        self._data, self._delays = data, delays
        self._rng = np.random.default_rng(1)

    def seconds(self, _start: RoundStart, who: str) -> float:
        """Return a device's training time for one round, in seconds."""
        return self._delays[who]

    def update(self, start: RoundStart, who: str, base: Tensors) -> bytes:
        """Return a device's update."""
        own = self._data[who]
        header = UpdateHeader(
            round_id=start.round_id, base_model_uri=start.model_uri, num_samples=len(own)
        )
        new = trained(base, own, self._rng, dict.fromkeys(base, 0.0))
        return encode_binary_update(header, {}, new)


class Fleet:
    """A coordinator's real core, aggregation and files, with a simulated broker, manager and clock.

    Attributes:
        now: Virtual seconds.
    """

    def __init__(self, folder: Path, model: Tensors, devices: Devices) -> None:
        """Begin with version 0 of a model.

        Args:
            folder: The folder for model and update files.
            model: Version 0.
            devices: The participants.
        """
        self.now = 0.0
        self._devices = devices
        self._core, self._states = CoordinatorCore(RetentionLimits()), EntityStates()
        self._models = ModelCache(folder / "models", lambda: self.now)
        numbers = itertools.count()
        self._spool = UpdateSpool(folder / "spool", lambda: str(next(numbers)), lambda: self.now)
        # All models are local, so nothing is fetched; published messages are read on demand.
        self._performers = EffectHandlers(None, None, self._spool, self._models, lambda: self.now)
        self._versions: list[ModelVersion] = []
        self._agenda: list[tuple[float, int, Callable[[], None]]] = []
        self._numbers, self._timers = numbers, dict[str, float]()
        self._running: set[str] = set()
        first = digest(model)
        self._models.path(first).write_bytes(encode_safetensors(model, {}))
        self._list(first, "initial")

    def learn(self, order: ExperimentStart, until_s: float) -> Iterator[Tensors]:
        """Run an experiment; yield each new model version."""
        self._handle(Started(self.now))
        self._handle(Connected(self.now, 1))
        for who in self._devices.names:
            self._handle(PropletPresenceReceived(self.now, who))
        self._handle(ModelIndexReceived(self.now, self._index()))
        payload = order.encode()
        sha256 = hashlib.sha256(payload).hexdigest()
        self._handle(ExperimentRequested(self.now, order, payload.decode(), sha256))
        version_count = len(self._versions)
        while self._agenda and self.now < until_s:
            self.now, _, happen = heapq.heappop(self._agenda)
            happen()
            for version in self._versions[version_count:]:
                yield self._tensors(version.topic)
            version_count = len(self._versions)

    def _at(self, time: float, happen: Callable[[], None]) -> None:
        heapq.heappush(self._agenda, (time, next(self._numbers), happen))

    def _handle(self, event: Any) -> None:
        decision = self._core.handle(event, self._states)
        for key, state in decision.puts.items():
            self._states.put(key, state)
        for effect in decision.effects:
            self._perform(effect)

    def _perform(self, effect: Any) -> None:
        match effect:
            case SetTimer(key=key, at=at):
                self._timers[key] = at
                self._at(at, lambda: self._fire(key, at))
            case ClearTimer(key=key):
                self._timers.pop(key, None)
            case FetchModel() | Average():
                for event in self._performers.table()[type(effect)](effect) or ():
                    self._at(self.now, lambda event=event: self._handle(event))
            case PublishModel(digest=made, publish_id=publish_id):
                self._list(made, publish_id)
                self._at(
                    self.now, lambda: self._handle(ModelIndexReceived(self.now, self._index()))
                )
            case Publish(topic=topics.ROUND_START.template, payload=payload):
                self._at(self.now, lambda: self._launch(payload))
            case Publish(topic=topic) if (ids := CANCEL.match(topic)) is not None:
                self._running.discard(ids["task_id"])

    def _fire(self, key: str, at: float) -> None:
        if self._timers.get(key) == at:
            del self._timers[key]
            self._handle(TimerFired(self.now, key))

    def _launch(self, payload: bytes) -> None:
        """Deliver a start request to the coordinator and begin its tasks."""
        start, sha256 = RoundStart.decode(payload), hashlib.sha256(payload).hexdigest()
        is_new = self._states.get("round", start.round_id) is None
        self._handle(RoundRequested(self.now, start, payload.decode(), sha256))
        for who in start.participants if is_new else ():
            self._running.add(f"{start.round_id}:{who}")
            self._tell(start, who, TaskStatus.RUNNING, sha256)
            took = self._devices.seconds(start, who)
            self._at(self.now + took, partial(self._train, start, who, sha256, took))

    def _tell(
        self, start: RoundStart, who: str, status: TaskStatus, sha256: str, ran_s: float = 0.0
    ) -> None:
        task = TaskInfo(f"{start.round_id}:{who}", status, sha256, run_time_s=ran_s)
        self._handle(TaskStateChanged(self.now, start.round_id, who, task))

    def _train(self, start: RoundStart, who: str, sha256: str, took_s: float) -> None:
        """Submit a device's update, unless its task was cancelled."""
        if f"{start.round_id}:{who}" not in self._running:
            return
        update = self._devices.update(start, who, self._tensors(start.model_uri))
        arrival = self._spool.store_update(start.round_id, who, update)
        self._handle(UpdateArrived(self.now, start.round_id, arrival))
        self._tell(start, who, TaskStatus.SUCCEEDED, sha256, took_s)

    def _tensors(self, topic: str) -> Tensors:
        entry = self._index().find(topic)
        assert entry is not None
        return dict(parse_model(self._models.path(entry.digest).read_bytes()).tensors)

    def _list(self, made: str, publish_id: str) -> None:
        number = len(self._versions)
        self._versions.append(
            ModelVersion(
                version=number,
                topic=topics.MODEL.format(name=NAME, version=number),
                digest=made,
                sha256=made,
                size=self._models.path(made).stat().st_size,
                form="safetensors",
                parent=max(0, number - 1),
                publish_id=publish_id,
            )
        )

    def _index(self) -> ModelIndex:
        line = ModelLine(latest=len(self._versions) - 1, versions=tuple(self._versions))
        return ModelIndex(models={NAME: line})
