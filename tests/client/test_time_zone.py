"""The time zone of a schedule for which nobody named one."""

from pathlib import Path

import pytest
from roost.client import time_zone
from roost.client.errors import UsageError


@pytest.fixture
def etc(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Let this machine have a folder of the test for /etc."""
    monkeypatch.delenv("TZ", raising=False)
    monkeypatch.setattr(time_zone, "_LOCAL_TIME", tmp_path / "localtime")
    monkeypatch.setattr(time_zone, "_ZONE_NAME", tmp_path / "timezone")
    return tmp_path


def test_zone_comes_from_the_localtime_symlink_or_defaults_to_utc(etc: Path) -> None:
    assert time_zone.local_time_zone() == "UTC"
    (etc / "zoneinfo/Europe").mkdir(parents=True)
    (etc / "zoneinfo/Europe/Berlin").touch()
    (etc / "localtime").symlink_to("zoneinfo/Europe/Berlin")
    assert time_zone.local_time_zone() == "Europe/Berlin"


def test_copied_localtime_requires_the_timezone_file(etc: Path) -> None:
    """Regression: schedules on such machines silently used UTC."""
    (etc / "localtime").touch()
    with pytest.raises(UsageError, match="specify one with --zone"):
        time_zone.local_time_zone()
    (etc / "timezone").write_text("America/Santiago\n")
    assert time_zone.local_time_zone() == "America/Santiago"


def test_tz_variable_takes_precedence_and_posix_rules_are_rejected(
    etc: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Another machine cannot look up a POSIX rule by name."""
    (etc / "localtime").touch()
    (etc / "timezone").write_text("UTC")
    for said, found in ((":Asia/Tokyo", "Asia/Tokyo"), (f":{etc}/localtime", "UTC")):
        monkeypatch.setenv("TZ", said)
        assert time_zone.local_time_zone() == found
    monkeypatch.setenv("TZ", "CET-1CEST,M3.5.0,M10.5.0/3")
    with pytest.raises(UsageError, match="CET-1CEST"):
        time_zone.local_time_zone()
