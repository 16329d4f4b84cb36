"""A large round through Squid and the public URL, against a direct connection. Needs root."""

import json
import shlex
import sys
import time
from functools import partial
from pathlib import Path

from safetensors.numpy import save_file

from benchmarks.comparison import alternating_medians
from benchmarks.large.cases import Options, Row, row, run_cases
from benchmarks.large.deployment import ROOT, SCRIPTS
from benchmarks.large.scripts.synthetic import make_model
from benchmarks.large.synthetic_runs import DEFAULT_MILLIONS, check_mean
from tests.support.proxied_network import ProxiedNetwork, proxied_network
from tests.system.failover.machines import Machine

METHOD = (
    "Rounds of a float32 model without training, alternating between a device that connects "
    "directly and one whose only route is Squid. All run on one machine, in network namespaces. "
    "The kernel limits the server's link to 100 Mbit/s each way, and adds no latency. Each value "
    "is the median duration of the command that runs one round."
)
MBIT_S, MAX_RATIO = 100, 1.3
_ROUND_TIMEOUT_S = 800


def measure(options: Options) -> list[Row]:
    """Measure the shortest and the longest route through a proxy."""
    case = partial(compare, options.millions or DEFAULT_MILLIONS, options.rounds or 1)
    cases = {"squid": partial(case, inspects=False), "inspection": partial(case, inspects=True)}
    return run_cases(cases, options)


def compare(millions: int, rounds: int, folder: Path, *, inspects: bool) -> list[Row]:
    """Time both devices. With `inspects`, Squid inspects TLS and the site is behind nginx."""
    with proxied_network(folder) as network:
        network.start_squid(inspects=inspects)
        network.start_site(behind_nginx=inspects)
        direct = network.add_machine("direct", "10.0.1.20")
        direct.run(f"roost device join '{network.invite('direct', '--direct')}' --dir proplet")
        devices = direct, network.enroll("proxied")
        for device in devices:
            prepare_device(network, device, millions)
        network.server.host.limit_bandwidth(MBIT_S)
        runs = [partial(run_round, network, device) for device in devices]
        direct_s, proxied_s = alternating_medians(runs, rounds)
        network.server.run("roost model pull latest --model proxied -o trained.safetensors")
        check_mean(network.server.home / "trained.safetensors", millions, rounds, 1)
    route = "Squid with TLS inspection, and nginx" if inspects else "Squid"
    name = f"round of {4 * millions} MB through {route}"
    return [row(name, proxied_s, "s", ("direct connection", direct_s), max_ratio=MAX_RATIO)]


def prepare_device(network: ProxiedNetwork, device: Machine, millions: int) -> None:
    """Start a device with the synthetic script, and publish a model with the device's name."""
    options = ["--file", "proplet/data/programs.toml", "--user", "root", "--folder", SCRIPTS]
    script = [sys.executable, SCRIPTS / "no_training.py", millions, 1]
    arguments = shlex.join(map(str, [*options, "--read", ROOT, "--", *script]))
    device.run(f"roost program allow synthetic {arguments}")
    network.start_proplet(device)
    save_file(make_model(millions), network.server.home / "initial.safetensors")
    network.server.run(f"roost model push initial.safetensors --model {device.name}")


def run_round(network: ProxiedNetwork, device: Machine) -> float:
    """Run a round on one device, and return its duration in seconds."""
    options = f"--program synthetic --model {device.name} --on {device.name}"
    started = time.monotonic()
    output = network.server.run(f"roost round start {options} --json", _ROUND_TIMEOUT_S)
    assert json.loads(output.splitlines()[-1])["verdicts"] == {device.name: "accepted"}, output
    return time.monotonic() - started
