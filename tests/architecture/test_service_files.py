"""The services' files have the same names: who knows one service finds the way in the others."""

from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]
FILES = (
    "core/handle.py",
    "core/states.py",
    "core/events.py",
    "core/effects.py",
    "adapters/message_decoding.py",
)


@pytest.mark.parametrize(
    "service", ["manager", "proplet", "coordinator", "model-server", "ios-bridge", "sum-server"]
)
def test_each_service_has_the_same_files(service: str) -> None:
    package = ROOT / service / "src/roost" / service.replace("-", "_")
    assert [name for name in FILES if not (package / name).is_file()] == []
