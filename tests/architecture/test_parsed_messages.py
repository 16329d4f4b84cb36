"""Phrases that another component still parses, because they have no reason code yet.

Before you reword one, give it a code (TASK-231) and delete its row here. The reader must still
recognize the phrase from a device of the previous release.
"""

from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]


@pytest.mark.parametrize(
    ("source", "phrase", "reader"),
    [
        ("train/src", "holds NaN or infinity, so", "the coordinator, to detect divergence"),
        ("client-wasm/guest", '"training diverged', "the coordinator, to detect divergence"),
        ("client-wasm/guest", '"cannot open %s', "roost doctor, to detect a missing mount"),
        ("client-wasm/guest", "%s has no column %s", "roost doctor, to detect a renamed column"),
        ("libs/data/src/roost/tables", 'f"has no column {', "the client, to suggest --leave-out"),
        ("proplet/src", "it ended with exit code {", "roost doctor, and the upgrade's trial"),
        ("proplet/src", '{message} ({hint})"', "the coordinator, to shorten a task's error"),
        ("coordinator/src", '"it is offline, "', "the dashboard, to explain a slow round"),
    ],
)
def test_parsed_phrase_is_unchanged(source: str, phrase: str, reader: str) -> None:
    """Rewording the phrase would silently change the parsing component's diagnosis."""
    files = (path for path in (ROOT / source).rglob("*") if path.suffix in (".py", ".c"))
    is_present = any(phrase in path.read_text(encoding="utf-8") for path in files)
    assert is_present, f"{phrase!r} is parsed by {reader}"
