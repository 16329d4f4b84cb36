"""What an older Roost counted for a model stays counted."""

import json
from pathlib import Path

import pytest
from roost.chassis.storage.serialization import Serializer
from roost.coordinator.core.handle import CoordinatorCore
from roost.model_server.core.handle import ModelServerCore
from roost.protocol.round.formats.model import ModelFormat
from roost.protocol.round.formats.model_label import read_label
from roost.protocol.round.inherited_spend import compose_spend

from tests.upgrade.test_waiting_states import migrate

#: The first round of a second experiment with noise, and its version. Recorded files stay for ever.
KEPT = sorted((Path(__file__).parent / "spent").glob("*.json"))


@pytest.mark.parametrize("recorded", KEPT, ids=lambda path: path.stem)
def test_recorded_privacy_spend_is_consistent_and_recomputable(recorded: Path) -> None:
    """DP-010."""
    kept = json.loads(recorded.read_text())
    said = read_label(ModelFormat.SAFETENSORS, kept.pop("label")).dp_spent
    bodies = Serializer({**ModelServerCore.kinds, **CoordinatorCore.kinds}, ())
    states = {
        kind: bodies.load_state(kind, json.dumps(migrate(kind, body)).encode())
        for kind, body in kept.items()
    }
    assert said is not None
    assert said == states["round"].accounting.spent == states["version"].privacy
    assert said.epsilon == pytest.approx(compose_spend(said.gaussian, said.delta).epsilon)
    assert said.epsilon < states["experiment"].privacy.epsilon <= 3
    assert states["round"].accounting.carried
    assert states["round"].policy.dp_sgd.epsilon == 3
