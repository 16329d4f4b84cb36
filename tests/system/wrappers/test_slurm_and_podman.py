"""The guide to wrappers, with real Slurm and Podman."""

import os
import shutil
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

import psutil
import pytest
from roost.client import connect

from tests.support.enrolled_devices import await_online, command, json_result, up
from tests.support.environment import minimal_environment
from tests.support.package_index import serve_index, write_files
from tests.support.ports import free_port
from tests.support.processes import Process
from tests.support.restricted_user import as_ordinary_user
from tests.support.secured_broker import WORKLOADS, await_connected
from tests.support.slurm import PROGRAMS, slurm_cluster
from tests.support.waiting import DEADLINE_S, wait_until

pytestmark = [
    pytest.mark.system,
    pytest.mark.thorough,
    pytest.mark.skipif(
        not all(map(shutil.which, (*PROGRAMS, "podman", "mosquitto"))) or os.geteuid() != 0,
        reason="needs root, Slurm, Podman and mosquitto",
    ),
]
DEVICES = ("cluster", "container", "restricted")
IMAGE = "localhost/roost-test/wrapper"
# Like many images, it has its own user and entry point, and Python elsewhere than the host.
CONTAINERFILE = """\
FROM docker.io/library/debian:bookworm-slim
RUN apt-get update && apt-get install -y --no-install-recommends python3.11 \\
    && mv /usr/bin/python3.11 /usr/local/bin
USER 1000
ENTRYPOINT ["false"]
"""
WRAPPERS = {
    "cluster": "srun --gres=gpu:1",
    # Podman's default limits are higher than a test machine may grant.
    "container": f"podman run --ulimit nofile=1024 --ulimit nproc=1024 {IMAGE}",
}
TRAIN = """\
import os, pathlib, signal
import numpy as np
import roost.train as fl

rows = np.loadtxt(pathlib.Path(fl.data_folder("data"), "rows.txt"))
model = {"w": np.zeros(3)}
with fl.round(model, samples=len(rows)):
    print("GPUs:", os.environ.get("CUDA_VISIBLE_DEVICES"), "marker:", os.path.exists("marker"))
    pathlib.Path("marker").touch()
    if fl.settings.get("hang"):
        pathlib.Path.home().joinpath("hanging").touch()
        signal.pause()
    model["w"] += rows * np.random.normal(size=3)
"""


def run(*args: object) -> str:
    """Run a `roost` command, which must succeed, and return its output."""
    with command(*args) as process:
        output, _ = process.communicate(timeout=3 * DEADLINE_S)
    assert process.returncode == 0, output
    return output


def containers(root: Path) -> list[str]:
    """Return the command of each container, running or not, whose job is in a folder."""
    listing = ["podman", "ps", "--all", "--no-trunc", "--format={{.Command}}"]
    commands = subprocess.check_output(listing, text=True).splitlines()
    return [line for line in commands if str(root) in line]


class Site:
    """Three enrolled devices, and a project that they have approved."""

    def __init__(self, root: Path, stack: ExitStack, index: str, *, is_plain: bool) -> None:
        self.root, self.at = root, ("--state", root / "state")
        listen = ("--listen", f"127.0.0.1:{free_port(others=2)}", "--host", "127.0.0.1")
        options = ("--proplets", 0, "--port", free_port(), "--workloads", WORKLOADS)
        stack.enter_context(up(*self.at, *listen, *options))
        self.proplets = {}
        for number, name in enumerate(DEVICES):
            invitation = json_result("device", "invite", name, *self.at)["line"]
            json_result("device", "join", invitation, "--dir", root / name)
            write_files(root / name, {"data/scans/rows.txt": f"1 2 {number}"})
            is_restricted = name == "restricted" and not is_plain
            prefix = as_ordinary_user(root / name) if is_restricted else []
            self.proplets[name] = stack.enter_context(proplet(root / name, prefix, index))
            await_online(name, *self.at)
        self.study = write_files(root / "study", {"train.py": TRAIN, "requirements.txt": "numpy"})
        self.wrappers = {} if is_plain else WRAPPERS

    def train(self) -> list[float]:
        """Approve the project on each device, and return its model after two rounds."""
        with self.start("first", "--rounds", 2) as process:
            for name in DEVICES:
                device = ("--dir", self.root / name)
                wait_until(lambda: "pending" in run("program", "list", *device))  # noqa: B023
                packages = ("--python", sys.prefix, "--add-missing")
                run("program", "review", *device, *packages)
                wrapper = ("--wrapper", self.wrappers[name]) if name in self.wrappers else ()
                consent = () if name == "cluster" else ("--no-sandbox",)
                run("program", "approve", *device, "--public-seeds", *wrapper, *consent)
            output, _ = process.communicate(timeout=3 * DEADLINE_S)
        assert "study_v2 from 3 updates" in output, output
        return list(connect(state=self.root / "state").models.pull(name="study")["w"])

    @contextmanager
    def start(self, name: str, *options: object) -> Iterator[Process[str]]:
        """Start an experiment, and follow it for the duration of a block."""
        start = ("experiment", "start", self.study, "--dataset", "scans", "--id", name)
        with command(*start, *options, *self.at) as process:
            try:
                yield process
            finally:
                process.kill()

    @contextmanager
    def hang(self, name: str, devices: tuple[str, ...]) -> Iterator[None]:
        """Start an experiment, and wait until its script hangs on some devices."""
        for file in self.root.glob("*/state/programs/homes/**/hanging"):
            file.unlink()
        homes = [self.root / device / "state/programs/homes" for device in devices]
        with self.start(name, "--rounds", 1, "--hyperparams", '{"hang": 1}'):
            wait_until(lambda: all(any(home.rglob("hanging")) for home in homes))
            yield


