"""Stored lingering tasks and their sums keep their meaning. Recorded files stay.

``python -m tests.upgrade.test_follow_ups 1`` records the states.
"""

import json
import sys
from pathlib import Path

import pytest
from roost.chassis.storage.serialization import OutboxRow, Serializer
from roost.manager.core.handle import ManagerCore
from roost.proplet.core.effects import EndLingering
from roost.proplet.core.events import DrainRequested
from roost.proplet.core.handle import PropletCore
from roost.protocol.task.secure_sum.sums import ABANDON_SUM
from roost.sum_server.core.events import KeysPublished, TaskFinished
from roost.sum_server.core.handle import SumServerCore

from tests.manager.core import test_follow_ups as manager
from tests.proplet.core import test_core as proplet
from tests.proplet.core.test_lingering import RAN, START
from tests.sum_server.core_harness import SUM, CoreHarness
from tests.sums.devices import cached_keys, device_name
from tests.upgrade.test_waiting_states import dump, load

FOLDER = Path(__file__).parent / "follow_ups"
PROPLET = PropletCore(proplet.CARD, 1)
EFFECTS = Serializer(PROPLET.kinds, PROPLET.effects)


def record():
    """Return the states of three services while a follow-up is in progress."""
    site = manager.rooms(manager.BINDING)
    manager.launch(site, "a:1")
    manager.launch(site, "a:2", continues="a:1")
    device = proplet.world()
    device.do(START)
    device.do(RAN)
    [effect] = proplet.of(device.do(DrainRequested(2.0, drain=True)), EndLingering)
    row = EFFECTS.dump_effect(effect)
    server = CoreHarness(3)
    for number in range(3):
        keys = cached_keys(number)[1].model_copy(update={"skips_agreement": True})
        server.handle(KeysPublished(0.0, device_name(number), keys))
    server.request_sum(transient=True)
    for number in range(3):
        server.submit(number)
    server.request_sum(id_="next", transient=True, continues=SUM)
    return {
        "manager": dump(ManagerCore, site),
        "proplet": dump(PROPLET, device),
        "effect": [row.kind, row.body.decode()],
        "sum_server": dump(SumServerCore, server.states),
    }


@pytest.fixture(params=sorted(FOLDER.glob("*.json")), ids=lambda path: path.stem)
def recording(request):
    return json.loads(request.param.read_text())


def test_recorded_tasks_still_linger(recording):
    """WIRE-045."""
    site = {(kind, id_): state for kind, id_, state in load(ManagerCore, recording["manager"])}
    assert site["task", "a:1:room-0"].request.lingers
    assert not site["task", "a:1:room-0"].request.continues
    assert site["launch", "warm/start a:1"].image == "file:x"
    [held] = (state for kind, _, state in load(PROPLET, recording["proplet"]) if kind == "task")
    assert held.spec.linger_s == 5
    kind, body = recording["effect"]
    assert EFFECTS.load_effect(OutboxRow(kind, body.encode())) == EndLingering("t", 1)


def test_recorded_follow_up_skips_agreement_and_ends_with_its_tasks(recording):
    """SUM-019, SUM-114, WIRE-045."""
    server = CoreHarness(3)
    for kind, id_, state in load(SumServerCore, recording["sum_server"]):
        server.states.put((kind, id_), state)
    assert server.states.get("sum", "next").skips_agreement
    task_id = f"{SUM}:{device_name(0)}"
    server.handle(TaskFinished(0.0, task_id, succeeded=False, why=ABANDON_SUM, cancelled=True))
    assert server.last.reason == "cancelled"


if __name__ == "__main__":
    FOLDER.mkdir(exist_ok=True)
    (FOLDER / f"{sys.argv[1]}.json").write_text(json.dumps(record(), indent=1) + "\n")
