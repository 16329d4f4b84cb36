"""The options of `roost up --public-url`, and what the site stores."""

from dataclasses import replace
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest
from roost.client.errors import UsageError
from roost.site.broker_folder import BrokerFolder
from roost.site.device_admin import invite
from roost.site.invitations import InvitationUrl
from roost.supervisor.public_port import (
    PublicPort,
    configure_gateway,
    parse_public_options,
    public_url_warning,
)
from roost.supervisor.site_options import SiteOptions, resolve_site_settings

from tests.support.secured_broker import WORKLOADS

URL, FILE = "https://roost.example", Path("missing.pem")
PUBLIC = PublicPort(URL, ("127.0.0.1", 443))
NOW = datetime(2026, 1, 1, tzinfo=UTC)


@pytest.fixture
def folder(tmp_path: Path) -> BrokerFolder:
    broker = BrokerFolder(tmp_path / "broker")
    broker.setup(resolve_site_settings(SiteOptions("127.0.0.1", workloads=WORKLOADS), broker), NOW)
    return broker


@pytest.mark.parametrize(
    ("options", "site", "error"),
    [
        ((None, None, FILE, FILE), "::", "require --public-url"),
        (("http://roost.example", None, None, None), "::", "start with https://"),
        ((f"{URL}/roost", None, None, None), "::", "without a path"),
        ((URL, None, None, None), None, "requires --listen"),
        ((URL, None, FILE, None), "::", "used together"),
        ((URL, "8880", None, None), "::", "must be a URL"),
        ((URL, "http://127.0.0.1:8880", FILE, FILE), "::", "is unused"),
    ],
)
def test_invalid_options_are_rejected(options: tuple, site: str | None, error: str) -> None:
    with pytest.raises(UsageError, match=error):
        parse_public_options(*options, site=site)


def test_the_password_free_port_is_never_a_destination(folder: BrokerFolder) -> None:
    """NET-005."""
    config = configure_gateway(PUBLIC, folder, None, None)
    assert [port for _, port in (*config.brokers, config.enrollment)] == [8883, 8884, 8885]
    folder.setup(replace(folder.site(), loopback_port=8884), NOW)
    with pytest.raises(UsageError, match="port 8884 needs no password"):
        configure_gateway(PUBLIC, folder, None, None)


def test_an_unusable_certificate_is_reported_at_startup(folder: BrokerFolder) -> None:
    for key, error in ((FILE, FILE.name), (folder.paths.ca_key, "chain and its key")):
        public = replace(PUBLIC, certificate=(folder.paths.certificate, key))
        with pytest.raises(UsageError, match=error):
            configure_gateway(public, folder, None, None)


@pytest.mark.parametrize("url", ["", URL])
def test_invitations_carry_the_public_url(folder: BrokerFolder, url: str) -> None:
    """NET-004. `roost broker setup` preserves the URL."""
    folder.set_public_url(url)
    folder.setup(resolve_site_settings(SiteOptions(), folder), NOW)
    invitation, _ = invite(folder, None, {}, NOW, timedelta(hours=1))
    assert str(invitation).partition("?")[2] == (url and f"via={url}")
    assert InvitationUrl.parse(f"{invitation}\r\n") == invitation


def test_a_restart_without_the_public_url_warns(folder: BrokerFolder) -> None:
    assert public_url_warning(folder, None) is None
    folder.set_public_url(URL)
    assert public_url_warning(folder, PUBLIC) is None
    for warning in (
        public_url_warning(folder, None),
        public_url_warning(folder, replace(PUBLIC, url="https://other.example")),
    ):
        assert f"--public-url {URL}" in warning
