"""Settings default to the `ROOST_*` environment variables."""

from pathlib import Path

import pytest
from pydantic import ValidationError
from roost.chassis.settings import BrokerSettings
from roost.dashboard.settings import DashboardSettings


def test_argument_overrides_variable_and_variable_overrides_default(monkeypatch) -> None:
    monkeypatch.setenv("ROOST_USERNAME", "from-variable")
    monkeypatch.setenv("roost_keepalive_s", "30")
    monkeypatch.setenv("ROOST_UNKNOWN", "ignored")
    monkeypatch.setenv("JOIN_PORT", "1")
    settings = BrokerSettings(username="from-argument")
    assert (settings.username, settings.keepalive_s, settings.join_port) == ("from-argument", 30, 0)


def test_empty_variable_is_validated_and_not_ignored(monkeypatch) -> None:
    monkeypatch.setenv("ROOST_KEEPALIVE_S", "")
    with pytest.raises(ValidationError, match="keepalive_s"):
        BrokerSettings()


def test_dashboard_devices_are_json(monkeypatch) -> None:
    monkeypatch.delenv("ROOST_DASHBOARD_PORT", raising=False)
    monkeypatch.setenv("ROOST_DASHBOARD_DEVICES", '{"proplet-1": "data"}')
    assert DashboardSettings().dashboard_devices == {"proplet-1": Path("data")}
    monkeypatch.setenv("ROOST_DASHBOARD_DEVICES", "proplet-1")
    with pytest.raises(ValidationError, match="dashboard_devices"):
        DashboardSettings()
