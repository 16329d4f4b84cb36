"""The Swift package admits its training guest at the levels of this release."""

import re
from pathlib import Path

from roost.chassis.installed_purposes import load_purposes
from roost.client_wasm import AUC, TRAINING

SOURCE = Path(__file__).parents[2] / "ios-bridge/swift/Sources/RoostTraining/Training.swift"


def test_levels_of_the_training_guest_match_the_catalog() -> None:
    """PHONE-106."""
    levels = re.findall(r'purposes\["(\w+)"\] = (\d+)', SOURCE.read_text())
    assert levels == [(name, str(load_purposes()[name].level)) for name in (TRAINING, AUC)]
