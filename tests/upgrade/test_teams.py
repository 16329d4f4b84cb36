"""Each recorded `team.json` means what it did: boards have its prefix and user names for good."""

from pathlib import Path

import pytest
from roost.site.team import Team


@pytest.mark.parametrize("file", sorted(Path(__file__).with_name("teams").glob("*.json")))
def test_a_team_keeps_its_topics_and_users(file: Path) -> None:
    """Else its boards would have to join again."""
    team = Team.parse(file.read_text())
    assert (team.prefix, team.user_prefix) == ("teams/red/", "red.0123456789ab.")
