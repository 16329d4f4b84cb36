"""The stored states of secure sums whose blobs are sent on demand.

``python -m tests.upgrade.test_on_demand_sums 1`` records the states. Recorded files stay.
"""

import json
import sys
from pathlib import Path

import pytest
from roost.chassis.storage.serialization import OutboxRow, Serializer
from roost.sum_server.core.effects import Add, CancelFetches, SendTotal
from roost.sum_server.core.events import TotalResendRequested
from roost.sum_server.core.handle import SumServerCore

from tests.sum_server.core_harness import SUM, CoreHarness
from tests.sum_server.test_large_sums import complete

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


if __name__ == "__main__":
    record(FOLDER / f"{sys.argv[1]}.json")
