"""The recorded settings of a site with a public URL, and of a device behind a proxy."""

from pathlib import Path

import pytest
from roost.site.device_enrollment import DeviceFolder
from roost.site.login_check import broker_settings_from_env
from roost.site.settings import SiteSettings

RECORDED = Path(__file__).with_name("public_url") / "1"


def test_the_public_url_and_the_stored_proxy_are_read(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("HTTPS_PROXY", "http://other.example:1")
    monkeypatch.setenv("NO_PROXY", "")
    site = SiteSettings.parse((RECORDED / "site.json").read_text())
    settings = broker_settings_from_env(DeviceFolder(RECORDED).read_settings())
    assert settings.tunnel.url == site.public_url == "https://roost.example"
    proxy = settings.tunnel.find_proxy()
    assert proxy.address == ("proxy.example", 3128)
    assert proxy.credentials.decode() == "clinic:hunter2:@/#$ ü"
    assert "hunter2" not in repr(settings) + settings.model_dump_json()
