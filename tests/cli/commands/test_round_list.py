"""`roost round list` reports that the coordinator forgets old rounds."""

import pytest
from roost.coordinator.core.external_state import RetentionLimits


@pytest.mark.parametrize("broker", ["embedded"], indirect=True)
@pytest.mark.parametrize("free", [0, 1])
def test_list_has_a_note_only_once_it_reaches_the_retention_limit(roost, broker, monkeypatch, free):
    row = dict.fromkeys(("round", "state", "updates", "model", "seconds", "message"), "x")
    rows = [row] * (RetentionLimits().rounds - free)
    monkeypatch.setattr("roost.cli.commands.round.round_rows", lambda _snapshot: rows)
    result = roost("round", "list", "--broker", broker.url)
    assert result.code == 0
    assert ("Older rounds may be missing" in result.err) == (not free)
