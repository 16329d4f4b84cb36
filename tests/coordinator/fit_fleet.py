"""A fleet that fits boosted trees: the coordinator's core and adapters, with reference devices."""

import json
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

import numpy as np
from roost.boosting.model import TreeModel
from roost.coordinator.core.effects import DropSpools, Tidy
from roost.coordinator.core.events import SecureSumFinished
from roost.coordinator.core.external_state import TaskInfo
from roost.coordinator.core.round.fit.effects import FitEffect, SumTaskChanged
from roost.protocol.round.fit_sums import FitSumStart
from roost.protocol.round.formats.model import digest, encode_safetensors
from roost.protocol.round.topics import FIT_HISTOGRAMS, FIT_START, FIT_TOTAL
from roost.protocol.task.runtimes import INT32_SUMS, SUMS
from roost.protocol.task.state import TaskStatus
from roost.wire.blob import Manifest

from tests.support.boosting import CacheMissError, ReferenceSite, run_fit, schema_json

from .adapter_harness import AdapterHarness, decode_payload
from .fleet import Fleet
from .world import BASE

SCHEMA = schema_json([None, 3], 2)
HYPERPARAMS = {"trees": 2, "depth": 2, "min_rows": 2}
RUNTIMES = ("wasm", SUMS, INT32_SUMS)


def make_sites(names: str) -> dict[str, ReferenceSite]:
    """Return a table with two classes for each device."""
    rng, sites = np.random.default_rng(1), {}
    for name in names:
        x = np.column_stack([rng.integers(0, 20, 60), rng.integers(0, 3, 60)])
        sites[name] = ReferenceSite(x, (x[:, 0] > 9) ^ (rng.random(60) < 0.1))
    return sites


def expected_digest(names: str) -> str:
    """Return the digest of the model that an undisturbed fit produces."""
    fit = run_fit(list(make_sites(names).values()), SCHEMA, **HYPERPARAMS)
    return digest(fit.model().to_tensors())


@dataclass
class FitFleet(Fleet):
    """A fleet whose fit advances by one sum per call of `run_sum`.

    Attributes:
        pending: The effects that wait while `is_paused` is set.
    """

    folder: Path = Path()
    names: str = "abc"
    runtimes: tuple[str, ...] = RUNTIMES
    is_paused: bool = False
    pending: list[Any] = field(default_factory=list)

    def __post_init__(self) -> None:
        self.adapters, self.sites = AdapterHarness(self.folder), make_sites(self.names)
        tensors = TreeModel.untrained(2, 1).to_tensors()
        self.adapters.retain(BASE, encode_safetensors(tensors, {"schema": SCHEMA}))
        super().__post_init__()
        self.reconnect()

    def _answer(self, effect: Any) -> list[Any]:
        if isinstance(effect, Tidy):  # The files have the real time, so this covers all of them.
            effect = replace(effect, before=float("inf"), models=None)
        elif not isinstance(effect, FitEffect | DropSpools):
            return super()._answer(effect)
        if self.is_paused:
            self.pending.append(effect)
            return []
        events = self.adapters.perform(effect)
        return [made for event in events for made in self.handle(replace(event, at=self.now))]

    def unpause(self) -> None:
        """Perform the pending effects."""
        self.is_paused = False
        while self.pending:
            self._answer(self.pending.pop(0))

    def reconnect(self) -> None:
        """Connect, and receive the retained presences and the index."""
        self.connect_and_sync(*self.names, runtimes=self.runtimes)

    def start_fit(self, **more: Any) -> "FitFleet":
        """Request the experiment `e`, with one fit on all devices."""
        is_masked = len(self.names) > 2
        fields = {
            "architecture": "trees",
            "histogram_image": "oci://example/stats:1",
            "rounds": 1,
            "participants": tuple(self.names),
            "k_of_n": len(self.names),
            "at_least": None,
            "hyperparams": HYPERPARAMS,
            **({"update_type": "sum"} if is_masked else {"unmasked_histograms": True}),
        }
        self.start_experiment(**{**fields, **more})
        self.advance_time(0)
        return self

    @property
    def requests(self) -> list[FitSumStart]:
        """The requests for sums, including repeats."""
        published = self.adapters.broker.published
        return [
            FitSumStart.decode(message.payload)
            for message in published
            if message.topic.endswith(FIT_START.template)
        ]

    @property
    def sum_id(self) -> str:
        """The id of the latest sum."""
        return self.requests[-1].sum_id

    def query(self) -> str:
        """Return the query of the latest sum, as a device receives it."""
        request, retained = self.requests[-1], self.adapters.broker.retained
        if request.query is not None:
            return request.query
        topics = sorted(topic for topic in retained if f"/{request.query_blob}/" in topic)
        chunks = Manifest.decode(retained[topics[-1]].payload).chunks
        return b"".join(retained[topic].payload for topic in topics[:chunks]).decode()

    def is_full(self) -> bool:
        """Return whether the latest query works without the devices' caches."""
        return "setup" in json.loads(self.query())

    def report(
        self, name: str, status: TaskStatus, reason: str | None = None, sum_id: str = ""
    ) -> list[Any]:
        """Deliver the state of a device's task, by default for the latest sum."""
        sum_id = sum_id or self.sum_id
        task = TaskInfo(f"{sum_id}:{name}", status, "sha", reason, reason and "details")
        return self.handle(SumTaskChanged(self.now, sum_id, name, task))

    def deliver(self, topic: str, payload: bytes, **more: Any) -> list[Any]:
        """Deliver a message through the decoder."""
        event = decode_payload(self.adapters, topic, payload, **more)
        return self.handle(replace(event, at=self.now))

    def run_tasks(self) -> dict[str, bytes] | None:
        """Run the latest sum's tasks, and return its results by topic; None if a task failed."""
        request, query, answers = self.requests[-1], self.query(), {}
        status = TaskStatus.RUNNING if request.linger_s else TaskStatus.SUCCEEDED
        for name in request.devices:
            try:
                answers[name] = self.sites[name].answer(query)
            except CacheMissError:
                self.report(name, TaskStatus.FAILED, "exit_code", request.continues or "")
                return None
            self.report(name, status, sum_id=request.continues or "")
        if request.masked:
            total = np.sum(list(answers.values()), axis=0, dtype=np.int32)
            return {FIT_TOTAL.format(sum_id=request.sum_id): total.tobytes()}
        return {
            FIT_HISTOGRAMS.format(sum_id=request.sum_id, proplet_id=name): answer.tobytes()
            for name, answer in answers.items()
        }

    def run_sums(self, count: int = 1) -> "FitFleet":
        """Run some sums, and deliver their results."""
        for _ in range(count):
            sum_id = self.sum_id
            for topic, payload in (self.run_tasks() or {}).items():
                self.deliver(topic, payload)
                self.handle(SecureSumFinished(self.now, sum_id))
        return self

    def finish(self, round_id: str = "e:0001") -> str | None:
        """Run sums until a round has ended, and return the digest of its model."""
        for _ in range(100):
            if self.round(round_id).status.final:
                return self.outcome(round_id).model_digest
            self.run_sums()
        raise AssertionError(self.state(round_id))

    def topics(self, suffix: str) -> list[str]:
        """Return the topics with this ending on which the core has published."""
        published = (getattr(effect, "topic", "") for effect in self.effects)
        return [topic for topic in published if topic.endswith(suffix)]
