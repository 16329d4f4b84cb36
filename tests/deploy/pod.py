"""A stand-in for the kubelet: it runs a pod's container as a process in a mount namespace.

The command, environment, user, volumes and probes come from the objects in the API server, and
/opt/roost from the Dockerfile's build commands. The pod's address is a loopback address.
"""

import base64
import json
import os
import re
import signal
import subprocess
import sys
import tempfile
from contextlib import suppress
from pathlib import Path
from typing import Any

import httpx

from tests.support.processes import Process
from tests.support.waiting import DEADLINE_S, wait_until

from . import dockerfile
from .kubernetes import Tools
from .machine import ENTER


class Pod:
    """A running pod, until `kill` is called."""

    def __init__(self, tools: Tools, spec: dict[str, Any], image: Path, folder: Path, ip: str):
        self._tools, self._spec, self._folder, self.ip = tools, spec, folder, ip
        (self._container,) = spec["containers"]
        self._env = self._environment()
        volumes = {volume["name"]: self._create_volume(volume) for volume in spec["volumes"]}
        bytecode = image.with_name("bytecode")  # The real image contains its bytecode.
        bytecode.mkdir(exist_ok=True)
        bytecode.chmod(0o777)
        self._binds = [
            (str(image), "/opt/roost", True),
            (str(bytecode), "/bytecode", False),
            *[(sys.base_prefix, sys.base_prefix, True)] * (sys.base_prefix != "/usr"),
            *(
                (str(volumes[mount["name"]]), mount["mountPath"], mount.get("readOnly", False))
                for mount in self._container["volumeMounts"]
            ),
        ]
        words = [*self._container["command"], *self._container["args"]]
        argv = self._enter([_expand(word, self._env) for word in words])
        with (folder / "log").open("wb") as log:
            self._process = Process(argv, stdout=log, stderr=log, start_new_session=True)

    def log(self) -> str:
        """Return the end of the container's output."""
        return (self._folder / "log").read_text()[-6000:]

    def get(self, port_name: str, path: str, **options: Any) -> httpx.Response:
        """Send a request to a named port; status 599 if there is no connection."""
        assert self._process.poll() is None, self.log()
        ports = {port["name"]: port["containerPort"] for port in self._container["ports"]}
        with suppress(httpx.NetworkError, httpx.RemoteProtocolError):
            url = f"http://{self.ip}:{ports[port_name]}{path}"
            return httpx.get(url, trust_env=False, timeout=DEADLINE_S, **options)
        return httpx.Response(599)

    def await_probe(self, name: str) -> None:
        """Wait until one of the container's probes succeeds."""
        probe = self._container[name]["httpGet"]
        wait_until(lambda: self.get(probe["port"], probe["path"]).is_success, details=self.log)

    def exec(self, *words: object, check: bool = True) -> subprocess.CompletedProcess[str]:
        """Run a command in the container, like `kubectl exec`."""
        argv = self._enter(list(map(str, words)))
        result = subprocess.run(
            argv, capture_output=True, text=True, check=False, timeout=DEADLINE_S
        )
        assert not (check and result.returncode), result.stdout + result.stderr + self.log()
        return result

    def kill(self) -> None:
        """Kill the container's first process, with which its children exit."""
        if self._process.poll() is None:
            os.killpg(self._process.pid, signal.SIGKILL)
            self._process.wait(DEADLINE_S)

    def _environment(self) -> dict[str, str]:
        env = {**dockerfile.read()["roost"].environment, "PYTHONPYCACHEPREFIX": "/bytecode"}
        for source in self._container["envFrom"]:
            data = self._tools.get("secret", source["secretRef"]["name"])["data"]
            env |= {name: base64.b64decode(value).decode() for name, value in data.items()}
        for variable in self._container["env"]:
            if "valueFrom" in variable:
                assert variable["valueFrom"]["fieldRef"]["fieldPath"] == "status.podIP"
            env[variable["name"]] = _expand(variable.get("value", self.ip), env)
        return env

    def _create_volume(self, volume: dict[str, Any]) -> Path:
        folder = self._folder / volume["name"]
        folder.mkdir(parents=True)
        os.chown(folder, 0, self._spec["securityContext"]["fsGroup"])
        folder.chmod(0o2777)
        if "emptyDir" not in volume:  # The kubelet presents a ConfigMap as symbolic links.
            files = self._tools.get("configmap", volume["configMap"]["name"])["data"]
            (folder / "..data").mkdir()
            for name, text in files.items():
                (folder / "..data" / name).write_text(text)
                (folder / name).symlink_to(f"..data/{name}")
        return folder

    def _enter(self, argv: list[str]) -> list[str]:
        root, user = tempfile.mkdtemp(dir=self._folder), self._spec["securityContext"]
        spec = {
            "root": root, "folder": "/", "argv": argv, "environment": self._env, "tmpfs": [],
            "uid": user["runAsUser"], "gid": user["runAsGroup"], "binds": self._binds,
            "read_only": self._container["securityContext"]["readOnlyRootFilesystem"],
        }  # fmt: skip
        Path(f"{root}.json").write_text(json.dumps(spec))
        # Roost tells servers apart by their host names, so each pod needs a different one.
        named = ["sh", "-c", 'hostname "$0" && exec "$@"', self.ip]
        return ["unshare", "--mount", "--uts", *named, sys.executable, str(ENTER), f"{root}.json"]


def _expand(text: str, env: dict[str, str]) -> str:
    return re.sub(r"\$\((\w+)\)", lambda match: env.get(match[1], match[0]), text)
