"""The seeded workload of one run: rounds and other tasks."""

import json
from collections.abc import Mapping
from dataclasses import dataclass
from random import Random
from types import MappingProxyType
from typing import Any, Final

import numpy as np
from roost.protocol.round.formats.model import parse_model

PROPLETS: Final = ("p1", "p2", "p3")
STRANGER: Final = "p4"
BEAT: Final = "beat"
"""A schedule: one run a minute."""
SERVICE: Final = "svc"
"""A service on all proplets, which gets a new version while it runs."""
BAD: Final = "bad"
"""A version that ends soon after its start."""
FIRST, NEXT = "job-0", "job-next"
"""A task, and one that waits for it."""
BASE: Final = b'{"w":[0.5,-0.25],"b":0.125}'
IMAGE: Final = "file:/guest.wasm"  # The manager would inspect any other image for real.
REQUEST_TIMEOUT_S: Final = 400.0
VERSION_0: Final = "fl/models/global_model_v0"
VERSION_1: Final = "fl/models/global_model_v1"


@dataclass(frozen=True, slots=True)
class PlannedRound:
    """A round that the operator starts.

    Attributes:
        round_id: Its id.
        base: Topic of its base model.
        k: The number of updates that complete the round.
        after_s: The delay before the request, in seconds.
    """

    round_id: str
    base: str
    k: int
    after_s: float

    def request(self) -> bytes:
        """Return the start request."""
        order = {"round_id": self.round_id, "model_uri": self.base, **_policy(self.k)}
        return json.dumps(order).encode()


@dataclass(frozen=True, slots=True)
class PlannedTask:
    """A task that the operator launches, on one proplet or all, and perhaps cancels soon.

    It may wait for another one.
    """

    task_id: str
    proplet: str | None
    after_s: float
    cancel_after_s: float | None
    everywhere: bool = False
    after: str | None = None
    run_if: str = "succeeded"

    def request(self) -> bytes:
        """Return the launch request."""
        request: dict[str, Any] = {
            "task_id": self.task_id,
            "image": IMAGE,
            "deadline_s": REQUEST_TIMEOUT_S,
        }
        if self.everywhere:
            request |= {"proplets": "all", "retries": 1}
        if self.proplet is not None:
            request["proplet"] = self.proplet
        if self.after is not None:
            request |= {"after": [self.after], "run_if": self.run_if}
        return json.dumps(request).encode()


@dataclass(frozen=True, slots=True)
class Scenario:
    """All requests of one run.

    Attributes:
        rounds: Rounds.
        tasks: Tasks of another workload.
        experiment_k: Quorum of an experiment of two rounds, if there is one.
        rolls_back: Whether version 0 shall become a new version in the end.
        versions_kept: How many of the newest versions the model server keeps.
        scheduled: Whether there is a schedule.
        version: The version that the service is updated to, if there is a service.
    """

    rounds: tuple[PlannedRound, ...]
    tasks: tuple[PlannedTask, ...]
    experiment_k: int | None = None
    rolls_back: bool = False
    versions_kept: int = 50
    scheduled: bool = False
    version: str | None = None

    @property
    def uses_readiness_rule(self) -> bool:
        """Whether the experiment selects ready devices, with a reserve and perhaps a schedule."""
        return len(self.rounds) == 1

    def experiment_request(self) -> bytes:
        """Return the request for an experiment of two rounds that accepts stale updates."""
        policy = _policy(self.experiment_k or 0)
        order = {"experiment_id": "e", "rounds": 2, "model_uri": VERSION_0, **policy}
        if self.experiment_k != len(PROPLETS):
            order["max_staleness"] = 1
        if self.uses_readiness_rule:
            order |= {"participants": [], "among": {}, "at_least": self.experiment_k}
            order |= {"reserve": PROPLETS[2:], "reserve_after_s": 1.0}
            order |= {"cron": "* * * * *"} if self.scheduled else {}
        return json.dumps(order).encode()

    @staticmethod
    def service_request(version: str, *, update: bool = False) -> bytes:
        """Return the launch of a version of the service."""
        policy = {"update": {"monitor_s": 15.0, "timeout_s": 60.0}} if update else {}
        order = {"task_id": SERVICE, "image": IMAGE, "proplets": PROPLETS, "restart": "always"}
        return json.dumps({**order, **policy, "env": {"VERSION": version}}).encode()

    @staticmethod
    def schedule_request() -> bytes:
        """Return the request that sets the schedule."""
        task = {"image": IMAGE, "deadline_s": 50.0}
        return json.dumps({"cron": "* * * * *", "missed": "once", "task": task}).encode()


def _policy(k: int) -> dict[str, Any]:
    return {
        "task_wasm_image": IMAGE,
        "participants": list(PROPLETS),
        "k_of_n": k,
        "timeout_s": REQUEST_TIMEOUT_S,
    }


def draw(rng: Random) -> Scenario:
    """Draw one or two rounds, and up to three other tasks."""
    rounds = [PlannedRound("r1", VERSION_0, _quorum(rng), rng.uniform(0.5, 4.0))]
    if rng.random() < 0.5:
        base = rng.choice((VERSION_0, VERSION_1))
        rounds.append(PlannedRound("r2", base, _quorum(rng), rng.uniform(0.5, 9.0)))
    tasks = [
        PlannedTask(
            f"job-{number}",
            rng.choice((None, *PROPLETS)),
            rng.uniform(0.5, 12.0),
            rng.choice((rng.uniform(0.0, 0.3), rng.uniform(0.0, 3.0), None)),
        )
        for number in range(rng.randint(0, 3))
    ]
    experiment_k = _quorum(rng) if rng.random() < 0.2 else None
    kept = rng.choice((50, 50, 1))
    rolls_back = rng.random() < 0.2
    if rng.random() < 0.5:
        cancel_after_s = rng.choice((rng.uniform(0.0, 6.0), None))
        tasks.append(
            PlannedTask("all", None, rng.uniform(0.5, 12.0), cancel_after_s, everywhere=True)
        )
    if tasks[:1] and tasks[0].task_id == FIRST and rng.random() < 0.5:
        run_if, when = rng.choice(("succeeded", "failed", "ended")), tasks[0].after_s
        tasks.append(PlannedTask(NEXT, None, when, None, after=FIRST, run_if=run_if))
    scheduled = rng.random() < 0.3
    version = rng.choice(("2", BAD)) if rng.random() < 0.3 else None
    return Scenario(tuple(rounds), tuple(tasks), experiment_k, rolls_back, kept, scheduled, version)


def _quorum(rng: Random) -> int:
    return rng.choice((3, 3, 2))


def samples_of(name: str) -> int:
    """Return a proplet's number of samples."""
    return 10 + PROPLETS.index(name)


def tensors_of(name: str, round_id: str, model: bytes) -> dict[str, Any]:
    """Return a proplet's trained tensors, determined by its name, the round and the model."""
    rng = np.random.default_rng([*round_id.encode(), PROPLETS.index(name)])
    return {
        key: np.asarray(value + rng.standard_normal(np.shape(value)))
        for key, value in parse_model(model).tensors.items()
    }


def update(
    round_id: str,
    base: str,
    samples: int,
    tensors: Mapping[str, Any],
    changes: Mapping[str, Any] = MappingProxyType({}),
) -> bytes:
    """Write an update as a guest prints it."""
    content = {
        "round_id": round_id,
        "base_model_uri": base,
        "num_samples": samples,
        "metrics": {"loss": 0.5},
        "update": {name: np.asarray(value).tolist() for name, value in tensors.items()},
        **changes,
    }
    return json.dumps(content).encode()
