"""A Raft cluster of real RMQTT nodes behind round-robin HAProxy, all on loopback.

Node N has the address 127.0.0.(N + 1) and the balancer 127.0.0.1, so all use the same ports.
"""

import json
import os
import shutil
import urllib.request
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import pytest

from tests.support.ports import wait_open
from tests.support.processes import Process
from tests.support.waiting import DEADLINE_S, wait_until

PROGRAM = Path.home() / ".cache" / "roost" / "rmqtt-0.24.0" / "bin" / "rmqttd"
NODES = (1, 2, 3)


def node_host(node: int) -> str:
    """Return the loopback address of a node, numbered from 1."""
    return f"127.0.0.{node + 1}"


@dataclass
class Cluster:
    """The processes of a cluster whose settings are in `root`/node-N.

    Attributes:
        root: The folder with the settings and logs.
        ports: The MQTT ports of the balancer and of every node.
        api_port: The port of each node's HTTP API.
        token: The bearer token of that API.
    """

    root: Path
    ports: Sequence[int]
    api_port: int
    token: str = ""
    processes: dict[int, Process[bytes]] = field(default_factory=dict)

    @property
    def url(self) -> str:
        """The balancer's URL, for a cluster without TLS."""
        return f"mqtt://127.0.0.1:{self.ports[0]}"

    def start(self, node: int) -> None:
        """Start or restart a node, and wait until it has joined the cluster."""
        folder, log = self.root / f"node-{node}", self.root / f"node-{node}.log"
        with log.open("ab") as out:
            process = self.processes[node] = Process(
                [PROGRAM, "-f", "rmqtt.toml"],
                cwd=folder,
                env={"SSL_CERT_FILE": "ca.pem"},
                stdout=out,
                stderr=out,
            )

        def is_listening() -> bool:
            assert process.poll() is None, log.read_text()
            return wait_open(node_host(node), self.ports[0], 0.1)

        wait_until(is_listening)

    def kill(self, node: int) -> None:
        """Kill a node, as a power failure does."""
        process = self.processes.pop(node)
        process.kill()
        process.wait(DEADLINE_S)

    def get(self, node: int, path: str) -> Any:
        """Return the response of a node's HTTP API."""
        request = urllib.request.Request(
            f"http://{node_host(node)}:{self.api_port}/api/v1/{path}",
            headers={"Authorization": f"Bearer {self.token}"},
        )
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        with opener.open(request, timeout=DEADLINE_S) as response:
            return json.load(response)

    def leader(self) -> int:
        """Wait until a running node leads the cluster, and return its number."""

        def find() -> int | None:
            node = min(self.processes)
            leader = self.get(node, f"health/check/{node}").get("leader_id")
            return leader if leader in self.processes else None

        return wait_until(find)


@contextmanager
def running_cluster(cluster: Cluster, nodes: Sequence[int] = NODES) -> Iterator[Cluster]:
    """Run the nodes and the balancer."""
    haproxy = shutil.which("haproxy", path=f"{os.environ['PATH']}:/usr/sbin")
    if haproxy is None or not PROGRAM.exists():
        pytest.skip("SKIPPED LOUDLY: needs RMQTT and HAProxy (make release-check ARGS=cluster)")
    lines = ["defaults", "mode tcp", "retries 3", "option redispatch 1", "timeout connect 2s"]
    lines += ["timeout client 120s", "timeout server 120s"]
    for port in cluster.ports:
        lines += [f"listen mqtt-{port}", f"bind 127.0.0.1:{port}", "balance roundrobin"]
        lines += [f"server n{node} {node_host(node)}:{port} check inter 1s" for node in nodes]
    config = cluster.root / "haproxy.cfg"
    if not cluster.token:  # Otherwise, `roost broker cluster` has written it.
        config.write_text("\n".join(lines) + "\n")
    argv = [haproxy, "-q", "-db", "-n", "4000", "-f", str(config)]
    try:
        for node in nodes:
            cluster.start(node)
        with Process(argv, env={"ROOST_BALANCER_ADDRESS": "127.0.0.1"}) as balancer:
            try:
                assert wait_open("127.0.0.1", cluster.ports[0], DEADLINE_S)
                yield cluster
            finally:
                balancer.kill()
    finally:
        for node in list(cluster.processes):
            cluster.kill(node)
