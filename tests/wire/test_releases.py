"""The window of releases that a server supports."""

import pytest
from roost.wire.releases import Skew, find_skew


@pytest.mark.parametrize(
    ("release", "skew"),
    [
        ("0.8.9", Skew.TOO_OLD),
        ("0.9.0", None),
        ("0.10.3+g1a2b3c4d.5e6f7a8b", None),
        ("0.11.0", Skew.TOO_NEW),
        ("1.0.0", Skew.TOO_NEW),
        (None, None),
        ("my-agent 2", None),
    ],
)
def test_release_is_compared_by_its_major_and_minor_number(release, skew):
    """A peer that states no Roost release is never outside the window (TASK-101)."""
    assert find_skew(release, ("0.9", "0.10")) is skew


def test_window_may_span_two_major_versions():
    assert [find_skew(release, ("0.9", "1.0")) for release in ("0.9.1", "1.0.0")] == [None, None]
