"""The pooled values that an open round stored are still read."""

from pathlib import Path

import pytest
from pydantic import TypeAdapter
from roost.coordinator.core.round.participants import Participant
from roost.protocol.round.pooled_metrics import derive_scores

RECORDED = sorted((Path(__file__).parent / "pooled_metrics").glob("*.json"))


@pytest.mark.parametrize("file", RECORDED, ids=lambda path: path.stem)
def test_recorded_pooled_values_keep_their_meaning(file: Path) -> None:
    pooled = TypeAdapter(Participant).validate_json(file.read_bytes()).pooled
    assert derive_scores("f1", pooled["f1"].kind, pooled["f1"].to_array()) == {"f1": 0.75}
    assert pooled["confusion"].to_array().tolist() == [[1, 2], [3, 4]]
