"""`roost broker credentials`: what each service needs to connect from a host of its own."""

from __future__ import annotations

import os
import socket
from pathlib import Path

import pytest
from roost.cli import app
from roost.ios_bridge.adapters.key_certification import KeyCertifier
from roost.ios_bridge.core.effects import Vouch
from roost.ios_bridge.settings import BridgeSettings
from roost.proplet.adapters.secure_sum.key_store import SumKeys
from roost.site.paths import SitePaths
from roost.site.phone_invitations import record_invited_phone
from roost.site.tls import certificates
from roost.site.tls.certificate_renewal import certificate_expiries

from .compose import ROOT


@pytest.fixture
def state(tmp_path: Path) -> Path:
    """A state folder with a broker's folder."""
    setup = ["broker", "setup", "--listen", "0.0.0.0", "--host", "broker", "--state", tmp_path]
    setup += ["--host", "localhost"]
    assert app.main([*map(str, setup), "--workloads", str(ROOT / "workloads")]) == 0
    return tmp_path


def hand_out(state: Path, proplets: int, *options: str) -> int:
    """Run the command."""
    command = ["broker", "credentials", "--proplets", str(proplets), "--state", str(state)]
    return app.main([*command, *options])


def settings(file: Path) -> dict[str, str]:
    """Read what was written."""
    return dict(line.split("=", 1) for line in file.read_text().splitlines())


def test_each_service_gets_a_unique_password_and_the_broker_host_name(state: Path) -> None:
    """Every service authenticates over TLS, even where loopback would not require it."""
    assert hand_out(state, 2) == 0
    services = {n: state / n for n in ("manager", "model-server", "coordinator", "operator")}
    places = services | {n: state / "proplets" / n for n in ("proplet-1", "proplet-2")}
    found = {name: settings(place / "roost.env") for name, place in places.items()}
    assert len({each["ROOST_PASSWORD"] for each in found.values()}) == len(places)
    for name, each in found.items():
        port = 8884 if name == "operator" else 8883
        assert each["ROOST_BROKER"] == f"mqtts://broker:{port}"
        assert each["ROOST_USERNAME"] == name
        assert each["ROOST_CA_FILE"] == str(places[name] / "ca.pem")
        assert (places[name] / "ca.pem").read_text() == (state / "broker/ca.pem").read_text()
        assert (places[name] / "roost.env").stat().st_mode & 0o777 == 0o600
    assert found["manager"]["ROOST_FORWARDER_PASSWORD"] not in found["manager"]["ROOST_PASSWORD"]
    acl = (state / "broker/acl").read_text()
    assert "user proplet-2" in acl
    assert "user proplet-3" not in acl


def test_host_option_accepts_only_names_in_the_certificate(
    state: Path, capfd: pytest.CaptureFixture[str]
) -> None:
    """Containers may reach the broker by a different host name than devices do."""
    words = ["broker", "credentials", "--state", str(state), "--host"]
    assert app.main([*words, "localhost"]) == 0
    assert settings(state / "manager/roost.env")["ROOST_BROKER"] == "mqtts://localhost:8883"
    assert settings(state / "operator/roost.env")["ROOST_BROKER"] == "mqtts://localhost:8884"
    assert app.main([*words, "elsewhere"]) == 2
    assert "roost broker setup --host" in capfd.readouterr().err


def test_rerun_keeps_passwords_and_adds_new_proplets(state: Path) -> None:
    assert hand_out(state, 1) == 0
    first = (state / "proplets/proplet-1/roost.env").read_text()
    assert hand_out(state, 2) == 0
    assert (state / "proplets/proplet-1/roost.env").read_text() == first
    assert (state / "proplets/proplet-2/roost.env").exists()


def bridge_settings(state: Path) -> BridgeSettings:
    """Load the phone bridge's settings from its file."""
    variables = settings(state / "ios-bridge/roost.env")
    return BridgeSettings.model_validate(
        {name.removeprefix("ROOST_").lower(): value for name, value in variables.items()}
    )


