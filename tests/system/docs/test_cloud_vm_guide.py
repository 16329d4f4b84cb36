"""The commands of the cloud VM guide, run as printed on hosts in network namespaces."""

import http.client
import re
import shutil
from collections.abc import Callable, Iterator
from contextlib import closing
from http import HTTPStatus
from pathlib import Path

import pytest

from tests.support.network_namespaces import Network, virtual_network
from tests.support.programs import require_program
from tests.support.tutorial import Page
from tests.support.uv import ROOT
from tests.support.waiting import DEADLINE_S, describe, wait_until
from tests.system.failover.machines import Machine

from .cloud_vm import UNIT, CloudVm, run_with_downloads

GUIDE = Page("../guides/operations/cloud-vm.md")
PAGE, BLOCKS = GUIDE.text, GUIDE.commands
NAME = "roost.example"
AS_ROOST = "sudo --login --user roost"


def test_every_block_is_run_or_explains_why_not() -> None:
    for block in GUIDE.blocks:
        assert block.output_name or block.markers.keys() & {"run", "not run", "not compared"}
    assert list(BLOCKS) == ["install", "unit", "start", "invite", "backup", "restore"]


class Cloud:
    """A network with a DNS name, on which VMs are set up as the guide says."""

    def __init__(self, network: Network, root: Path) -> None:
        self._network, self._root = network, root
        self._machines: list[Machine] = []
        self._opt = root / "opt"
        self._opt.mkdir()
        # The VMs have no internet access, so pip runs outside them, once for all.
        (download,) = re.findall(r".*pip install.*", BLOCKS["install"])
        self._install = BLOCKS["install"].replace(download, "")
        run_with_downloads(download.replace("URL", f"file://localhost{ROOT}"), self._opt)

    def add_vm(self, name: str, address: str) -> CloudVm:
        """Point the DNS name at a new VM, install Roost on it and write the unit."""
        (self._root / "hosts").write_text(f"127.0.0.1 localhost\n{address} {NAME}\n")
        host = self._network.add_host(name, address)
        vm = CloudVm(host, self._root, self._opt, f"{address} {NAME}")
        self._machines.append(vm)
        vm.run(self._install)
        vm.path(UNIT).write_text(BLOCKS["unit"])
        return vm

    def add_device(self, name: str, address: str) -> Machine:
        """Add a machine that runs the tests' own installation of Roost."""
        device = Machine(self._network.add_host(name, address), self._root, {})
        self._machines.append(device)
        return device

    def boot(self, vm: CloudVm) -> None:
        """Start a VM's unit, and wait for the log line that the guide names."""
        vm.start_unit()
        self.until(lambda: "Roost is up" in vm.log.read_text())

    def until(self, condition: Callable[[], bool]) -> None:
        """Wait for a condition. A timeout, or a command that exits, shows every machine's log."""

        def probe() -> bool:
            assert not any(machine.has_crashed for machine in self._machines)
            return condition()

        try:
            wait_until(probe, describe(condition), max_pause_s=0.5)
        except AssertionError as error:
            logs = "\n".join(machine.tail() for machine in self._machines)
            raise AssertionError(f"{error}\n{logs}") from None

    def close(self) -> None:
        """Kill every process, and delete the installation, which is large."""
        for machine in self._machines:
            machine.kill()
        shutil.rmtree(self._opt)


@pytest.fixture
def cloud(tmp_path: Path) -> Iterator[Cloud]:
    """Yield a network without VMs. pip installs the clone's last commit."""
    if not Path("/etc/debian_version").exists():
        pytest.skip("SKIPPED LOUDLY: the guide's commands need Debian")
    for program in ("git", "mosquitto"):
        require_program(program)
    with virtual_network() as network, closing(Cloud(network, tmp_path)) as made:
        yield made


def public_ports(vm: CloudVm) -> set[int]:
    """Return the TCP and UDP ports on which a VM accepts traffic from other machines."""
    addresses = [line.split()[4] for line in vm.run("ss -Hlntu").splitlines()]
    loopback = ("127.0.0.1:", "[::1]:")
    return {int(text.rpartition(":")[2]) for text in addresses if not text.startswith(loopback)}


def dashboard_status(vm: CloudVm) -> int:
    """Return the status of an API request without a token on the loopback port."""
    connection = http.client.HTTPConnection("127.0.0.1", 8080, timeout=DEADLINE_S)
    with vm.host.entered(), closing(connection):
        connection.request("GET", "/api/v1/now")
        return connection.getresponse().status


def check_device_runs_tasks(cloud: Cloud, vm: CloudVm) -> None:
    """Wait until the device is online, and run a task on it."""
    is_online = re.compile(r"attic +online.* greet\b").search
    cloud.until(lambda: bool(is_online(vm.run(f"{AS_ROOST} roost device list"))))
    assert "hello" in vm.run(f"{AS_ROOST} roost task run program:greet --on attic")


@pytest.mark.system
@pytest.mark.slow
@pytest.mark.thorough
def test_a_site_is_set_up_and_then_recovered_on_a_new_vm(cloud: Cloud) -> None:
    """A device enrolls at the first VM, and works with the second without any change."""
    first = cloud.add_vm("first", "10.0.0.11")
    if shutil.which("systemd-analyze"):
        assert first.run(f"systemd-analyze verify --man=no {UNIT} 2>&1") == ""
    first.run(BLOCKS["start"])
    cloud.boot(first)
    cloud.until(lambda: GUIDE.shows("ready", first.log.read_text()))
    in_firewall = set(map(int, re.findall(r"^\| (\d+) \|", PAGE, re.MULTILINE)))
    assert public_ports(first) == in_firewall - {22} | {8883, 8884, 8885}
    assert dashboard_status(first) == HTTPStatus.OK

    invitation = re.search(rf"roost-join://[^']+\?via=https://{NAME}", first.run(BLOCKS["invite"]))
    assert invitation is not None
    device = cloud.add_device("attic", "10.0.0.31")
    device.run(f"roost device join '{invitation[0]}' --dir proplet")
    device.run("roost program allow greet --file proplet/data/programs.toml -- echo hello")
    device.start("set -a; . proplet/proplet.env; exec python -m roost.proplet")
    check_device_runs_tasks(cloud, first)

    backups = first.path("/var/lib/roost/backups")
    cloud.until(lambda: any(backups.glob("roost-*")))  # The service makes its first backup.
    first.run(BLOCKS["backup"])
    first.kill()

    second = cloud.add_vm("second", "10.0.0.12")
    shutil.copy(max(backups.glob("roost-*")), second.home / "site.backup")
    second.run(BLOCKS["restore"])
    cloud.boot(second)
    check_device_runs_tasks(cloud, second)
    connections = device.run("ss -Htn state established dst 10.0.0.0/24").splitlines()
    assert {line.split()[-1] for line in connections} == {"10.0.0.12:443"}
    curl = f"curl -so /dev/null -w %{{http_code}} --cacert proplet/ca.pem https://{NAME}/api/v1/now"
    assert device.run(curl) == "401"
    (token_file,) = re.findall(r"`(/\S+/operator-token)`", PAGE)
    token = second.path(token_file).read_text().strip()
    assert device.run(f"{curl} -H 'Authorization: Bearer {token}'") == "200"
