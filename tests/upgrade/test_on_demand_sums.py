"""Secure sums whose blobs are sent on demand: stored states, and devices of the last release.

``python -m tests.upgrade.test_on_demand_sums 1`` records the states. Recorded files stay.
"""

import json
import os
import sys
from dataclasses import replace
from pathlib import Path

import pytest
from roost.chassis.storage.serialization import OutboxRow, Serializer
from roost.protocol.round.messages import RoundStatus
from roost.protocol.task.secure_sum.sums import SumPlan
from roost.protocol.task.topics import SUM_PLAN
from roost.site.broker_config.mosquitto import find_mosquitto
from roost.sum_server.core.effects import Add, CancelFetches, SendTotal
from roost.sum_server.core.events import TotalResendRequested
from roost.sum_server.core.handle import SumServerCore

from tests.sum_server.core_harness import SUM, CoreHarness
from tests.sum_server.test_large_sums import complete
from tests.support.processes import Process
from tests.support.releases import export_release
from tests.system.faults.fleet import Fleet
from tests.system.faults.processes import PROPLETS, service
from tests.system.faults.rounds import await_outcome
from tests.system.faults.secure_sums import SERVER
from tests.system.faults.test_secure_aggregation import start

FOLDER = Path(__file__).parent / "on_demand_sums"
SERIALIZER = Serializer(SumServerCore.kinds, SumServerCore.effects)
EFFECTS = (CancelFetches, Add, SendTotal)


def record(file: Path) -> None:
    """Store a finished sum, and the effects that closed it and resent its total."""
    core = CoreHarness(3)
    complete(core, on_demand=True)
    core.handle(TotalResendRequested(0.0, SUM))
    rows = [SERIALIZER.dump_effect(effect) for effect in core.done if isinstance(effect, EFFECTS)]
    stored = {
        "sum": json.loads(SERIALIZER.dump_state(("sum", SUM), core.states.all("sum")[SUM])),
        "effects": {row.kind: json.loads(row.body) for row in rows if row},
    }
    file.parent.mkdir(exist_ok=True)
    file.write_text(json.dumps(stored, indent=1) + "\n", encoding="utf-8")


@pytest.mark.parametrize("recorded", sorted(FOLDER.glob("*.json")), ids=lambda path: path.stem)
def test_recorded_sum_and_its_pending_effects_stay_on_demand(recorded: Path) -> None:
    """SUM-055, WIRE-045."""
    stored = json.loads(recorded.read_text(encoding="utf-8"))
    cancel, add, send = (
        SERIALIZER.load_effect(OutboxRow(kind, json.dumps(body).encode()))
        for kind, body in stored["effects"].items()
    )
    assert (cancel, add.on_demand, send.on_demand) == (CancelFetches(SUM), True, True)
    core = CoreHarness(3)
    core.states.put(("sum", SUM), SERIALIZER.load_state("sum", json.dumps(stored["sum"]).encode()))
    core.handle(TotalResendRequested(0.0, SUM))
    assert core.done == [send]


@pytest.mark.system
@pytest.mark.slow
@pytest.mark.skipif(find_mosquitto() is None, reason="mosquitto is not installed")
def test_previous_release_proplet_joins_an_on_demand_sum(tmp_path: Path) -> None:
    """The resulting model is identical before and after the proplet's upgrade (SUM-055)."""
    fleet, name = Fleet(tmp_path, FAULT_ON_DEMAND=1), PROPLETS[0]
    fleet.services[SERVER] = service(SERVER, fleet.broker.url, tmp_path, FAULT_ON_DEMAND=1)
    current = fleet.services[name]
    env = os.environ | {
        "PYTHONPATH": export_release(tmp_path, "protocol", "chassis", "proplet"),
        "ROOST_BROKER": fleet.broker.url,
        "ROOST_PROPLET_ID": name,
        "ROOST_STATE_DIR": str(fleet.state(name)),
        "ROOST_DATA_DIR": str(tmp_path / name / "data"),
    }

    def launch_release() -> Process[bytes]:
        with current.log.open("ab") as log:
            command = [sys.executable, "-m", "roost.proplet"]
            return Process(command, env=env, stdout=log, stderr=log)

    def supports_on_demand() -> bool:
        presence = fleet.operator.presence(name)
        return presence is not None and presence.supports_on_demand

    fleet.services[name] = replace(current, begin=launch_release)
    try:
        fleet.start()
        assert not supports_on_demand()
        start(fleet, "mixed", "large")
        mixed = await_outcome(fleet, "mixed")
        assert (mixed.outcome, mixed.updates) == (RoundStatus.COMPLETED, len(PROPLETS)), mixed
        assert SumPlan.decode(fleet.operator.last(SUM_PLAN.format(sum_id="mixed")) or b"").on_demand
        fleet.services[name].stop()
        fleet.services[name] = current
        current.start()
        fleet.until(supports_on_demand, "the proplet is upgraded")
        start(fleet, "upgraded", "large")
        assert await_outcome(fleet, "upgraded").model_digest == mixed.model_digest
    finally:
        fleet.abandon()


if __name__ == "__main__":
    record(FOLDER / f"{sys.argv[1]}.json")
