"""A stored task still awaits its confirmation, and a stored experiment its disk space.

``python -m tests.upgrade.test_waiting_states 1`` records both.
"""

import json
import sys
from pathlib import Path

import pytest
from roost.chassis.storage.serialization import Serializer
from roost.coordinator.core.handle import CoordinatorCore
from roost.coordinator.core.migrations import MIGRATIONS
from roost.manager.core.handle import ManagerCore

from tests.coordinator import test_admission as admission
from tests.coordinator.core import test_storage_faults as faults
from tests.manager.world import make_world, starts

FOLDER = Path(__file__).parent / "waiting_states"


def dump(core, states):
    serializer = Serializer(core.kinds, ())
    return [
        (kind, id_, json.loads(serializer.dump_state((kind, id_), state)))
        for kind in core.kinds
        if kind not in core.volatile
        for id_, state in states.all(kind).items()
    ]


def migrate(kind, body):
    """Return a recorded state in today's format."""
    if kind == "round" and "invited" in body:
        return MIGRATIONS[1].states[kind](body)
    if kind != "experiment":
        return body
    return MIGRATIONS[1].states[kind](body if "phase" in body else MIGRATIONS[0].states[kind](body))


def load(core, states):
    serializer = Serializer(core.kinds, ())
    for kind, id_, body in states:
        yield kind, id_, serializer.load_state(kind, json.dumps(migrate(kind, body)).encode())


def record():
    """Return a manager's unconfirmed task, and an experiment that lost a round to a full disk."""
    launched, waiting = admission._Site(), faults._Site()
    launched.start(participants=["private"], k_of_n=1)
    waiting.disk("b", full=True)
    waiting.advance_time(65)
    return {
        "manager": dump(ManagerCore, launched.manager),
        "coordinator": dump(CoordinatorCore, waiting.states),
        "now": waiting.now,
        "timers": waiting.timers,
    }


@pytest.fixture(params=sorted(FOLDER.glob("*.json")), ids=lambda path: path.stem)
def recording(request):
    return json.loads(request.param.read_text())


def test_a_recorded_unconfirmed_task_starts_only_once_it_is_confirmed(recording):
    """BIND-027."""
    manager = make_world(admission.BINDING)
    for kind, id_, state in load(ManagerCore, recording["manager"]):
        manager.states.setdefault(kind, {})[id_] = state
    manager.restart()
    manager.connect()
    manager.presence("private", budgets=admission.BUDGETS)
    assert starts(manager) == []
    manager.receive("tasks/r:private/resend", {})
    assert starts(manager) == [("private", 1)]


def test_a_recorded_waiting_experiment_continues_only_once_there_is_space(recording):
    """EXP-017."""
    site = faults._Site()
    site.now, site.timers, site.states = recording["now"], recording["timers"], type(site.states)()
    for kind, id_, state in load(CoordinatorCore, recording["coordinator"]):
        site.states.put((kind, id_), state)
    site.restart()
    site.connect()
    site.connect_and_sync("a", "b")
    site.disk("b", full=True)
    site.advance_time(30)
    assert "e:0002" not in site.starts
    site.disk("b", full=False)
    site.advance_time(5)
    assert "e:0002" in site.starts


if __name__ == "__main__":
    FOLDER.mkdir(exist_ok=True)
    (FOLDER / f"{sys.argv[1]}.json").write_text(json.dumps(record(), indent=1) + "\n")
