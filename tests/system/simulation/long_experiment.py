"""A long experiment with default options, and the disturbances of a hospital consortium."""

import json
from collections import Counter
from collections.abc import Callable, Iterable
from functools import partial
from pathlib import Path
from random import Random
from typing import Any, Final

import numpy as np
from roost.chassis.effects import Publish
from roost.client.requests.time_budget import with_default_timeout
from roost.protocol.round.formats.model import parse_model
from roost.protocol.round.formats.secure_aggregation_total import DEFAULT_SAMPLE_CAP
from roost.protocol.round.messages import ExperimentState, RoundComplete
from roost.protocol.round.topics import (
    EXPERIMENT_START,
    EXPERIMENT_STATE,
    MODEL_PUBLISH,
    ROUND_COMPLETE,
)
from roost.protocol.task.topics import SUM_AGREE, SUM_PART

from tests.support.partial_requests import partial_request

from . import scenario, services, sums
from .broker import SimBroker
from .devices import GuestError
from .disk import rows
from .process import Machine, Process
from .scheduler import EPOCH, Scheduler, SimQueue

DEVICES: Final = tuple(f"site-{number}" for number in range(1, 9))
SERVER: Final = ("model-server", "coordinator", "manager", "sum-server")
ROUNDS: Final = 20
STRAGGLER_S, OUTAGE_S = 3 * 3600.0, 1800.0
STRAGGLER, ERROR, LINK_OUTAGE = "straggler", "passing error", "link outage"
POWER_OUTAGE, GROUP_OUTAGE, RESTART = "power outage", "outage of three devices", "server restart"
DISTURBANCES: Final = (STRAGGLER, ERROR, LINK_OUTAGE, POWER_OUTAGE, GROUP_OUTAGE, RESTART)
_WORK_S: Final = (5.0, 20.0)
_TIME_LIMIT_S: Final = 86_400.0
_POLL_S: Final = 60.0


