"""compose.yaml run by podman, as it is: `make test-containers`.

Not among the other tests, because building six images takes minutes and 2 GB. Where podman reaches
no registry, `tests/deploy/base-image` makes the one image that all others begin with.
"""

from __future__ import annotations

import json
import os
import shutil
import subprocess
import time
from collections.abc import Iterator
from typing import Any, Final

import pytest

from . import compose, dockerfile, images

PROJECT: Final = "roosttest"
#: Not where a Roost that runs on this machine has its ports.
ADDRESS: Final = "127.0.0.77"
BUILD_S: Final = 1800.0
DEADLINE_S: Final = 240.0


def call(*words: str, check: bool = True, timeout_s: float = DEADLINE_S) -> str:
    """Run a command in the repository, and return what it printed."""
    told = subprocess.run(
        words, cwd=compose.ROOT, capture_output=True, text=True, check=False, timeout=timeout_s,
        env={**os.environ, "ROOST_ADDRESS": ADDRESS},
    )  # fmt: skip
    assert not check or told.returncode == 0, f"{words}: {told.stdout[-4000:]}{told.stderr[-4000:]}"
    return told.stdout


def run_compose(*words: str) -> str:
    """Call podman-compose: the installed one, or that of the package index."""
    uv = images.find_uv()
    installed = shutil.which("podman-compose")
    program = [installed] if installed else [str(uv), "tool", "run", "podman-compose"]
    return call(*program, "--project-name", PROJECT, *words, timeout_s=BUILD_S)


def container(service: str) -> str:
    """The name of a service's container."""
    return f"{PROJECT}_{service}_1"


def state(service: str) -> dict[str, Any]:
    """What podman knows of a service's container now."""
    found: dict[str, Any] = json.loads(call("podman", "inspect", container(service)))[0]["State"]
    return found


def await_healthy(services: dict[str, Any]) -> None:
    """Wait until all containers that stay pass their health checks.

    podman runs these by systemd, which is not everywhere, so they are run here.
    """
    deadline = time.monotonic() + DEADLINE_S
    for name in (name for name, each in services.items() if "healthcheck" in each):
        probe = ["podman", "healthcheck", "run", container(name)]
        while subprocess.run(probe, capture_output=True, check=False).returncode != 0:
            log = call("podman", "logs", "--tail", "20", container(name), check=False)
            assert time.monotonic() < deadline, f"{name}: {state(name)}\n{log}"
            time.sleep(0.5)


def run_round(*options: str) -> dict[str, Any]:
    """Run a round of all proplets as the operator, over TLS; its outcome."""
    order = ["with-settings", "roost", "round", "start", "-k", "3", "--json", *options]
    lines = call("podman", "exec", container("operator"), *order).splitlines()
    outcome: dict[str, Any] = json.loads(lines[-1])
    return outcome


@pytest.fixture(scope="module")
def services() -> Iterator[dict[str, Any]]:
    """Build all images, and bring all containers up; at the end nothing is left but the images."""
    if shutil.which("podman") is None:
        pytest.skip("SKIPPED LOUDLY: podman is not installed (Debian: apt install podman)")
    base = dockerfile.read()["python"].base
    probe = ["podman", "run", "--rm", "--network", "none", base, "true"]
    tried = subprocess.run(probe, capture_output=True, text=True, check=False, timeout=DEADLINE_S)
    if tried.returncode != 0:
        why = tried.stderr.strip().splitlines()[-1:]
        pytest.skip(
            f"SKIPPED LOUDLY: podman cannot run {base} (see tests/deploy/base-image): {why}"
        )
    found: dict[str, Any] = compose.read()["services"]
    for tag, build in compose.builds().items():
        options = [f"--build-arg={name}={value}" for name, value in build.get("args", {}).items()]
        options += [f"--target={build['target']}"] if "target" in build else []
        call("podman", "build", "--network=host", f"--tag={tag}", *options, ".", timeout_s=BUILD_S)
    try:
        run_compose("up", "-d", "--no-build")
        await_healthy(found)
        yield found
    finally:
        run_compose("down", "--volumes")


def test_a_round_over_tls(services: dict[str, Any]) -> None:
    """All proplets take part; the operator's settings lead to the broker's TLS port."""
    shown = call("podman", "exec", container("operator"), "cat", "/roost/operator/roost.env")
    assert "ROOST_BROKER=mqtts://" in shown
    assert run_round()["outcome"] == "completed", services.keys()


def test_a_killed_container_comes_back(services: dict[str, Any]) -> None:
    """`kill -9` of the coordinator, and the next round is completed as well."""
    before = state("coordinator")
    os.kill(before["Pid"], 9)
    deadline = time.monotonic() + DEADLINE_S
    while state("coordinator")["Pid"] in (0, before["Pid"]):
        assert time.monotonic() < deadline, state("coordinator")
        time.sleep(0.2)
    await_healthy(services)
    assert run_round()["outcome"] == "completed"


def test_a_restart_of_all_loses_nothing(services: dict[str, Any]) -> None:
    """Models are those of before, and the next round goes on from the newest."""
    models = ["podman", "exec", container("operator"), "with-settings", "roost", "model", "list"]
    before = call(*models, "--json")
    run_compose("stop")
    run_compose("start")
    await_healthy(services)
    assert call(*models, "--json") == before
    assert run_round()["outcome"] == "completed"
