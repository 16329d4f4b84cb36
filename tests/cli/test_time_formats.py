"""Moments as people write them."""

from datetime import UTC, datetime

import pytest
from roost.cli.time_parsing import seconds_ago
from roost.client.errors import UsageError

NOW = datetime(2026, 12, 24, 6, 0, tzinfo=UTC)


@pytest.mark.parametrize(
    ("text", "hours"),
    [("2h", 2), ("90 min ago", 1.5), ("yesterday", 30), ("today", 6), ("3:00", 3), ("1 week", 168),
     ("2026-12-23 06:00", 24), ("2026-12-24", 6), ("2026-12-24T05:00+00:00", 1)],
)  # fmt: skip
def test_relative_and_absolute_times_are_parsed_as_seconds_ago(text: str, hours: float) -> None:
    assert seconds_ago(text, NOW) == hours * 3600


@pytest.mark.parametrize("text", ["soon", "2h30", "7:00", "2027-01-01"])
def test_unparsable_or_future_time_is_rejected(text: str) -> None:
    with pytest.raises(UsageError, match=r"cannot parse|in the future"):
        seconds_ago(text, NOW)
