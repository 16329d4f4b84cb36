"""Plain HTTP stays in private networks; HTTPS with an authority of one's own, and its profile."""

import asyncio
import hashlib
import plistlib
import ssl
from collections.abc import Callable
from datetime import UTC, datetime
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import httpx
import pytest
from roost.chassis.errors import ChassisError
from roost.ios_bridge.__main__ import create_ca_setup
from roost.ios_bridge.adapters.ca_setup import (
    PROFILE,
    PROFILE_TYPE,
    CaInstallPages,
    build_mobileconfig,
)
from roost.ios_bridge.adapters.http_server import bind
from roost.ios_bridge.adapters.private_network import PrivateNetworkMiddleware, is_public
from roost.ios_bridge.invitation import format_fingerprint
from roost.ios_bridge.settings import BridgeSettings
from roost.site.tls.certificates import create_ca, issue_certificate

from tests.support.waiting import DEADLINE_S

from .conftest import Bridge

NOW = datetime(2026, 11, 22, tzinfo=UTC)
URL = "https://roost.local:8470"


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> dict[str, str]:
    """Write an authority and a certificate for the loopback; return the bridge's settings."""
    folder = tmp_path_factory.mktemp("site")
    authority = create_ca("Roost authority of a test", NOW)
    certificate, key = issue_certificate(authority, ["127.0.0.1"], NOW)
    texts = {"CERT": certificate, "KEY": key, "CA": authority.certificate * 2}
    for name, text in texts.items():
        (folder / name).write_bytes(text)
    return {f"ROOST_PHONE_{name}_FILE": str(folder / name) for name in texts}


@pytest.mark.parametrize(
    ("address", "public"),
    [
        ("127.0.0.1", False), ("192.168.1.5", False), ("10.0.0.1", False), ("172.31.0.1", False),
        ("169.254.3.4", False), ("100.64.0.1", False), ("::1", False), ("fe80::1%eth0", False),
        ("fd00::1", False), ("::ffff:192.168.1.5", False), ("8.8.8.8", True),
        ("2606:4700::1111", True), ("::ffff:8.8.8.8", True), ("172.32.0.1", True),
    ],
)  # fmt: skip
def test_addresses_are_classified_as_public_or_private(address: str, public: bool) -> None:
    """PHONE-044."""
    assert is_public(address) is public


@pytest.mark.parametrize("kind", ["http", "websocket"])
@pytest.mark.parametrize(
    ("client", "server", "answers"),
    [
        ("192.168.1.9", "192.168.1.5", True),
        ("8.8.8.8", "192.168.1.5", False),
        ("192.168.1.9", "8.8.4.4", False),
    ],
)
def test_plain_http_is_served_only_between_private_addresses(
    kind: str, client: str, server: str, answers: bool
) -> None:
    """PHONE-044."""
    let_in, said = [], []

    async def application(scope: Any, _receive: Any, _send: Any) -> None:
        let_in.append(scope)

    async def send(event: Any) -> None:
        said.append(event)

    scope = {"type": kind, "client": (client, 5000), "server": (server, 80)}
    asyncio.run(PrivateNetworkMiddleware(application)(scope, None, send))  # type: ignore[arg-type] # unused
    assert bool(let_in) is answers
    if not answers:
        refused = {"http": ("status", 403), "websocket": ("code", 1008)}[kind]
        assert refused in said[0].items()


def test_binding_a_public_address_requires_a_certificate(
    monkeypatch: pytest.MonkeyPatch, site: dict[str, str]
) -> None:
    """PHONE-044."""
    monkeypatch.setattr("roost.ios_bridge.adapters.http_server.is_public", lambda _address: True)
    with pytest.raises(ChassisError, match="set ROOST_PHONE_CERT_FILE"):
        bind(BridgeSettings(phone_port=0))
    for name, value in site.items():
        monkeypatch.setenv(name, value)
    bind(BridgeSettings(phone_port=0)).close()


