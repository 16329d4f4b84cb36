"""A secured broker with its services and a simulated fleet."""

import json
import os
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

import numpy as np
import psutil
from roost.client.mqtt.connection import await_state
from roost.protocol.round import topics
from roost.protocol.round.formats.model import encode_safetensors
from roost.protocol.round.messages import Among, ExperimentStart, RoundComplete
from roost.protocol.task.topics import PROPLET_STATE
from roost.site.accounts.users import BrokerUsers, Role, User, hash_password, new_password

from benchmarks.scale.connections import raise_open_file_limit
from benchmarks.scale.fleet import name
from benchmarks.scale.run import DEADLINE_S, PARAMETERS
from tests.support.large_site import Site
from tests.support.secured_broker import WORKLOADS, make_site, running_broker

SERVICES: Final = ("model-server", "coordinator", "manager")
_MODEL: Final = topics.MODEL.format(name="global_model", version=0)


class MeasuredSite(Site):
    """A site with the operations that the benchmark times."""

    def populate(self, devices: int, connections: int) -> None:
        """Enroll and connect the devices, and wait until the manager has recorded the last."""
        folder, password = self.broker.folder, new_password()
        hashed = hash_password(password)
        users = {name(n): User(name(n), Role.DEVICE, hashed) for n in range(devices)}
        with folder.edit_users() as store:
            store(BrokerUsers({**folder.users().by_name, **users}))
        self.broker.add("last")  # This returns when the broker has reloaded its users.
        for service in SERVICES:
            self.start(service)
        arguments = (self.url, str(devices), str(connections))
        fleet = self.services["fleet"] = subprocess.Popen(
            [sys.executable, "-m", "benchmarks.largefleet.devices", *arguments],
            env={**os.environ, **folder.environment(name(0), password, self.broker.site.url)},
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
        )
        if fleet.stdout is None or not fleet.stdout.readline():
            raise RuntimeError("the simulated fleet did not start")
        with self.connect() as connection:
            connection.fetch(PROPLET_STATE.format(proplet_id=name(devices - 1)), DEADLINE_S)
            model = encode_safetensors({"w": np.zeros(PARAMETERS, np.float32)}, {})
            connection.publish(topics.MODEL_PUBLISH.template, model)
            connection.fetch(_MODEL, DEADLINE_S)

    def idle_cost(self, seconds: float) -> dict[str, tuple[float, float]]:
        """Return the cores and resident GB that each server process uses."""
        pids = {"broker": self.broker.process.pid} | {s: self.services[s].pid for s in SERVICES}
        processes = {service: psutil.Process(pid) for service, pid in pids.items()}
        for process in processes.values():
            process.cpu_percent()
        time.sleep(seconds)
        return {
            service: (process.cpu_percent() / 100, process.memory_info().rss / 1e9)
            for service, process in processes.items()
        }

    def command(self, *arguments: str) -> tuple[float, str]:
        """Run a `roost` command; return its seconds and its output."""
        command = [sys.executable, "-m", "roost.cli", *arguments, "--broker", self.url]
        began = time.perf_counter()
        output = subprocess.check_output(command, cwd=self.root, text=True)
        return time.perf_counter() - began, output

    def listed(self) -> int:
        """Return the number of distinct online proplets in `roost device list`."""
        rows = map(json.loads, self.command("device", "list", "--json")[1].splitlines())
        return len({row["proplet"] for row in rows if row["status"] == "online"})

    def sampled_round(self, size: int) -> tuple[float, int]:
        """Run an experiment of one round; return the seconds until its outcome, and its updates."""
        request = ExperimentStart(
            experiment_id="timed",
            model_uri=_MODEL,
            task_wasm_image="file:none",
            rounds=1,
            participants=(),
            among=Among(),
            participants_per_round=size,
            k_of_n=size,
            at_least=size,
            timeout_s=DEADLINE_S,
        )
        with self.connect() as connection:
            connection.subscribe(topics.ROUND_COMPLETE.format(round_id="timed:0001"))
            began = time.perf_counter()
            connection.publish(topics.EXPERIMENT_START.template, request)
            outcome = await_state(
                connection, topics.ROUND_COMPLETE, RoundComplete, bool, 2 * DEADLINE_S, "no outcome"
            )
            return time.perf_counter() - began, outcome.updates


@contextmanager
def populated_site(
    devices: int, connections: int, max_queued: int | None = None
) -> Iterator[MeasuredSite]:
    """Run a site until the block ends. `max_queued` replaces the length of the broker's queues."""
    raise_open_file_limit()
    with tempfile.TemporaryDirectory() as folder:
        root = Path(folder)
        examples = shutil.ignore_patterns("word-count.toml", "sensor-summary.toml")
        workloads = shutil.copytree(WORKLOADS, root / "workloads", ignore=examples)
        prepared = make_site(root, workloads=str(workloads), phones=())
        with running_broker(root, prepared, max_queued=max_queued) as broker:
            site = MeasuredSite(root, broker, has_short_queue=max_queued is not None)
            try:
                site.populate(devices, connections)
                yield site
            finally:
                site.close()
