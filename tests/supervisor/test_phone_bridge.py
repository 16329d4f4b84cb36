"""Where the bridge of `roost up --phones` listens, with which certificate, and what is shown."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest
from cryptography import x509
from roost.client.errors import NoBroker
from roost.client.mqtt.broker_discovery import LocalInstance
from roost.ios_bridge.settings import BridgeSettings
from roost.site.broker_folder import BrokerFolder
from roost.site.phone_invitations import PhoneInvitation
from roost.site.settings import SiteSettings
from roost.site.state_dir import StateDir
from roost.supervisor.phone_bridge import bridge_ports, bridge_settings, bridge_url
from roost.supervisor.startup_hints import format_phone_status

from tests.support.ports import free_port

NOW = datetime(2026, 11, 22, tzinfo=UTC)
WORKLOADS = Path(__file__).parents[2] / "workloads"
TOKEN = "T" * 22
APPLE_MAX = timedelta(days=825)


@pytest.fixture(autouse=True)
def ports(monkeypatch: pytest.MonkeyPatch) -> dict[str, str]:
    """Let the bridge have ports that are free."""
    found = {name: str(free_port()) for name in ("ROOST_PHONE_PORT", "ROOST_PHONE_TRUST_PORT")}
    for name, port in found.items():
        monkeypatch.setenv(name, port)
    return found


@pytest.fixture
def folder(tmp_path: Path) -> BrokerFolder:
    """The folder of a broker that devices reach, with an authority of its own."""
    made = BrokerFolder(tmp_path / "broker")
    names = ("127.0.0.1", "roost.local")
    made.setup(SiteSettings("127.0.0.1", 1, 2, 3, 4, names, "", str(WORKLOADS), None), NOW)
    return made


def test_bridge_uses_plain_http_at_a_reachable_address_without_listen(
    ports: dict[str, str], monkeypatch: pytest.MonkeyPatch
) -> None:
    """PHONE-044."""
    found = bridge_settings((), None, NOW)
    assert found["ROOST_PHONE_HOST"] == "0.0.0.0"
    assert "ROOST_PHONE_CERT_FILE" not in found
    assert found["ROOST_PHONE_URL"].startswith("http://")
    assert "0.0.0.0" not in found["ROOST_PHONE_URL"]
    named = bridge_settings(("roost.local",), None, NOW)
    assert named["ROOST_PHONE_URL"] == f"http://roost.local:{ports['ROOST_PHONE_PORT']}"
    monkeypatch.setenv("ROOST_PHONE_URL", "https://roost.example")
    assert bridge_settings((), None, NOW)["ROOST_PHONE_URL"] == "https://roost.example"
    six = {"ROOST_PHONE_HOST": "::", "ROOST_PHONE_PORT": "1"}
    assert bridge_url("http", six, ("fd00::5",)) == "http://[fd00::5]:1"


def test_bridge_uses_https_with_an_ios_compatible_site_certificate(
    folder: BrokerFolder, ports: dict[str, str], monkeypatch: pytest.MonkeyPatch
) -> None:
    """PHONE-045."""
    found = bridge_settings((), folder, NOW)
    assert found["ROOST_PHONE_URL"] == f"https://127.0.0.1:{ports['ROOST_PHONE_PORT']}"
    for name, value in found.items():
        monkeypatch.setenv(name, value)
    settings = BridgeSettings()
    assert settings.phone_ca_file == folder.paths.ca_file
    assert settings.registrar_file == folder.paths.registrar
    assert settings.certificate is not None
    certificate = x509.load_pem_x509_certificate(settings.certificate[0].read_bytes())
    begin, end = certificate.not_valid_before_utc, certificate.not_valid_after_utc
    assert begin < NOW < end
    assert end - begin <= APPLE_MAX
    names = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    assert names.get_values_for_type(x509.DNSName) == ["roost.local"]
    authority = x509.load_pem_x509_certificate(folder.paths.ca_file.read_bytes())
    certificate.verify_directly_issued_by(authority)
    assert settings.certificate[1].stat().st_mode & 0o077 == 0


def test_external_certificate_is_used_without_a_trust_profile(folder: BrokerFolder) -> None:
    """PHONE-045."""
    site = folder.site()
    given = SiteSettings(**{**site.__dict__, "given_certificate": True})
    folder.paths.site.write_text(given.dump())
    found = bridge_settings((), folder, NOW)
    assert found["ROOST_PHONE_CERT_FILE"] == str(folder.paths.certificate)
    assert not {"ROOST_PHONE_CA_FILE", "ROOST_PHONE_TRUST_PORT"} & set(found)


TAKEN = frozenset({8470, 8471, 8473})


@pytest.fixture
def unsaid(monkeypatch: pytest.MonkeyPatch) -> pytest.MonkeyPatch:
    """Say no port; another Roost has the usual ones."""
    for name in ("ROOST_PHONE_PORT", "ROOST_PHONE_TRUST_PORT"):
        monkeypatch.delenv(name)
    monkeypatch.setattr(
        "roost.supervisor.phone_bridge.find_port_owner",
        lambda port: "somebody" if port in TAKEN else None,
    )
    return monkeypatch


def test_second_instance_uses_the_next_free_ports(
    folder: BrokerFolder, unsaid: pytest.MonkeyPatch
) -> None:
    """PHONE-057."""
    found = bridge_settings((), folder, NOW)
    assert bridge_ports(found) == {"ROOST_PHONE_PORT": 8472, "ROOST_PHONE_TRUST_PORT": 8474}
    assert found["ROOST_PHONE_URL"] == "https://127.0.0.1:8472"
    assert bridge_ports(bridge_settings((), None, NOW)) == {"ROOST_PHONE_PORT": 8472}
    unsaid.setenv("ROOST_PHONE_PORT", "0")
    assert bridge_ports(bridge_settings((), None, NOW))["ROOST_PHONE_PORT"] > 0


def test_previous_port_is_reused_and_a_conflict_is_an_error(unsaid: pytest.MonkeyPatch) -> None:
    """Paired phones connect to the previous port (PHONE-057)."""
    last = {"ROOST_PHONE_PORT": 8490}
    assert bridge_ports(bridge_settings((), None, NOW, last)) == last
    with pytest.raises(NoBroker, match=r"8470.*paired.*ROOST_PHONE_PORT"):
        bridge_settings((), None, NOW, {"ROOST_PHONE_PORT": 8470})
    unsaid.setenv("ROOST_PHONE_PORT", "8499")
    assert bridge_ports(bridge_settings((), None, NOW, last)) == {"ROOST_PHONE_PORT": 8499}


def test_explicit_port_in_use_is_rejected(unsaid: pytest.MonkeyPatch) -> None:
    """PHONE-057."""
    unsaid.setenv("ROOST_PHONE_PORT", "8473")
    with pytest.raises(NoBroker, match=r"8473.*somebody.*ROOST_PHONE_PORT"):
        bridge_settings((), None, NOW)


def test_bridge_ports_are_stored_in_the_instance_file(tmp_path: Path) -> None:
    """Instance files from older releases have no ports (PHONE-057)."""
    state = StateDir.at(tmp_path)
    kept = LocalInstance(1, "mqtt://h:1", "embedded", 1, 2, {"ROOST_PHONE_PORT": 8472})
    state.write_instance(kept)
    assert state.read_instance() == kept
    text = '{"pid": 1, "broker": "b", "kind": "embedded", "port": 1, "proplets": 2}'
    state.instance_file.write_text(text)
    assert state.read_instance() == LocalInstance(1, "b", "embedded", 1, 2, {})


def test_invitation_and_status_show_link_qr_codes_and_security_notes(tmp_path: Path) -> None:
    """PHONE-045."""
    plain = PhoneInvitation("iphone-1", "http://192.168.1.5:8470", TOKEN, 60)
    assert plain.link == f"http://192.168.1.5:8470/#t={TOKEN}"
    assert "plain HTTP" in plain.render_qr_codes()
    assert plain.render_qr_codes().count("▄▄▄▄▄") >= 2
    assert PhoneInvitation.from_json(plain.as_json()) == plain
    trust = "http://192.168.1.5:8471/trust"
    own = PhoneInvitation("iphone-1", "https://192.168.1.5:8470", TOKEN, 60, trust, "ab" * 32)
    text = own.render_qr_codes()
    assert text.index(trust) < text.index(" ".join(["AB"] * 32)) < text.index(own.link)
    assert "plain HTTP" not in text
    assert PhoneInvitation.from_json({"event": "phones", **own.as_json()}) == own
    state = StateDir.at(tmp_path)
    assert own.link in format_phone_status(own.as_json(), state)
    known = format_phone_status({"url": own.url, "known": 2}, state)
    assert "2 paired" in known
    assert f"phone invite --state {tmp_path} NAME" in known
    assert "no bridge" in format_phone_status({"problem": "no bridge is there"}, state)
