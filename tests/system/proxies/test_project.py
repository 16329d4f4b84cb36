"""A reviewed PyTorch project, on three devices whose only route is a proxy that allows one port."""

import json
import sys
from pathlib import Path

import pytest
from safetensors.numpy import load_file

from tests.support.package_index import PackageIndex, write_files
from tests.support.proxied_network import INDEX, INDEX_ADDRESS, ProxiedNetwork
from tests.system.cli.test_projects import DEVICES, TRAIN
from tests.system.failover.machines import Machine

pytestmark = [pytest.mark.system, pytest.mark.slow, pytest.mark.thorough]
INDEX_URL = f"https://{INDEX}"


def start_index(network: ProxiedNetwork, folder: Path) -> None:
    """Serve wheels over HTTPS. The devices lack only `alpha`; the others are placeholders."""
    index = PackageIndex(folder, INDEX_URL, [])
    for name in ("alpha", "torch", "numpy", "msgpack", "safetensors"):
        index.add(name, "99.0")
    tls = "listen 443 ssl; ssl_certificate fullchain.pem; ssl_certificate_key privkey.pem;"
    machine = network.add_machine("index", INDEX_ADDRESS)
    network.start_nginx(machine, f"server {{ {tls} root {folder}; }}")


def train(network: ProxiedNetwork, devices: list[Machine], approval: str = "") -> list[str]:
    """Run two rounds, which every owner reviews and approves. Return the reviews."""
    server, offset = network.server, len(network.server.log.read_text())
    settings = f"UV_DEFAULT_INDEX={INDEX_URL} SSL_CERT_FILE={network.public_ca} UV_NO_CONFIG=1"
    server.start(f"{settings} roost experiment start ./study --rounds 2; echo TRAINED; sleep inf")
    waiting = f"{', '.join(DEVICES)}: awaiting the owner's approval"
    network.until(lambda: waiting in server.log.read_text()[offset:])
    reviews = [device.run("roost program review --dir proplet") for device in devices]
    for device in devices:
        device.run(f"roost program approve --dir proplet {approval}")
    network.until(lambda: "TRAINED" in server.log.read_text()[offset:])
    assert server.log.read_text()[offset:].count("from 3 updates") == 2
    return reviews


@pytest.mark.parametrize("inspects", [False, True], ids=["connect", "inspect"])
def test_a_project_is_installed_trained_edited_and_traced(
    network: ProxiedNetwork, tmp_path: Path, inspects: bool
) -> None:
    """NET-004: the installer uses the proxy and the CA bundle that enrollment stored."""
    pytest.importorskip("torch")
    start_index(network, tmp_path / "index")
    network.start_squid(inspects=inspects)
    network.start_site()
    bundle = network.inspection_ca if inspects else network.public_ca
    devices = [network.enroll(name, f"export SSL_CERT_FILE={bundle}") for name in DEVICES]
    for device in devices:
        network.start_proplet(device, ROOST_PACKAGE_INDEX=INDEX_URL, UV_NO_CONFIG="1")
    server, settings = network.server, "src/study/settings.py"
    files = {"train.py": TRAIN, settings: "STEP = 1\n", "requirements.txt": "torch\nalpha"}
    write_files(server.home / "study", files)
    train(network, devices, f"--python {sys.prefix} --add-missing")
    requests = [line for line in network.access_log.splitlines() if INDEX in line]
    assert {line.split()[2] for line in requests} == {device.host.address for device in devices}

    write_files(server.home / "study", {settings: "STEP = 10\n"})
    for review in train(network, devices):
        changes = [line for line in review.splitlines() if line.startswith(("+", "-"))]
        assert changes == ["-STEP = 1", "+STEP = 10"]

    server.run("roost model pull latest --model study -o study.safetensors")
    assert load_file(server.home / "study.safetensors")["weight"].item() == 22
    listed = devices[0].run("roost program list --json --dir proplet").splitlines()
    first, second = (json.loads(line)["digest"][:12] for line in listed)
    history = server.run("roost model list")
    rows = history.splitlines()
    codes = [digest for row in rows for digest in (first, second) if digest in row]
    assert codes == [first, first, second, second], history
    assert not any("hunter2" in machine.log.read_text() for machine in network.machines)