class LongExperiment:
    """The real services and eight proplets in virtual time, running one experiment.

    Attributes:
        occurred: How often each disturbance happened.
        outcomes: The outcome of each round, by id.
        state: The experiment's latest state, or None before the first.
        messages: All messages that its state has shown.
    """

    def __init__(self, seed: int, folder: Path, *, is_summed: bool, repeats: int) -> None:
        """Plan each disturbance `repeats` times, for rounds and devices that the seed selects."""
        rng = self._rng = Random(seed)
        self._is_summed = is_summed
        self._hub = Scheduler()
        self._broker = SimBroker(self._hub, Random(rng.getrandbits(64)), ignore)
        self._broker.watchers.append(self._observe)
        self._planned: dict[str, list[str]] = {}
        for kind in DISTURBANCES * repeats:
            task_id = f"e:{rng.randint(1, ROUNDS):04d}:{rng.choice(DEVICES)}"
            self._planned.setdefault(task_id, []).append(kind)
        self._tasks: dict[str, str] = {}
        self._parts: dict[str, bytes] = {}
        self._device_lists: dict[str, bytes] = {}
        self.occurred: Counter[str] = Counter()
        self.outcomes: dict[str, RoundComplete] = {}
        self.state: ExperimentState | None = None
        self.messages: set[str] = set()
        self._processes = self._build_processes(folder)

    def _build_processes(self, folder: Path) -> dict[str, Process]:
        rng = Random(self._rng.getrandbits(64))
        machine = Machine(self._hub, self._broker, rng, ignore, ignore, ignore, lambda: 64)
        builders: dict[str, Any] = {
            "model-server": services.model_server_factory(50),
            "coordinator": services.build_coordinator,
            "manager": services.build_manager,
            "sum-server": sums.server_factory(
                folder / "sum-server", lambda process: services.context_of(process, process.name)
            ),
        }
        for name in DEVICES:
            builders[name] = services.proplet_factory(
                name,
                partial(self._run_script, name),
                partial(self._work_s, name),
                partial(self._on_task_started, name),
                folder / name if self._is_summed else None,
            )
        return {name: Process(machine, name, build) for name, build in builders.items()}

    def run(self) -> ExperimentState:
        """Run the experiment until it and its final evaluation have ended, and return its state."""
        hub, SimQueue.hub = self._hub, self._hub
        with services.in_memory():
            for process in self._processes.values():
                process.start()
            hub.after(5.0, self._send(MODEL_PUBLISH.template, scenario.BASE))
            hub.after(10.0, self._send(EXPERIMENT_START.template, self._request()))
            while self.state is None or not self.state.state.final or self.state.measuring:
                assert hub.now < EPOCH + _TIME_LIMIT_S, f"it has not ended: {self.state}"
                hub.run(hub.now + _POLL_S)
        for name, process in self._processes.items():
            assert not list(rows(process.disk, "set_aside")), f"{name} dead-lettered an event"
        return self.state

    def _send(self, topic: str, payload: bytes) -> Callable[[], None]:
        return lambda: self._broker.route("operator", Publish(topic, payload))

    def _request(self) -> bytes:
        request = {
            "experiment_id": "e",
            "rounds": ROUNDS,
            "model_uri": scenario.VERSION_0,
            "task_wasm_image": scenario.IMAGE,
            "participants": DEVICES,
            "k_of_n": len(DEVICES),
            **({"update_type": "sum"} if self._is_summed else {}),
        }
        return json.dumps(with_default_timeout(partial_request(request)).fields).encode()

    def _observe(self, _client: str, message: Publish) -> None:
        """Record results, and check that no sum gets two inputs of a device or two device lists."""
        topic, payload = message.topic, message.payload
        if payload and (ids := ROUND_COMPLETE.match(topic)):
            self.outcomes[ids["round_id"]] = RoundComplete.decode(payload)
        elif payload and EXPERIMENT_STATE.match(topic):
            self.state = ExperimentState.decode(payload)
            self.messages.add(self.state.message or "")
        elif ids := SUM_AGREE.match(topic):
            assert self._device_lists.setdefault(ids["sum_id"], payload) == payload
        elif SUM_PART.match(topic):
            assert self._parts.setdefault(topic, payload) == payload

    def _take(self, task_id: str, kind: str) -> bool:
        """Return whether a disturbance is planned for a task, and count it as having occurred."""
        if is_planned := kind in self._planned.get(task_id, ()):
            self._planned[task_id].remove(kind)
            self.occurred[kind] += 1
        return is_planned

    def _on_task_started(self, name: str, task_id: str, _attempt: int) -> None:
        self._tasks[name] = task_id
        hub, rng = self._hub, self._rng
        if self._take(task_id, LINK_OUTAGE):
            hub.after(rng.uniform(0.0, _WORK_S[0]), partial(self._cut_link, name))
        if self._take(task_id, POWER_OUTAGE):
            hub.after(rng.uniform(0.0, _WORK_S[0]), partial(self._processes[name].die, OUTAGE_S))
        if self._take(task_id, RESTART):
            hub.after(rng.uniform(0.0, _WORK_S[1]), self._restart_server)

    def _work_s(self, name: str) -> float:
        task_id = self._tasks[name]
        if self._take(task_id, STRAGGLER):
            if self._rng.random() < 0.5:  # A restart must not end a wait that is under way.
                self._hub.after(self._rng.uniform(0.0, STRAGGLER_S), self._restart_server)
            self._hub.after(_POLL_S, partial(self._pause_telemetry, STRAGGLER_S - 2 * _POLL_S))
            return STRAGGLER_S
        if self._take(task_id, GROUP_OUTAGE):  # Too few devices remain to unmask a sum.
            for other in self._rng.sample([other for other in DEVICES if other != name], 3):
                self._hub.after(2 * _WORK_S[1], partial(self._cut_link, other))
            return 3 * _WORK_S[1]
        return self._rng.uniform(*_WORK_S)

    def _pause_telemetry(self, seconds: float) -> None:
        """Skip the devices' telemetry, which would take most of the time to simulate."""
        for name in DEVICES:
            self._processes[name].next_telemetry_at = self._hub.now + seconds

    def _cut_link(self, name: str) -> None:
        self._broker.unreachable_from.add(name)
        self._broker.lose(name, silently=False)
        self._hub.after(OUTAGE_S, partial(self._broker.unreachable_from.discard, name))

    def _restart_server(self) -> None:
        if self._broker.up:
            down_s = self._rng.choice((5.0, 120.0, 600.0))
            processes = [self._processes[name] for name in SERVER]
            restart_server(self._hub, self._broker, processes, down_s, self._rng)

    def _run_script(self, name: str, round_id: str, base: str, model: bytes) -> bytes:
        """Return a device's update or evaluation, which depends on the model that it received."""
        if self._take(f"{round_id}:{name}", ERROR):
            raise GuestError("OSError: [Errno 116] Stale file handle")
        number, tensors = DEVICES.index(name), parse_model(model).tensors
        rng = np.random.default_rng([*round_id.encode(), number])
        deltas = {
            key: rng.uniform(-0.1, 0.1, np.shape(value)) - 0.1 * value
            for key, value in sorted(tensors.items())
        }
        samples, is_evaluation = 10_000 + 1_000 * number, round_id.endswith(".last")
        if self._is_summed:
            metrics = [1.0, 1.0, 0.5 / 16, 0.0, 0.0]
            values = [metrics, metrics, *(() if is_evaluation else map(np.ravel, deltas.values()))]
            return (np.concatenate(values) * samples / DEFAULT_SAMPLE_CAP).astype("<f4").tobytes()
        evaluation = {"loss": 0.5, "num_samples": samples}
        if is_evaluation:
            return json.dumps(evaluation).encode()
        trained = {key: tensors[key] + delta for key, delta in deltas.items()}
        extra = {"metrics": {"loss": 0.5, "base": evaluation}}
        return scenario.update(round_id, base, samples, trained, extra)


def restart_server(
    hub: Scheduler, broker: SimBroker, processes: Iterable[Process], down_s: float, rng: Random
) -> None:
    """Kill the broker and the server's processes, and start them again after about `down_s`."""
    broker.save()
    broker.kill(forget=False)
    hub.after(down_s, broker.start)
    for process in processes:
        process.die(down_s + rng.uniform(0.0, 5.0))


def ignore(*_arguments: object) -> None:
    """Do nothing."""
