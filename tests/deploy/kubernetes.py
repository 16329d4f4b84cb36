"""A real Kubernetes API server on loopback, without nodes, and Helm and kubectl for it."""

import json
import os
import secrets
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import ec

from tests.support.ports import free_port
from tests.support.processes import Process
from tests.support.programs import require_program
from tests.support.waiting import DEADLINE_S, wait_until

CHART = Path(__file__).parents[2] / "deploy" / "helm"


@dataclass
class Tools:
    """Helm and kubectl, confined to the configuration in a folder of the test's."""

    folder: Path

    def run(self, program: str, *arguments: object, stdin: str = "") -> subprocess.CompletedProcess:
        """Run a tool, which may fail."""
        env = {
            "PATH": os.defpath,
            "HOME": str(self.folder),
            "KUBECONFIG": str(self.folder / "kubeconfig"),
        }
        return subprocess.run(
            [require_program(program), *map(str, arguments)],
            env=env,
            input=stdin,
            capture_output=True,
            text=True,
            check=False,
            timeout=DEADLINE_S,
        )

    def output(self, program: str, *arguments: object, stdin: str = "") -> str:
        """Run a tool that must succeed, and return its output."""
        result = self.run(program, *arguments, stdin=stdin)
        assert result.returncode == 0, result.stdout + result.stderr
        return result.stdout

    def get(self, kind: str, name: str) -> dict[str, Any]:
        """Return an object as the API server stored it."""
        return json.loads(self.output("kubectl", "get", kind, name, "--output=json"))


@contextmanager
def _server(folder: Path, program: str, *arguments: str) -> Iterator[None]:
    with (folder / f"{program}.log").open("wb") as log:
        command = [require_program(program), *arguments]
        process = Process(command, cwd=folder, env={}, stdout=log, stderr=log)
    try:
        yield
    finally:
        process.kill()
        process.wait(DEADLINE_S)


@contextmanager
def running_api_server(folder: Path) -> Iterator[Tools]:
    """Start etcd and kube-apiserver, with a namespace that enforces the `restricted` standard."""
    etcd, port, token = free_port(1), free_port(), secrets.token_hex(16)
    clients, peers = f"http://127.0.0.1:{etcd}", f"http://127.0.0.1:{etcd + 1}"
    key = ec.generate_private_key(ec.SECP256R1()).private_bytes(
        serialization.Encoding.PEM,
        serialization.PrivateFormat.TraditionalOpenSSL,
        serialization.NoEncryption(),
    )
    (folder / "accounts.key").write_bytes(key)
    (folder / "tokens.csv").write_text(f"{token},test,test,system:masters\n")
    cluster = {"server": f"https://127.0.0.1:{port}", "certificate-authority": "tls/apiserver.crt"}
    context = {"cluster": "test", "user": "test", "namespace": "roost"}
    kubeconfig = {
        "apiVersion": "v1",
        "kind": "Config",
        "clusters": [{"name": "test", "cluster": cluster}],
        "users": [{"name": "test", "user": {"token": token}}],
        "contexts": [{"name": "test", "context": context}],
        "current-context": "test",
    }
    (folder / "kubeconfig").touch(0o600)
    (folder / "kubeconfig").write_text(json.dumps(kubeconfig))
    etcd_options = [
        f"--listen-client-urls={clients}", f"--advertise-client-urls={clients}",
        f"--listen-peer-urls={peers}", f"--initial-advertise-peer-urls={peers}",
        f"--initial-cluster=default={peers}", "--unsafe-no-fsync",
    ]  # fmt: skip
    api_options = [
        f"--etcd-servers={clients}", "--bind-address=127.0.0.1", "--advertise-address=127.0.0.1",
        f"--secure-port={port}", "--endpoint-reconciler-type=none", "--cert-dir=tls",
        "--token-auth-file=tokens.csv", "--service-cluster-ip-range=10.96.0.0/24",
        "--service-account-issuer=https://roost.invalid", "--service-account-key-file=accounts.key",
        "--service-account-signing-key-file=accounts.key",
    ]  # fmt: skip
    with ExitStack() as stack:
        stack.enter_context(_server(folder, "etcd", *etcd_options))
        stack.enter_context(_server(folder, "kube-apiserver", *api_options))
        tools = Tools(folder)
        wait_until(
            lambda: tools.run("kubectl", "get", "--raw=/readyz").returncode == 0,
            details=lambda: (folder / "kube-apiserver.log").read_text()[-3000:],
        )
        tools.output("kubectl", "create", "namespace", "roost")
        label = "pod-security.kubernetes.io/enforce=restricted"
        tools.output("kubectl", "label", "namespace", "roost", label)
        yield tools
