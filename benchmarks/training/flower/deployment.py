"""Flower in deployment mode: a SuperLink and a SuperNode for each device, all on this machine.

Flower has its own virtual environment, which shares this one's PyTorch. Telemetry, update checks
and the installation of app dependencies are disabled, so it makes no external requests.
"""

import json
import os
import shutil
import subprocess
import time
import urllib.request
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

from benchmarks.environments import create_environment
from benchmarks.rounds.run import free_port

VERSION = "1.47.0"
ROOT = Path(__file__).parents[3]
VENV = ROOT / "build" / f"flower-{VERSION}"
HERE = Path(__file__).parent
LIMIT_S = 900
QUIET = {
    "FLWR_TELEMETRY_ENABLED": "0",
    "FLWR_DISABLE_UPDATE_CHECK": "1",
    "FLWR_DISABLE_RUNTIME_DEPENDENCY_INSTALLATION": "1",
}


def run_flower(script: Path, folder: Path, devices: int, rounds: int) -> list[dict[str, float]]:
    """Train a script's model, and save it as ``folder/model.pt``.

    Returns:
        The seconds of each round, and the script's compute time within it.
    """
    app = folder / "app"
    shutil.copytree(HERE, app, ignore=shutil.ignore_patterns("deployment.py", "__pycache__"))
    shutil.copy(script, app / "digits.py")
    found: list[dict[str, float]] = run_app(app, folder, devices, f"rounds={rounds}")
    return found


def run_app(app: Path, folder: Path, devices: int, config: str) -> Any:
    """Run an app with extra run configuration, and return what it writes to `rounds.json`."""
    install()
    port = free_port()
    home = folder / "home"
    home.mkdir()
    (home / "config.toml").write_text(
        f'[superlink]\ndefault = "bench"\n'
        f'[superlink.bench]\naddress = "127.0.0.1:{port}"\ninsecure = true\n'
    )
    path = f"{VENV / 'bin'}{os.pathsep}{os.environ['PATH']}"
    env = {**os.environ, **QUIET, "FLWR_HOME": str(home), "PATH": path, "OMP_NUM_THREADS": "1"}
    done = folder / "rounds.json"
    run_config = f'devices={devices} {config} folder="{folder}"'
    with ExitStack() as stack:
        link = ["--insecure", "--host", "127.0.0.1", "--port", str(port)]
        stack.enter_context(started("superlink", link, env, folder))
        await_health(port)
        for device in range(devices):
            node = ["--insecure", "--superlink", f"127.0.0.1:{port}"]
            node += ["--host", "127.0.0.1", "--port", str(free_port())]
            node += ["--node-config", f"partition-id={device} num-partitions={devices}"]
            stack.enter_context(started("supernode", node, env, folder))
        command: list[Any] = [VENV / "bin/flwr", "run", app, "bench", "--run-config", run_config]
        subprocess.run(command, env=env, check=True, stdout=subprocess.DEVNULL, timeout=60)
        until = time.monotonic() + LIMIT_S
        while not done.exists():
            assert time.monotonic() < until, "Flower's rounds do not end"
            time.sleep(0.5)
    return json.loads(done.read_text())


def install(timeout_s: float | None = None) -> None:
    """Create Flower's virtual environment if it is missing."""
    create_environment(VENV, f"flwr=={VERSION}", timeout_s)


@contextmanager
def started(part: str, options: list[str], env: Mapping[str, str], folder: Path) -> Iterator[None]:
    """Run a Flower component."""
    with (folder / f"{part}.log").open("ab") as log:
        command: list[Any] = [VENV / "bin/python", VENV / f"bin/flower-{part}", *options]
        process = subprocess.Popen(command, env=env, stdout=log, stderr=log)
    try:
        yield
    finally:
        process.terminate()
        try:
            process.wait(20)
        except subprocess.TimeoutExpired:
            process.kill()


def await_health(port: int) -> None:
    """Wait until the SuperLink answers."""
    until = time.monotonic() + 60
    while True:
        try:
            urllib.request.urlopen(f"http://127.0.0.1:{port}/health", timeout=1).close()
        except OSError:
            assert time.monotonic() < until, "the SuperLink does not answer"
            time.sleep(0.2)
        else:
            return
