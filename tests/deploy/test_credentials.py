"""`roost broker credentials`: what each service needs to connect from a host of its own."""

from __future__ import annotations

from pathlib import Path

import pytest
from roost.cli import app

from .compose import ROOT


@pytest.fixture
def state(tmp_path: Path) -> Path:
    """A state folder with a broker's folder."""
    setup = ["broker", "setup", "--listen", "0.0.0.0", "--host", "broker", "--state", tmp_path]
    setup += ["--host", "localhost"]
    assert app.main([*map(str, setup), "--workloads", str(ROOT / "workloads")]) == 0
    return tmp_path


def hand_out(state: Path, proplets: int) -> int:
    """Run the command."""
    return app.main(["broker", "credentials", "--proplets", str(proplets), "--state", str(state)])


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


def test_name_of_an_enrolled_device_is_rejected(
    state: Path, capfd: pytest.CaptureFixture[str]
) -> None:
    user = ["broker", "user", "add", "proplet-1", "--role", "device", "--state", str(state)]
    assert app.main(user) == 0
    assert hand_out(state, 1) == 2
    assert "proplet-1 is already an enrolled device" in capfd.readouterr().err
    assert not (state / "proplets").exists()


def test_unconfigured_broker_error_suggests_broker_setup(
    tmp_path: Path, capfd: pytest.CaptureFixture[str]
) -> None:
    assert hand_out(tmp_path, 1) == 2
    assert "roost broker setup" in capfd.readouterr().err
