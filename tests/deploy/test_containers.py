"""compose.yaml, run without Docker until a round is complete."""

from __future__ import annotations

import json
import shlex
import shutil
import signal
import subprocess
import time
from collections.abc import Iterator

import pytest
from roost.client_wasm import guest_digest
from roost.site.mosquitto import find_mosquitto

from tests.support.tutorial import Page

from . import compose, images
from .machine import BOARD, DEADLINE_S, HOST, Machine, chown_all, may_make_containers

pytestmark = [pytest.mark.system, pytest.mark.slow, pytest.mark.thorough]

PROPLETS = ("proplet-1", "proplet-2", "proplet-3")


@pytest.fixture(scope="module")
def machine(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Machine]:
    """Everything that `docker compose up --build --wait` starts, healthy."""
    uv = images.find_uv()
    if uv is None or find_mosquitto() is None or not may_make_containers():
        pytest.skip("SKIPPED LOUDLY: needs uv, mosquitto, and root, `ip` and `unshare`")
    folder = tmp_path_factory.mktemp("machine")
    machine = Machine(folder, {})
    builds = [build.get("args", {}).get("PACKAGE") for build in compose.builds().values()]
    source = images.context(folder / "src")
    machine.images = {
        package: images.build(package, source, folder, uv) for package in {*builds} - {None}
    }
    try:
        machine.create_network()
        machine.up()
        yield machine
    finally:
        machine.tear_down()


def order() -> list[str]:
    """The quickstart's command that starts a round, on the first model: no demo ran here."""
    command = Page("quickstart.md").commands["round"].replace("_v16", "_v0")
    return shlex.split(command.replace("$GUEST", f"blob:operator/{guest_digest()}"))


def test_the_readmes_round_completes_in_containers(machine: Machine) -> None:
    machine.exec("broker", *order())
    watch = "mosquitto_sub -V 5 -p 1883 -t fl/rounds/r-0001/complete -C 1 -W 150"
    outcome = json.loads(machine.exec("broker", *watch.split()).stdout)
    assert outcome["outcome"] == "completed", outcome
    assert outcome["verdicts"] == dict.fromkeys(PROPLETS, "accepted")
    shown = machine.run("operator", "roost", "round", "start", "-k", "3", "--json")
    assert '"outcome":"completed"' in shown


def test_running_container_is_unprivileged_with_a_read_only_root(machine: Machine) -> None:
    status = machine.exec("proplet-1", "cat", "/proc/self/status").stdout
    found = dict(line.split(":\t") for line in status.splitlines() if ":\t" in line)
    assert found["Uid"].split() == ["10001"] * 4
    assert found["CapBnd"] == "0" * 16
    assert found["NoNewPrivs"] == "1"
    for place in ("/opt/roost", "/roost", "/workloads", "/usr/local/bin"):
        refused = machine.exec("manager", "sh", "-c", f"echo > {place}/new", check=False)
        assert "Read-only file system" in refused.stderr, place
    seen = machine.exec("proplet-1", "find", "/roost", "-name", "roost.env").stdout
    assert seen.split() == ["/roost/proplets/proplet-1/roost.env"]


def test_only_set_up_can_read_the_ca_key_or_other_services_passwords(machine: Machine) -> None:
    """BROKER-043."""
    assert list((machine.folder / "volumes/authority").iterdir())
    for name in machine.running:
        seen = machine.exec(name, "find", "/roost", "-name", "*.env", "-o", "-name", "ca-key.pem")
        own = machine.services[name].get("environment", {}).get("ROOST_SETTINGS")
        assert (seen.returncode, seen.stdout.split()) == (0, [own] if own else []), name
    refused = machine.exec("broker", "sh", "-c", "echo > /roost/broker/acl", check=False)
    assert "Read-only file system" in refused.stderr


def test_invited_device_enrolls_trains_and_is_revoked(machine: Machine) -> None:
    """JOIN-001, JOIN-006."""
    told = machine.exec("join-server", "roost", "proplet", "invite", "--name", "attic", "--json")
    line = json.loads(told.stdout)["line"]
    assert line.startswith(f"roost-join://{HOST}:8885/")
    shutil.copytree(
        machine.folder / "volumes/proplet-1/data/train", machine.volume(BOARD) / "data/train"
    )
    chown_all(machine.volume(BOARD))
    with (machine.folder / "attic.log").open("wb") as log:
        board = subprocess.Popen(
            machine.device_argv("roost", "proplet", "join", line, "--dir", "/board", "--run"),
            stdout=log, stderr=log,
        )  # fmt: skip
    machine.running["attic"] = board
    try:
        await_online(machine)
        machine.run("operator", "roost", "round", "start", "--participants", "attic", "-k", "1")
        revoked = machine.exec("join-server", "roost", "proplet", "revoke", "attic")
        assert "A broker running elsewhere" in revoked.stdout
        assert board.wait(DEADLINE_S) == 1
        assert "Not authorized" in machine.log("attic")
    finally:
        del machine.running["attic"]
        board.kill()
        board.wait(DEADLINE_S)


def await_online(machine: Machine) -> None:
    """Wait until the broker says that of the board, which runs."""
    watch = "mosquitto_sub -V 5 -p 1883 -t proplets/attic/presence -C 1 -W 5"
    deadline, seen = time.monotonic() + DEADLINE_S, ""
    while '"online"' not in seen:
        assert machine.running["attic"].poll() is None, machine.log("attic")
        assert time.monotonic() < deadline, seen + machine.log("attic")
        seen = machine.exec("broker", *watch.split(), check=False).stdout


def test_repeated_set_up_preserves_credentials_acl_and_data(machine: Machine) -> None:
    kept = ("*.env", "*.pem", "*.npy", "acl", "mosquitto.conf", "*.passwd")
    volumes = machine.folder / "volumes"
    files = {each for pattern in kept for each in volumes.rglob(pattern)}
    before = {file: file.read_bytes() for file in files}
    machine.run("set-up", *machine.command("set-up"))
    assert {file: file.read_bytes() for file in files} == before


def test_every_service_exits_on_sigterm(machine: Machine) -> None:
    """`docker compose stop` needs no SIGKILL."""
    codes = machine.stop()
    assert [codes.pop(name) for name in ("operator", "join-server")] == [-signal.SIGTERM] * 2
    assert codes == dict.fromkeys(codes, 0)
    assert len(codes) == len(machine.services) - 3  # those two, and who has ended long ago
