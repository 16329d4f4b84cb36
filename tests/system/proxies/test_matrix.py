"""Squid with and without TLS inspection, in front of Roost with and without nginx."""

import json
import os
import platform
import re
import shutil
import subprocess
import sys
import sysconfig
from collections.abc import Iterator
from pathlib import Path

import pytest
from roost.site.fleet.release_builder import build_release

from tests.support.proxied_network import PROXY_URL, ProxiedNetwork, proxied_network
from tests.support.uv import find_uv
from tests.support.waiting import DEADLINE_S
from tests.system.failover.machines import Machine

pytestmark = [pytest.mark.system, pytest.mark.slow, pytest.mark.thorough]
DEVICES = ("north", "south", "west")
# `roost device leave` would also uninstall the host's own proplet service.
UNENROLL = """
from pathlib import Path
from roost.site.device_enrollment import DeviceFolder, unenroll
device = DeviceFolder(Path.cwd() / "proplet")
unenroll(device.read_settings(), device.ca_file.read_bytes())
"""


@pytest.fixture(scope="module", params=["connect", "inspect", "connect-nginx", "inspect-nginx"])
def site(
    request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[ProxiedNetwork]:
    with proxied_network(tmp_path_factory.mktemp("site")) as network:
        network.start_squid(inspects="inspect" in request.param)
        network.start_site("--phones", behind_nginx="nginx" in request.param)
        yield network


@pytest.fixture(scope="module")
def devices(site: ProxiedNetwork) -> list[Machine]:
    site.server.run("roost model init --arch mlp --layers 64,32,10")
    machines = [site.enroll(name) for name in DEVICES]
    for device in machines:
        device.run("roost data digits --proplets 1; cp -r .roost/proplets/proplet-1/data proplet")
        device.run("roost program allow greet --file proplet/data/programs.toml -- echo hello")
        site.start_proplet(device)
    return machines


def restart(site: ProxiedNetwork, device: Machine, **settings: str) -> None:
    device.kill()
    site.start_proplet(device, **settings)


def check_runs_tasks(site: ProxiedNetwork, device: Machine) -> None:
    assert "hello" in site.server.run(f"roost task run program:greet --on {device.name}")


@pytest.mark.usefixtures("devices")
def test_an_analyst_behind_the_proxy_runs_plain_and_secure_rounds(site: ProxiedNetwork) -> None:
    site.server.run("roost user add ada --role analyst")
    laptop = site.add_machine("laptop")
    for file in ("people/ada.env", "ca.pem"):
        shutil.copy(site.server.home / ".roost/broker" / file, laptop.home)
    login = f"set -a; . ./ada.env; ROOST_CA_FILE=ca.pem; https_proxy={PROXY_URL};"
    for options in ("", "--update-type sum"):
        output = laptop.run(f"{login} roost round start --json {options}")
        assert json.loads(output.splitlines()[-1])["verdicts"] == dict.fromkeys(DEVICES, "accepted")
    script = "import roost.client; print(roost.client.connect().proplets())"
    assert "north" in laptop.run(f"{login} python -c '{script}'")
    anonymous = "unset ROOST_USERNAME ROOST_PASSWORD; ! roost device list 2>&1"
    assert "Not authorized" in laptop.run(f"{login} {anonymous}")
    exempt = laptop.run(f"{login} NO_PROXY=.example; ! roost device list 2>&1")
    assert "cannot reach https://roost.example" in exempt


def test_an_idle_proplet_stays_connected(site: ProxiedNetwork, devices: list[Machine]) -> None:
    device = site.enroll("idle")
    device.run("roost program allow greet --file proplet/data/programs.toml -- echo hello")
    site.start_proplet(device, ROOST_IDLE_S="1")

    def is_connected_while_idle() -> bool:
        owners = re.findall(r"pid=(\d+)", device.run("ss -Htnp state established dport 3128"))
        return any("roost.proplet.idle" in device.run(f"ps -o args {pid} || :") for pid in owners)

    site.until(is_connected_while_idle)
    check_runs_tasks(site, device)
    device.kill()
    device.run(f"python -c '{UNENROLL}'")
    users = json.loads(site.server.run("roost broker show --json"))["users"]["device"]
    assert users == [machine.name for machine in devices]


def test_a_device_is_upgraded(
    site: ProxiedNetwork, devices: list[Machine], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("PATH", f"{Path(find_uv()).parent}:{os.environ['PATH']}")
    # The server has no package index, so fill uv's cache outside its namespace.
    build_release(tmp_path, [f"python-{sysconfig.get_python_version()} {platform.machine()}"])
    monkeypatch.setenv("UV_OFFLINE", "1")
    command = ["device", "update", devices[1].name, "--state", site.server.home / ".roost"]
    argv = site.server.host.argv(sys.executable, "-m", "roost.cli", *command)
    result = subprocess.run(
        argv, capture_output=True, text=True, check=False, timeout=2 * DEADLINE_S
    )
    assert "updated: 1 of 1" in result.stdout, result.stdout + result.stderr + devices[1].tail()
    check_runs_tasks(site, devices[1])


def test_a_direct_device_ignores_the_proxy(site: ProxiedNetwork) -> None:
    """NET-001."""
    device, proxy = site.add_machine("nearby", "10.0.1.20"), "http://127.0.0.1:9"
    invitation = site.invite("nearby", "--direct")
    device.run(f"HTTPS_PROXY={proxy} roost device join '{invitation}' --dir proplet")
    settings = (device.home / "proplet/proplet.env").read_text()
    assert f"HTTPS_PROXY={proxy}" in settings  # for packages and projects (PROJ-070)
    assert "TUNNEL" not in settings
    site.start_proplet(device, HTTPS_PROXY=proxy)
    device.kill()
    site.server.run("roost device remove nearby")


def test_a_phone_connects_at_the_public_url(site: ProxiedNetwork) -> None:
    invitation = json.loads(site.server.run("roost device phone invite anna --json"))
    assert invitation["link"].startswith("https://roost.example/phone/#t=")
    assert "trust_url" not in invitation
    simulate = f"roost device phone simulate 1 --seconds 1 --ca {site.public_ca}"
    assert "awake" in site.server.run(simulate)


def test_a_device_fetches_the_renewed_ca(site: ProxiedNetwork, devices: list[Machine]) -> None:
    """This comes last: devices reject releases that the new CA signs until they fetch it."""
    device = devices[0]
    site.server.run("roost broker renew --authority")
    restart(site, device)
    site.until(lambda: "authority.renewed" in device.log.read_text())
    renewed = (site.server.home / ".roost/broker/ca.pem").read_text()
    assert renewed in (device.home / "proplet/ca.pem").read_text()
    check_runs_tasks(site, device)
    diagnosis = " ".join(device.run("cd proplet; roost doctor").split())
    assert "https://roost.example through the proxy proxy.example:3128" in diagnosis
