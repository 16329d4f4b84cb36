"""A large sum that was stored in segments continues.

``python -m tests.upgrade.test_segmented_sums N`` records the current format.
"""

import gzip
import json
import sys
from pathlib import Path

import pytest
from pydantic import TypeAdapter
from roost.sum_server.core.outgoing_messages import get_sum_plan
from roost.sum_server.core.sum_storage import load_sum

from tests.sum_server.core_harness import SUM, CoreHarness

STATES = Path(__file__).parent / "segmented_sums"
DEVICES, INPUTS = 65, 23


def record(file: Path) -> None:
    """Record a sum with one input and one failed task."""
    core = CoreHarness(DEVICES)
    core.request_sum(enough=INPUTS)
    core.submit(0)
    core.finish_task(DEVICES - 1, succeeded=False)
    rows = [
        (kind, id_, TypeAdapter(stored_type).dump_json(state).decode())
        for kind, stored_type in core.core.kinds.items()
        for id_, state in core.states.all(kind).items()
    ]
    files = {name: content.hex() for name, content in core.files.items()}
    file.write_bytes(gzip.compress(json.dumps({"rows": rows, "files": files}).encode()))


@pytest.mark.parametrize("file", sorted(STATES.iterdir()), ids=lambda path: path.stem)
def test_recorded_sum_completes(file: Path) -> None:
    """SUM-087."""
    recorded, core = json.loads(gzip.decompress(file.read_bytes())), CoreHarness(DEVICES)
    for kind, id_, text in recorded["rows"]:
        core.states.put((kind, id_), TypeAdapter(core.core.kinds[kind]).validate_json(text))
    core.files = {name: bytes.fromhex(text) for name, text in recorded["files"].items()}
    core.plan = get_sum_plan(load_sum(core.states.get, SUM))
    for number in range(1, INPUTS):
        core.submit(number)
    assert core.total == [INPUTS, 2 * INPUTS]


if __name__ == "__main__":
    record(STATES / f"{sys.argv[1]}.gz")
