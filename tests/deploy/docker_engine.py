"""A private Docker Engine with Compose, in network and mount namespaces that end with it.

`.ci/release-check containers` installs the programs. The engine has no route to the package
indexes, so Podman builds the Dockerfile's images and the engine loads them.
"""

from __future__ import annotations

import json
import os
import shutil
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from tests.support.processes import Process
from tests.support.waiting import DEADLINE_S, wait_until

from . import compose

PROGRAMS: Final = Path.home() / ".cache/roost/docker"
DOCKERD: Final = PROGRAMS / "engine/usr/sbin/dockerd"
COMPOSE_PLUGIN: Final = PROGRAMS / "compose/bin/docker-compose"
ADDRESS: Final = "10.78.0.1"
"""The address at which other machines would reach the engine's host."""
_PODMAN_PREFIX: Final = "localhost/roost-test/"
# An empty /run hides the sockets of any Docker or containerd that this machine runs.
_START: Final = f"""
mount -t tmpfs tmpfs /run
ip link set lo up
ip address add {ADDRESS}/32 dev lo
exec dockerd --config-file "$0"
"""


@dataclass(frozen=True)
class DockerHost:
    """A shell on the engine's host.

    Attributes:
        pid: The engine's process, whose network the commands share.
        folder: The working directory.
        environment: The variables of each command.
    """

    pid: int
    folder: Path
    environment: dict[str, str]

    def attempt(self, script: str) -> subprocess.CompletedProcess[str]:
        """Run a script that may fail."""
        return subprocess.run(
            ["nsenter", f"--target={self.pid}", "--net", "bash", "-euo", "pipefail", "-c", script],
            cwd=self.folder, env=self.environment, stdin=subprocess.DEVNULL, capture_output=True,
            text=True, check=False, timeout=3 * DEADLINE_S,
        )  # fmt: skip

    def run(self, script: str) -> str:
        """Run a script that must succeed, and return its standard output."""
        result = self.attempt(script)
        assert result.returncode == 0, f"{script}\n{result.stdout[-4000:]}{result.stderr[-4000:]}"
        return result.stdout


def build_images(archive: Path) -> None:
    """Build every image of compose.yaml with Podman, and save them in one archive."""
    for tag, build in compose.builds().items():
        options = [f"--build-arg={name}={value}" for name, value in build.get("args", {}).items()]
        options += [f"--target={build['target']}"] if "target" in build else []
        command = ["podman", "build", "--network=host", f"--tag={_PODMAN_PREFIX}{tag}", *options]
        subprocess.run([*command, compose.ROOT], check=True, timeout=10 * DEADLINE_S)
    names = [_PODMAN_PREFIX + tag for tag in compose.builds()]
    command = ["podman", "save", "--multi-image-archive", f"--output={archive}", *names]
    subprocess.run(command, check=True, timeout=10 * DEADLINE_S)


@contextmanager
def running_engine(archive: Path, folder: Path) -> Iterator[DockerHost]:
    """Start an engine with the archive's images, and yield a shell in `folder`."""
    with tempfile.TemporaryDirectory(prefix="docker-") as name:  # Socket paths must be short.
        root = Path(name)
        environment, config, log = _environment(root), root / "daemon.json", root / "log"
        settings = {
            "hosts": [environment["DOCKER_HOST"]],
            "data-root": str(root / "data"),
            "deprecated-key-path": str(root / "key.json"),
        }
        config.write_text(json.dumps(settings))
        with log.open("wb") as output:
            engine = Process(
                ["unshare", "--net", "--mount", "sh", "-euc", _START, config],
                env=environment, stdout=output, stderr=output,
            )  # fmt: skip
        host = DockerHost(engine.pid, folder, environment)
        try:
            wait_until(
                lambda: engine.poll() is not None or "API listen on" in log.read_text(),
                details=log.read_text,
                deadline_s=3 * DEADLINE_S,
                max_pause_s=0.5,
            )
            assert engine.poll() is None, log.read_text()
            host.run(f"docker load --input {archive}")
            for tag in compose.builds():
                host.run(f"docker tag {_PODMAN_PREFIX}{tag} {tag}")
            yield host
        finally:
            engine.terminate()  # It stops its containers first.
            engine.wait(3 * DEADLINE_S)


def _environment(root: Path) -> dict[str, str]:
    plugins = root / "client/cli-plugins"
    plugins.mkdir(parents=True)
    shutil.copy(COMPOSE_PLUGIN, plugins)
    path = [DOCKERD.parent, DOCKERD.parents[1] / "bin", "/usr/sbin", os.environ["PATH"]]
    return {
        "PATH": os.pathsep.join(map(str, path)),
        "HOME": str(root),
        "DOCKER_HOST": f"unix://{root}/docker.sock",
        "DOCKER_CONFIG": str(plugins.parent),
    }
