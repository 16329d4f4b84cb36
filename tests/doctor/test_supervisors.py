"""Commands on a site that systemd or Docker Compose supervises, with fakes of systemd's tools."""

import os
import socket
from collections.abc import Iterator
from datetime import UTC, datetime
from pathlib import Path

import pytest
from roost.client.errors import NoBroker
from roost.client.mqtt.broker_discovery import LocalInstance
from roost.doctor import enrolled_device, host_checks, service_health
from roost.site import local_broker_url, systemd_unit
from roost.site.broker import BrokerLaunchPlan
from roost.site.broker_folder import BrokerFolder
from roost.site.context import SiteContext
from roost.site.device_enrollment import DeviceFolder, render_systemd_unit
from roost.site.local_broker_url import ForeignBrokerError, find_local_broker_url
from roost.site.ports import PortOwner
from roost.site.settings import SiteSettings
from roost.site.state_dir import StateDir
from roost.site.supervision import (
    RoostUp,
    Systemd,
    find_supervisor,
    find_systemd_site,
    restart_site_advice,
)

from tests.deploy import units
from tests.support.cli import Roost
from tests.support.ports import free_port

LOOPBACK = "127.0.0.1"


@pytest.fixture
def state(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> StateDir:
    """A state folder with one proplet, on a machine without units."""
    monkeypatch.setattr(systemd_unit, "SYSTEMD_UNIT_DIR", tmp_path / "units")
    (tmp_path / "units/roost.target.wants").mkdir(parents=True)
    state = StateDir.at(tmp_path / "roost")
    state.proplet("proplet-1").mkdir(parents=True)
    return state


def declare_broker(state: StateDir, loopback_port: int | None) -> SiteSettings:
    """Store the settings that `roost broker setup` would."""
    port = free_port()
    site = SiteSettings(LOOPBACK, port, 1, 2, loopback_port, ("localhost",), "", "", None)
    state.broker.mkdir()
    BrokerFolder(state.broker).paths.site.write_text(site.dump())
    return site


def install_units(state: StateDir) -> None:
    """Install the manager's unit, moved to a test's state folder."""
    text = (units.FOLDER / "roost-manager.service").read_text()
    unit = systemd_unit.SYSTEMD_UNIT_DIR / "roost-manager.service"
    unit.write_text(text.replace("%S/roost", str(state.root)))


def diagnose(state: StateDir, broker: str | None = None) -> dict[str, str]:
    """Return the doctor's findings about the site's processes, by subject."""
    findings = service_health.check_services(SiteContext(None, state, broker))
    return {finding.what: finding.found for finding in findings}


@pytest.fixture
def listener() -> Iterator[int]:
    """The port of a program that is not the site's broker."""
    with socket.create_server((LOOPBACK, 0)) as server:
        yield server.getsockname()[1]


def test_commands_refuse_another_program_on_the_port_of_a_stopped_broker(
    state: StateDir, listener: int, roost: Roost
) -> None:
    """BROKER-170."""
    declare_broker(state, listener)
    with pytest.raises(ForeignBrokerError, match=f"port {listener} is held by pid {os.getpid()}"):
        find_local_broker_url(state)
    assert f"port {listener} is held by" in roost("device", "list", "--state", state.root).err
    assert f"port {listener} is held by" in diagnose(state)["broker"]


def test_commands_use_the_loopback_port_of_the_site(state: StateDir, listener: int) -> None:
    """BROKER-170: the default port may belong to the package's broker."""
    site = declare_broker(state, listener)
    with socket.create_server((LOOPBACK, site.port)):
        assert find_local_broker_url(state) == f"mqtt://{LOOPBACK}:{listener}"


def test_a_site_without_a_loopback_port_names_the_operators_login(state: StateDir) -> None:
    declare_broker(state, None)
    with pytest.raises(NoBroker, match=r"set -a; \. .*operator\.env"):
        find_local_broker_url(state)


@pytest.mark.parametrize(
    "owner",
    [
        PortOwner(80, "/usr/sbin/mosquitto -c /etc/mosquitto/mosquitto.conf", "mosquitto"),
        PortOwner(None, "", "mosquitto"),
    ],
)
def test_the_packaged_broker_is_not_taken_for_that_of_a_stopped_roost_up(
    owner: PortOwner, state: StateDir, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(local_broker_url, "find_port_owner", lambda _port: owner)
    url = f"mqtt://{LOOPBACK}:1"
    state.write_instance(LocalInstance(1, url, "embedded", 1, proplets=0))
    with pytest.raises(ForeignBrokerError, match="systemctl disable --now mosquitto"):
        find_local_broker_url(state)
    state.write_instance(LocalInstance(1, url, "external", 1, proplets=0))
    assert find_local_broker_url(state) == url


def test_installed_units_declare_the_supervisor_of_their_state_folder_only(state: StateDir) -> None:
    assert find_supervisor(state) == RoostUp(state)
    install_units(state)
    assert find_supervisor(state) == Systemd(state)
    assert isinstance(find_supervisor(StateDir.at(state.root / "other")), RoostUp)
    with state.locked():
        assert find_supervisor(state) == RoostUp(state)


def test_the_shipped_units_name_the_guides_state_folder(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(systemd_unit, "SYSTEMD_UNIT_DIR", units.FOLDER)
    assert find_systemd_site() == StateDir(Path("/var/lib/roost"))


def test_the_doctor_gives_systemds_commands_for_stopped_units(
    state: StateDir, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    install_units(state)
    declare_broker(state, free_port())
    for name in ("broker", "manager", "proplet@proplet-1"):
        (tmp_path / f"units/roost.target.wants/roost-{name}.service").touch()
    failure = f"{datetime.now(UTC):%FT%TZ} [error] service.failed why=damaged"
    for tool, output in {"systemctl": "inactive\nactive\nfailed", "journalctl": failure}.items():
        (tmp_path / tool).write_text(f"#!/bin/sh\necho '{output}'\n")
        (tmp_path / tool).chmod(0o700)
    monkeypatch.setenv("PATH", str(tmp_path))
    findings = diagnose(state)
    assert findings.pop("instance").endswith("is supervised by systemd")
    assert list(findings) == ["broker", "proplet-1"]
    assert "`sudo systemctl restart roost-broker`" in findings["broker"]
    assert "`sudo journalctl -u roost-proplet@proplet-1`" in findings["proplet-1"]
    assert ": damaged." in findings["proplet-1"]
    with pytest.raises(NoBroker, match="`sudo systemctl restart roost-broker`"):
        find_local_broker_url(state)


def test_the_doctor_names_the_state_folder_of_systemds_site(state: StateDir) -> None:
    install_units(state)
    findings = diagnose(StateDir.at(state.root.parent / ".roost"))
    assert f"`export ROOST_STATE={state.root}`" in findings["this shell"]


def test_commands_warn_root_of_an_overlooked_site_and_back_up_no_empty_folder(
    state: StateDir, roost: Roost, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("roost.cli.options.is_root", lambda: True)
    hint = f"`export ROOST_STATE={state.root}`"
    Path(".roost").mkdir()
    assert hint not in roost("program", "list").err
    install_units(state)
    assert hint in roost("program", "list").err
    assert hint not in roost("program", "list", "--state", ".roost").err
    refused = roost("backup", "backup.tar")
    assert (refused.code, hint in refused.err, Path("backup.tar").exists()) == (2, True, False)
    Path(".roost/broker").mkdir()
    assert hint not in roost("program", "list").err


def test_the_doctor_gives_composes_commands_for_the_broker(
    state: StateDir, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("ROOST_SUPERVISOR", "compose")
    stopped = diagnose(state, f"mqtt://{LOOPBACK}:{free_port()}")
    assert "`docker compose restart broker`" in stopped["broker"]


def test_commands_give_composes_commands_for_a_stopped_broker(
    state: StateDir, roost: Roost, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("ROOST_SUPERVISOR", "compose")
    monkeypatch.setenv("ROOST_BROKER", f"mqtts://{LOOPBACK}:{free_port()}")
    result = roost("device", "list", "--state", state.root)
    assert (result.code, "`docker compose restart broker`" in result.err) == (3, True)
    assert "`docker compose restart broker`" in diagnose(state)["broker"]


def test_a_compose_container_without_a_login_does_not_call_the_broker_down(
    state: StateDir, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Regression: `join-server` looked for the broker on its own loopback address."""
    monkeypatch.setenv("ROOST_SUPERVISOR", "compose")
    declare_broker(state, free_port())
    assert diagnose(state)["broker"] == (
        "not checked: this container has no login; run "
        "`docker compose run --rm set-up roost doctor`"
    )


def test_the_doctor_gives_kubectls_commands_in_a_pod(
    state: StateDir, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Regression: it advised `roost up`, which Kubernetes runs."""
    chart = (units.FOLDER.parent / "helm/templates/statefulset.yaml").read_text()
    assert "{name: ROOST_SUPERVISOR, value: kubernetes}" in chart
    monkeypatch.setenv("ROOST_SUPERVISOR", "kubernetes")
    command = f"`kubectl delete pod {socket.gethostname()}`"
    silent = service_health._service_status(
        find_supervisor(state), "manager", set(), has_published=True
    )
    assert command in silent.found
    assert command in restart_site_advice()
    assert [*host_checks.check_mqtt_tools()] == []


def test_a_compose_container_needs_neither_mosquitto_nor_a_writable_root(
    state: StateDir, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(os, "access", lambda *_: False)

    def subjects() -> set[str]:
        limits = host_checks.check_resource_limits(SiteContext(None, state, None))
        return {finding.what for finding in (*limits, *host_checks.check_mqtt_tools())}

    elsewhere = subjects()
    monkeypatch.setenv("ROOST_SUPERVISOR", "compose")
    assert elsewhere - subjects() == {"state folder", "mosquitto", "mosquitto_pub"}


@pytest.mark.thorough
def test_the_doctor_gives_composes_commands_for_services(
    state: StateDir, broker: BrokerLaunchPlan, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("ROOST_SUPERVISOR", "compose")
    findings = diagnose(state, broker.url)
    assert "`docker compose logs model-server`" in findings["model server"]
    assert "roost up" not in " ".join(findings.values())


def test_a_program_that_is_allowed_in_a_hidden_folder_runs_in_another(
    state: StateDir, tmp_path: Path, roost: Roost, monkeypatch: pytest.MonkeyPatch
) -> None:
    install_units(state)
    home = tmp_path / "root"
    home.mkdir(mode=0o700)
    (home / "report.sh").touch()
    monkeypatch.chdir(home)
    allow = ("program", "allow", "hello", "--no-sandbox", "--json", "--state", state.root, "--")
    result = roost(*allow, "/bin/echo", "hello")
    (allowed,) = result.json
    assert allowed["folder"] == "/usr"
    assert allowed["files"] == [str(state.programs_of("proplet-1"))]
    assert "warning" not in result.err
    assert f"cannot read {home}, so the program runs in /usr" in result.err
    assert f"roost-proplet@.service cannot read {home}." in roost(*allow, "sh", "report.sh").err


def test_a_devices_unit_starts_if_systemd_may_not_open_its_files(tmp_path: Path) -> None:
    """SELinux forbids that in a home directory."""
    device, python = DeviceFolder(tmp_path), "/home/my user/.venv/bin/python"
    device.unit.write_text(text := render_systemd_unit(device, python, "user"))
    unit = units.read_file(device.unit)
    assert unit.command[:2] == ["/usr/bin/env", python]
    assert unit.all("EnvironmentFile") == [f"-{device.settings}"]
    assert tmp_path / unit.environment["ROOST_SETTINGS_FILE"] == device.settings
    assert enrolled_device._EXEC_START.findall(text) == [python]
