"""The size of a difference between two scores."""

import pytest
from roost.protocol.round.significance import standardized_gain


@pytest.mark.parametrize("name", ["accuracy", "top1"])
@pytest.mark.parametrize(("was", "now"), [(0.90, 0.91), (0.5, 0.9), (0.005, 0.3)])
def test_a_percentage_is_as_uncertain_as_its_fraction(name, was, now):
    def gain(scale):
        before, after = ({name: scale * value, "num_samples": 200} for value in (was, now))
        return standardized_gain(before, after, f"max:{name}")

    assert gain(100) == pytest.approx(gain(1))


def test_a_loss_is_not_a_percentage():
    before, after = ({"loss": value, "num_samples": 200} for value in (55, 45))
    assert standardized_gain(before, after, "loss") == pytest.approx(2)
