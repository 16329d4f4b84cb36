"""After any joins, losses, updates and kills, the fleet runs what the service declares.

The manager and five proplets run in virtual time, under the faults of the main simulation.
"""

import json
from dataclasses import replace
from functools import partial
from random import Random
from typing import Any
from unittest.mock import patch

import pytest
from roost.chassis.effects import Publish
from roost.protocol.task.state import TaskState

from . import faults, services
from .broker import SimBroker
from .disk import rows
from .process import Machine, Process
from .scenario import BAD, IMAGE
from .scheduler import EPOCH, Scheduler, SimQueue
from .session import SimSession

DEVICES = ("p1", "p2", "p3", "p4", "p5")
ROOMS = ("attic", "attic", "cellar")
CHURN_S, SETTLE_S = 150.0, 400.0


def ignore(*_: Any) -> Any:
    """Do nothing."""


class Fleet:
    """One run. `running` holds the device and version of each program that really runs."""

    def __init__(self, seed: int) -> None:
        rng = self.rng = Random(seed)
        hub = self.hub = SimQueue.hub = Scheduler()
        self.broker = SimBroker(hub, rng, ignore)
        self.labels = {name: {"room": rng.choice(ROOMS)} for name in DEVICES}
        self.running: list[tuple[str, str]] = []
        self.processes: dict[str, Process] = {}
        drawn = replace(faults.draw(rng), calm_at=EPOCH + CHURN_S)
        self.fate = faults.FaultInjector(drawn, hub, self.broker, self.processes, ignore)
        machine = Machine(hub, self.broker, rng, self.fate.point, ignore, ignore, lambda: 2)
        self.processes["manager"] = Process(machine, "manager", services.build_manager)
        for name in DEVICES:
            build = services.proplet_factory(
                name, ignore, ignore, ignore, None, self.labels[name].copy
            )
            self.processes[name] = Process(machine, name, build)
        self.operator = SimSession(hub, self.broker, "operator", rng)

    def declare(self, version: str) -> None:
        """Request a version with a random selection of devices."""
        proplets = self.rng.choice(("all", "all", "all", 2, self.rng.sample(DEVICES, 3)))
        request = {
            "task_id": "s", "image": IMAGE, "restart": "always", "env": {"VERSION": version},
            "proplets": proplets, "selector": {"room": self.rng.choice(ROOMS)},
            "update": {"monitor_s": 8, "timeout_s": 60, "at_once": self.rng.choice((1, 3))},
        }  # fmt: skip
        self.operator.publish(Publish("tasks/launch", json.dumps(request).encode()))

    def launch(self) -> None:
        """Request the first version until the service runs."""
        if self.state is None or self.state.state != "running":
            self.declare("1")
            self.hub.after(7.0, self.launch)

    def disturb(self) -> None:
        """Update the service, move a device, kill a process, or cut a connection."""
        kind = self.rng.choice(("update", "move", "move", "kill", "cut"))
        name = self.rng.choice(DEVICES if kind == "move" else (*DEVICES, "manager", "manager"))
        if kind == "update":
            if self.state is not None and self.state.state == "running":
                self.declare(self.rng.choice(("1", "2", "3", BAD)))
        elif kind == "cut":
            self.fate._cut(name, faults.BLIP)
        else:
            if kind == "move":
                self.labels[name]["room"] = self.rng.choice(ROOMS)
            self.processes[name].die()

    @property
    def state(self) -> TaskState | None:
        """The service's retained state."""
        payload = self.broker.payload("tasks/s/state")
        return TaskState.decode(payload) if payload else None

    def run(self) -> None:
        """Disturb the fleet, then leave it alone. The last two devices enroll late."""
        for name, process in self.processes.items():
            self.hub.after(self.rng.uniform(0, CHURN_S if name > "p3" else 0.5), process.start)
        self.operator.start()
        self.hub.after(1.0, self.launch)
        for _ in range(20):
            self.hub.after(self.rng.uniform(2.0, CHURN_S), self.disturb)
        self.fate.prepare()
        self.fate.degrade_network()
        self.hub.run(EPOCH + CHURN_S + SETTLE_S)

    def check(self) -> None:
        """Compare the running programs and the published counts with the stored declaration."""
        manager = self.processes["manager"]
        assert not list(rows(manager.disk, "set_aside"))
        stored = dict(manager.store.load_states())
        assert ("update", "s") not in stored
        request = stored["task", "s"].request
        wanted = {name for name in DEVICES if self.labels[name] == request.selector}
        wanted = set(request.proplets) if isinstance(request.proplets, tuple) else wanted
        count = min(2, len(wanted)) if request.proplets == 2 else len(wanted)
        assert self.state is not None
        counts, version = self.state.deployment, request.env["VERSION"]
        assert counts is not None
        if version == BAD:  # It was declared while no device matched, so none could reject it.
            assert counts.unhealthy == count
        else:
            assert len(self.running) == len(set(self.running)) == counts.running == count
        assert set(self.running) <= {(name, version) for name in wanted}


def simulate(seed: int) -> None:
    """Run and check one seed."""
    fleet, stay_up = Fleet(seed), services.SimExecutor._stay_up

    def observe(executor: Any, effect: Any) -> Any:
        entry = executor._name, effect.spec.env["VERSION"]
        fleet.running.append(entry)
        try:
            return stay_up(executor, effect)
        finally:
            fleet.running.remove(entry)

    with services.in_memory(), patch.object(services.SimExecutor, "_stay_up", observe):
        try:
            fleet.run()
            fleet.check()
        finally:
            for process in fleet.processes.values():
                process.die()
            fleet.hub.run(fleet.hub.now)


@pytest.mark.parametrize(
    "seed", [*range(8), *map(partial(pytest.param, marks=pytest.mark.thorough), range(8, 200))]
)
def test_the_fleet_converges_to_the_declaration(seed: int) -> None:
    """TASK-300, TASK-301, TASK-303."""
    simulate(seed)


def test_a_device_killed_after_two_quick_changes_does_not_keep_the_replaced_version() -> None:
    simulate(105)