@contextmanager
def proplet(folder: Path, prefix: list[str], index: str) -> Iterator[Process[bytes]]:
    lines = (line.partition("=") for line in (folder / "proplet.env").read_text().splitlines())
    env = {**minimal_environment(), **{key: value for key, _, value in lines}}
    env |= {"ROOST_PACKAGE_INDEX": index, "ROOST_MDNS": "off"}
    argv, log = [*prefix, sys.executable, "-m", "roost.proplet"], folder / "log"
    with log.open("wb") as out, Process(argv, env=env, stdout=out, stderr=out) as process:
        try:
            await_connected(log, process)
            yield process
        finally:
            process.terminate()


def stop_like_systemd(main: Process[bytes]) -> None:
    """Stop a proplet, and kill its other processes once it has exited, as `KillMode=mixed` does."""
    others = psutil.Process(main.pid).children(recursive=True)
    main.terminate()
    main.wait()
    for process in others:
        with suppress(psutil.NoSuchProcess):
            process.kill()


def test_project_trains_under_slurm_and_podman_and_leaves_nothing(tmp_path, monkeypatch):
    """PROJ-081, PROJ-083, PROJ-084, PROG-027."""
    context = write_files(tmp_path / "image", {"Containerfile": CONTAINERFILE})
    build = ["podman", "build", "--quiet", "--network=host", f"--tag={IMAGE}", context]
    subprocess.run(build, check=True)
    with ExitStack() as stack:
        index = stack.enter_context(serve_index(tmp_path / "index"))
        for name in ("numpy", "msgpack", "safetensors"):
            index.add(name, "99.0")
        slurm = stack.enter_context(slurm_cluster(tmp_path / "slurm"))
        monkeypatch.setenv("UV_DEFAULT_INDEX", index.url)
        monkeypatch.setenv("UV_CACHE_DIR", str(tmp_path / "uv"))
        monkeypatch.setenv("PATH", f"{slurm.bin}:{os.environ['PATH']}")
        site = Site(tmp_path / "mixed", stack, index.url, is_plain=False)

        def is_clean() -> bool:
            return not slurm.jobs() and not containers(tmp_path)

        tensors = site.train()
        assert "GPUs: 0 marker: True" in run("task", "logs", "first:0002:cluster", *site.at)
        assert "job.unsandboxed" not in (site.root / "cluster/log").read_text()
        assert "job.unsandboxed" in (site.root / "container/log").read_text()

        with site.hang("running", DEVICES):
            assert (slurm.jobs(), len(containers(tmp_path))) == (["RUNNING"], 1)
            run("experiment", "stop", "running", "--now", *site.at)
            wait_until(is_clean)

        slurm.run("scontrol", "update", "PartitionName=gpu", "State=DOWN")
        with site.hang("queued", ("container",)):
            show = ("task", "show", "queued:0001:cluster", *site.at)
            wait_until(lambda: "queue waiting for" in run(*show))
            assert slurm.jobs() == ["PENDING"]
            run("experiment", "stop", "queued", "--now", *site.at)
            wait_until(is_clean)
        slurm.run("scontrol", "update", "PartitionName=gpu", "State=UP")

        # An allowed program may call `srun` itself.
        programs = (
            f'[program.plain]\ncommand = ["{slurm.bin}/srun", "sleep", "600"]\nfolder = "/"\n'
            'unconfined = true\nuser = "root"\n'
        )
        write_files(site.root / "cluster", {"data/programs.toml": programs})
        wait_until(lambda: '"plain"' in run("device", "list", "--json", *site.at))
        run("task", "run", "program:plain", "--id", "plain", "--detach", *site.at)
        wait_until(lambda: slurm.jobs() == ["RUNNING"])
        run("task", "stop", "plain", *site.at)
        wait_until(is_clean)

        with site.hang("restarted", DEVICES):
            for name in WRAPPERS:
                stop_like_systemd(site.proplets[name])
            wait_until(is_clean)
            for name in WRAPPERS:
                next((site.root / name).glob("state/programs/homes/**/hanging")).unlink()
                site.proplets[name] = stack.enter_context(proplet(site.root / name, [], index.url))
            wait_until(lambda: len(list(site.root.glob("*/state/programs/homes/**/hanging"))) == 3)
            for name in WRAPPERS:
                site.proplets[name].kill()
            wait_until(is_clean)

    with ExitStack() as stack:
        index = stack.enter_context(serve_index(tmp_path / "plain-index"))
        for name in ("numpy", "msgpack", "safetensors"):
            index.add(name, "99.0")
        monkeypatch.setenv("UV_DEFAULT_INDEX", index.url)
        assert Site(tmp_path / "plain", stack, index.url, is_plain=True).train() == tensors
    assert all(tensors[:2])
