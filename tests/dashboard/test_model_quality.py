"""The description of a model version's quality."""

import pytest
from roost.dashboard.core.model_version_details import _quality
from roost.protocol.round.majority_baseline import BASELINE
from roost.protocol.round.messages import ModelLine, Spent

from tests.coordinator.world import version


@pytest.mark.parametrize("privacy", [None, Spent(epsilon=1, delta=1e-5, gaussian=())])
def test_an_evaluation_is_called_noisy_only_for_a_private_version(privacy):
    evaluation = {"accuracy": 0.9, "num_samples": 50, BASELINE: 0.6}
    entry = version(0).model_copy(update={"evaluation": evaluation, "privacy": privacy})
    text = _quality(entry, ModelLine(latest=0, versions=(entry,)))
    assert (", with noise" in text) == (privacy is not None)
    assert "Majority-class baseline: 60" in text