def test_phone_bridge_gets_its_users_and_https_files_only_on_request(state: Path) -> None:
    """BROKER-162."""
    assert hand_out(state, 0) == 0
    assert not (state / "ios-bridge").exists()
    assert hand_out(state, 0, "--phones", "--host", "localhost") == 0
    bridge, folder = bridge_settings(state), state / "ios-bridge"
    assert (bridge.username, bridge.phone_username) == ("ios-bridge", "phones")
    assert bridge.broker == "mqtts://localhost:8884"  # Phones share a user, which 8883 forbids.
    assert (bridge.phone_host, bridge.phone_url) == ("0.0.0.0", "https://broker:8470")
    files = (*bridge.certificate, bridge.phone_ca_file, bridge.registrar_file, bridge.ca_file)
    assert {file.parent for file in files} == {folder}
    certificate, key = (file.read_bytes() for file in bridge.certificate)
    assert certificates.is_issued_by(certificate, bridge.phone_ca_file.read_bytes())
    assert certificates.matches_key(certificate, key)
    ca_key = (state / "broker/authority/ca-key.pem").read_bytes()
    assert not any(ca_key in file.read_bytes() for file in folder.iterdir())


def test_rerun_keeps_the_port_and_file_owner_of_a_running_bridge(
    state: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    folder = state / "ios-bridge"
    folder.mkdir()
    if os.geteuid() == 0:
        os.chown(folder, 61184, 61184)  # a dynamic user of systemd
    with socket.create_server(("127.0.0.1", 0)) as listener:
        monkeypatch.setenv("ROOST_PHONE_PORT", port := str(listener.getsockname()[1]))
        assert hand_out(state, 0, "--phones") == 0
    record_invited_phone(state / "broker", "a" * 64, "anna")
    assert bridge_settings(state).phone_url == f"https://broker:{port}"
    assert {file.stat().st_uid for file in folder.iterdir()} == {folder.stat().st_uid}


def test_bridge_certifies_the_phones_invited_on_the_server_from_its_own_folder(state: Path) -> None:
    """BROKER-162."""
    record_invited_phone(state / "broker", "a" * 64, "earlier")
    assert hand_out(state, 0, "--phones") == 0
    record_invited_phone(state / "broker", "b" * 64, "later")
    (state / "broker").rename(state / "unreadable")
    certifier = KeyCertifier(lambda: 0.0, bridge_settings(state).registrar_file)

    def is_certified(device: str, token_sha256: str) -> bool:
        public = SumKeys(state / device).public
        (event,) = certifier.certify(Vouch(device=device, keys=public, token_sha256=token_sha256))
        return event.card is not None

    assert is_certified("earlier", "a" * 64)
    assert is_certified("later", "b" * 64)
    assert not is_certified("remote", "c" * 64)


def test_phone_certificate_expiry_is_reported_with_its_remedy(state: Path) -> None:
    """BROKER-163."""
    paths = SitePaths(state / "broker")
    assert "phone certificate" not in {expiry.what for expiry in certificate_expiries(paths)}
    assert hand_out(state, 0, "--phones") == 0
    expiry = certificate_expiries(paths)[-1]
    assert expiry.at == certificates.valid_until(bridge_settings(state).certificate[0].read_bytes())
    assert "roost broker credentials --phones" in expiry.fix


def test_phone_that_trusts_the_previous_ca_can_verify_the_bridge(state: Path) -> None:
    """BROKER-163."""
    previous_ca = (state / "broker/ca.pem").read_bytes()
    assert app.main(["broker", "renew", "--authority", "--state", str(state)]) == 0
    assert hand_out(state, 0, "--phones") == 0
    leaf, link = certificates.split_bundle(bridge_settings(state).certificate[0].read_bytes())
    assert certificates.is_issued_by(leaf, link)
    assert certificates.is_issued_by(link, previous_ca)


def test_phones_without_the_ca_key_is_an_error_that_names_it(
    state: Path, capfd: pytest.CaptureFixture[str]
) -> None:
    (state / "broker/authority/ca-key.pem").unlink()
    assert hand_out(state, 0, "--phones") == 2
    assert "ca-key.pem is missing" in capfd.readouterr().err


def test_name_of_an_enrolled_device_is_rejected(
    state: Path, capfd: pytest.CaptureFixture[str]
) -> None:
    user = ["user", "add", "proplet-1", "--role", "device", "--state", str(state)]
    assert app.main(user) == 0
    assert hand_out(state, 1) == 2
    assert "proplet-1 is already an enrolled device" in capfd.readouterr().err
    assert not (state / "proplets").exists()


def test_unconfigured_broker_error_suggests_broker_setup(
    tmp_path: Path, capfd: pytest.CaptureFixture[str]
) -> None:
    assert hand_out(tmp_path, 1) == 2
    assert "roost broker setup" in capfd.readouterr().err
