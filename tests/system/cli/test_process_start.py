"""`roost up` forks its services, and a site and its commands import only what they need."""

import os
import shutil
import subprocess
import sys
from pathlib import Path

import psutil
import pytest
import roost.chassis
from roost.site.service_registry import always_started_services
from roost.site.state_dir import StateDir

from tests.support.cli import GREETER, kill_and_wait, up, wasm
from tests.support.fault_injection import pid_of
from tests.support.ports import free_port
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.system, pytest.mark.new_interpreters]
_FORKED_WITHOUT_EXEC = 0x40
_UNNEEDED_BY_QUERIES = {
    "cryptography",
    "numpy",
    "packaging",
    "prometheus_client",
    "roost.chassis.service",
    "roost.manager",
    "roost.modeling",
    "roost.tables",
    "structlog",
}


def is_fork(pid):
    flags = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[6]
    return bool(int(flags) & _FORKED_WITHOUT_EXEC)


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    """Start a site from a copy of the chassis, which a test may edit."""
    folder = tmp_path_factory.mktemp("site")
    chassis = shutil.copytree(Path(roost.chassis.__file__).parent, folder / "src/roost/chassis")
    state = StateDir.at(folder / "state")
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("PYTHONPATH", str(folder / "src"), prepend=os.pathsep)
        patch.delenv("ROOST_COMPILED_DIR", raising=False)
        with up(state, "--port", free_port(), "--broker", "embedded") as ready:
            yield {**ready, "state": state, "chassis": chassis}


def test_services_are_forks_that_ps_names(site):
    for name, module in {"coordinator": "coordinator", "proplet-2": "proplet"}.items():
        process = psutil.Process(site["pids"][name])
        assert is_fork(process.pid)
        assert process.name() == name
        assert process.cmdline() == [sys.executable, "-m", f"roost.{module}"]
    assert process.environ()["ROOST_PROPLET_ID"] == "proplet-2"
    assert is_fork(site["pids"]["broker"])


def imported_modules(*arguments):
    """Run Python with some arguments, and return the names of the modules that it imports."""
    command = [sys.executable, "-X", "importtime", *map(str, arguments)]
    log = subprocess.run(command, capture_output=True, text=True, check=True).stderr
    return {line.rpartition("|")[2].strip() for line in log.splitlines()}


@pytest.mark.parametrize("command", ["status", "experiment list", "device list"])
def test_a_command_that_reads_the_site_imports_no_training_or_server_code(site, command):
    modules = imported_modules("-m", "roost.cli", *command.split(), "--state", site["state"].root)
    assert "roost.client.mqtt.connection" in modules
    assert not modules & _UNNEEDED_BY_QUERIES


def test_a_site_starts_without_the_web_routes_and_the_table_readers():
    mains = ", ".join(f"{service.module}.__main__" for service in always_started_services())
    modules = imported_modules(
        "-c", f"import roost.cli.commands.up, roost.proplet.__main__, {mains}"
    )
    assert "uvicorn" in modules
    assert not modules & {"fastapi", "roost.tables", "roost.client.training_requests"}


def test_proplets_share_one_compiled_guest(site, roost, tmp_path):
    guest, root = wasm(tmp_path, GREETER.replace("CODE", "0")), site["state"].root
    image = roost("image", "push", guest, "--state", root).out.strip()
    result = roost("task", "run", image, "--all", "--state", root)
    assert (result.code, result.out.count("hi")) == (0, 3), result
    assert [module.parent for module in root.rglob("*.cwasm")] == [root / "compiled/modules"]


def test_killed_service_restarts_alone_with_the_code_on_disk(site, tmp_path):
    marker = tmp_path / "loaded"
    with (site["chassis"] / "service.py").open("a") as source:
        source.write(f"open({str(marker)!r}, 'w').close()\n")
    kill_and_wait(site["pids"]["manager"])
    wait_until(marker.exists, "the restarted manager imports its modules again")
    assert pid_of(site["pid"], "coordinator") == site["pids"]["coordinator"]
    manager = psutil.Process(pid_of(site["pid"], "manager"))
    wait_until(lambda: manager.name() == "manager", "the restarted manager has its name")