def test_inconsistent_tls_and_host_settings_are_rejected(monkeypatch: pytest.MonkeyPatch) -> None:
    """PHONE-045."""
    with pytest.raises(ValueError, match="ROOST_PHONE_CERT_FILE"):
        BridgeSettings(phone_ca_file=Path("ca.pem"))
    with pytest.raises(ValueError, match="ROOST_PHONE_URL"):
        BridgeSettings(phone_host="0.0.0.0")
    everywhere = BridgeSettings(phone_host="::", phone_url="https://[fd00::5]:8470")
    assert everywhere.trust_url(8471) == "http://[fd00::5]:8471/trust"
    monkeypatch.setenv("ROOST_PHONE_CERT_FILE", "nowhere")
    monkeypatch.setenv("ROOST_PHONE_KEY_FILE", "nowhere")
    with pytest.raises(ChassisError, match="ROOST_PHONE_CA_FILE"):
        create_ca_setup(BridgeSettings(phone_ca_file=Path("nowhere")), URL)
    with pytest.raises(ChassisError, match="no PEM certificate"):
        create_ca_setup(BridgeSettings(phone_ca_file=Path(__file__)), URL)


def test_mobileconfig_contains_the_root_certificate_and_is_deterministic(
    site: dict[str, str],
) -> None:
    """PHONE-045."""
    trust = CaInstallPages.from_pem_file(Path(site["ROOST_PHONE_CA_FILE"]), URL)
    found = plistlib.loads(build_mobileconfig(trust.certificate, trust.host))
    (root,) = found["PayloadContent"]
    assert (found["PayloadType"], root["PayloadType"]) == (
        "Configuration", "com.apple.security.root",
    )  # fmt: skip
    assert root["PayloadContent"] == trust.certificate
    assert hashlib.sha256(root["PayloadContent"]).hexdigest() == trust.sha256
    ids = [found["PayloadUUID"], root["PayloadUUID"]]
    assert len(set(ids)) == 2
    assert build_mobileconfig(trust.certificate, trust.host) == build_mobileconfig(
        trust.certificate, trust.host
    )
    other = plistlib.loads(build_mobileconfig(b"another", trust.host))
    assert other["PayloadIdentifier"] != found["PayloadIdentifier"]
    assert other["PayloadUUID"] not in ids


@pytest.mark.system
def test_ca_profile_served_over_http_enables_https_without_hsts(
    start_bridge: Callable[..., Bridge], operator: Any, site: dict[str, str]
) -> None:
    """PHONE-044, PHONE-045."""
    bridge = start_bridge(**site, ROOST_PHONE_TRUST_PORT="0")
    assert bridge.url.startswith("https://127.0.0.1:")
    card = bridge.card
    where = urlsplit(card["trust_url"])
    plain = f"http://127.0.0.1:{where.port}"
    walk = httpx.get(plain, follow_redirects=True, timeout=DEADLINE_S)
    assert (walk.status_code, str(walk.url)) == (200, card["trust_url"])
    assert format_fingerprint(card["trust_sha256"]) in walk.text
    assert f'href="{bridge.url}/"' in walk.text
    assert "'sha256-" in walk.headers["content-security-policy"]
    profile = httpx.get(f"{plain}{PROFILE}", timeout=DEADLINE_S)
    assert profile.headers["content-type"] == PROFILE_TYPE
    der = plistlib.loads(profile.content)["PayloadContent"][0]["PayloadContent"]
    assert hashlib.sha256(der).hexdigest() == card["trust_sha256"]
    for other in ("/pair", "/status", "/index.html", "/mqtt"):
        assert httpx.get(f"{plain}{other}", timeout=DEADLINE_S).status_code == 404
    with pytest.raises(httpx.ConnectError):
        httpx.get(f"{bridge.url}/trust", timeout=DEADLINE_S)
    context = ssl.create_default_context(cadata=der)
    with httpx.Client(base_url=bridge.url, verify=context, timeout=DEADLINE_S) as phone:
        again = phone.get("/trust")
        assert again.text == walk.text
        assert "strict-transport-security" not in again.headers
        assert phone.post("/status", json={}).status_code == 401
