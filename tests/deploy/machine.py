"""The containers of compose.yaml without Docker, as processes in separate namespaces.

A container's definition comes from compose.yaml and the Dockerfile, as written: command, entry
point, environment, user, volumes, a read-only root folder, no capabilities. Each has an address of
its own and knows the others by name. What is missing are the images' own systems (this machine's
programs serve), limits on memory and processors, and a process namespace.
"""

from __future__ import annotations

import json
import os
import shutil
import subprocess
import sys
import time
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from . import compose, dockerfile

ENTER = Path(__file__).with_name("enter.py")
PUBLISH = ENTER.with_name("publish.py")
DEADLINE_S = 180.0
_PROBE_S = 0.2
_NETWORK = "10.78.0"
#: This machine as others see it; ports of containers are open there, as compose.yaml says.
ADDRESS, HOST = f"{_NETWORK}.1", "roost.example"
#: Another machine: it reaches this one, and is no container.
BOARD = "board"
_USER = "10001"
_PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
#: What one container compiles is there for the next; in images, it is compiled when they are built.
_COMPILED = "/compiled"


def may_make_containers() -> bool:
    """Whether this user, on this machine, may have namespaces."""
    if os.geteuid() != 0 or shutil.which("ip") is None or shutil.which("unshare") is None:
        return False
    name = f"rd{os.getpid()}-probe"
    made = subprocess.run(["ip", "netns", "add", name], capture_output=True, check=False)
    subprocess.run(["ip", "netns", "delete", name], capture_output=True, check=False)
    return made.returncode == 0


def ip(*words: object) -> None:
    """Call `ip`."""
    subprocess.run(["ip", *map(str, words)], check=True, timeout=DEADLINE_S)


def chown_all(folder: Path) -> None:
    """Give a folder, and what is in it, to the user that containers have."""
    for each in (folder, *folder.rglob("*")):
        os.chown(each, int(_USER), int(_USER))


def services_with_remote_access() -> dict[str, Any]:
    """Return the services of compose.yaml, configured to accept other machines."""
    found: dict[str, Any] = compose.read({"ROOST_ADDRESS": ADDRESS, "ROOST_HOST": HOST})["services"]
    return found


@dataclass
class Machine:
    """Runs containers.

    Attributes:
        folder: Where everything is kept.
        images: The contents of /opt/roost in each package's image.
        services: Those of compose.yaml.
        stages: Those of the Dockerfile.
        running: Processes by service.
    """

    folder: Path
    images: Mapping[str, Path]
    services: Mapping[str, Any] = field(default_factory=services_with_remote_access)
    stages: Mapping[str, dockerfile.Stage] = field(default_factory=dockerfile.read)
    running: dict[str, subprocess.Popen[bytes]] = field(default_factory=dict)
    _ports: list[subprocess.Popen[bytes]] = field(default_factory=list)
    _count: int = 0

    def create_network(self) -> None:
        """Make the network, with an address for each service."""
        ip("netns", "add", self.namespace("net"))
        self._inside("net", "ip", "link", "add", "br0", "type", "bridge")
        self._inside("net", "ip", "link", "set", "br0", "up")
        self._inside("net", "ip", "address", "add", f"{ADDRESS}/24", "dev", "br0")
        hosts = ["127.0.0.1 localhost", f"{ADDRESS} {HOST}"]
        addresses: dict[str, str] = {}
        for number, name in enumerate((*self.services, BOARD), start=2):
            outside, address = f"rd{os.getpid() % 100_000}v{number}", f"{_NETWORK}.{number}"
            ip("netns", "add", self.namespace(name))
            ip("link", "add", outside, "netns", self.namespace("net"), "type", "veth",
               "peer", "name", "eth0", "netns", self.namespace(name))  # fmt: skip
            self._inside("net", "ip", "link", "set", outside, "master", "br0", "up")
            self._inside(name, "ip", "link", "set", "lo", "up")
            self._inside(name, "ip", "address", "add", f"{address}/24", "dev", "eth0")
            self._inside(name, "ip", "link", "set", "eth0", "up")
            hosts.append(f"{address} {name}")
            addresses[name] = address
        (self.folder / "hosts").write_text("\n".join(hosts) + "\n")
        for name, service in self.services.items():
            for text in service.get("ports", ()):
                self._publish(*text.split(":"), addresses[name])

    def _publish(self, address: str, port: str, inner: str, container: str) -> None:
        words = [sys.executable, str(PUBLISH), address, port, container, inner]
        inside = ["ip", "netns", "exec", self.namespace("net")]
        self._ports.append(subprocess.Popen([*inside, *words]))

    def tear_down(self) -> None:
        """Stop all processes and remove the network."""
        for process in (*self.running.values(), *self._ports):
            process.kill()
            process.wait(DEADLINE_S)
        for name in ("net", BOARD, *self.services):
            subprocess.run(["ip", "netns", "delete", self.namespace(name)], check=False)

    def namespace(self, name: str) -> str:
        """A network namespace."""
        return f"rd{os.getpid()}-{name}"

    def _inside(self, name: str, *argv: object) -> None:
        ip("netns", "exec", self.namespace(name), *argv)

    # --- as `docker compose` would -------------------------------------------------------------

    def up(self) -> None:
        """`docker compose up --wait`: all services, each after those on which it depends."""
        waiting = dict(self.services)
        while waiting:
            ready = [
                name
                for name, service in waiting.items()
                if not set(service.get("depends_on", ())) & set(waiting)
            ]
            assert ready, f"a circle: {list(waiting)}"
            for name in ready:
                self._start(name, waiting.pop(name))
            for name in ready:
                if self.services[name]["restart"] == "no":
                    self._await(name)
        for name in list(self.running):
            self._await(name)

    def _start(self, name: str, service: Mapping[str, Any]) -> None:
        for other, wanted in service.get("depends_on", {}).items():
            oneshot = self.services[other]["restart"] == "no"
            expected = "service_completed_successfully" if oneshot else "service_started"
            assert wanted["condition"] == expected
        with (self.folder / f"{name}.log").open("wb") as log:
            argv = self.argv(name, [*self.entry_point(name), *self.command(name)])
            self.running[name] = subprocess.Popen(argv, stdout=log, stderr=log)

    def _await(self, name: str) -> None:
        """Wait until a service is healthy, or has done what it had to."""
        process = self.running[name]
        if self.services[name]["restart"] == "no":
            assert process.wait(DEADLINE_S) == 0, self.log(name)
            del self.running[name]
            return
        deadline = time.monotonic() + DEADLINE_S
        while True:
            kind, *argv = self.services[name]["healthcheck"]["test"]
            assert kind == "CMD"
            found = self.exec(name, *argv, check=False)
            if found.returncode == 0:
                return
            assert process.poll() is None, self.log(name)
            assert time.monotonic() < deadline, found.stdout + found.stderr + self.log(name)
            subprocess.run(["sleep", str(_PROBE_S)], check=True)

    def exec(self, name: str, *argv: str, check: bool = True) -> subprocess.CompletedProcess[str]:
        """`docker compose exec NAME ARGV`."""
        told = subprocess.run(
            self.argv(name, argv), capture_output=True, text=True, check=False, timeout=DEADLINE_S
        )
        assert not check or told.returncode == 0, f"{argv}: {told.stdout}{told.stderr}"
        return told

    def run(self, name: str, *argv: str) -> str:
        """`docker compose run --rm NAME ARGV`; what it printed."""
        return self.exec(name, *self.entry_point(name), *argv).stdout

    def stop(self) -> dict[str, int]:
        """Stop the services in reverse dependency order, and return their exit codes."""
        codes = {}
        for name in reversed(list(self.running)):
            process = self.running.pop(name)
            process.terminate()
            codes[name] = process.wait(DEADLINE_S)
        return codes

    def log(self, name: str) -> str:
        """What a service printed."""
        return f"{name}: {(self.folder / f'{name}.log').read_text(errors='replace')}"

    # --- what a container is ---------------------------------------------------------------------

    def stage(self, name: str) -> dockerfile.Stage:
        """The stage of the Dockerfile that is a service's image."""
        build = compose.builds()[self.services[name]["image"]]
        return self.stages[build.get("target", list(self.stages)[-1])]

    def entry_point(self, name: str) -> list[str]:
        """Return the image's entry point."""
        return self.stage(name).exec_form("ENTRYPOINT")

    def command(self, name: str) -> list[str]:
        """Return a service's command."""
        words: list[str] = self.services[name]["command"]
        return words

    def volume(self, name: str) -> Path:
        """The folder that is a volume."""
        place = self.folder / "volumes" / name
        if not place.exists():
            place.mkdir(parents=True, mode=0o700)
            os.chown(place, int(_USER), int(_USER))
        return place

    def _filled(self, service: str, volume: str, target: str) -> Path:
        """The folder that is a volume; a new one begins with what the image has in its place."""
        place = self.folder / "volumes" / volume
        is_new = not place.exists()
        self.volume(volume)
        made = " ".join(self.stage(service).all("RUN")).split() if is_new else []
        for each in sorted(word for word in made if word.startswith(f"{target}/")):
            folder = place / each.removeprefix(f"{target}/")
            folder.mkdir(parents=True, exist_ok=True)
            os.chown(folder, int(_USER), int(_USER))
        return place

    def argv(self, name: str, words: Sequence[str]) -> list[str]:
        """A command line that runs `words` in a service's container."""
        service = self.services[name]
        uid, gid = service["user"].split(":")
        return self._entered(
            self.namespace(name), words, self._binds(name),
            uid=int(uid), gid=int(gid), read_only=service["read_only"], tmpfs=service["tmpfs"],
            environment={**self.stage(name).environment, **service.get("environment", {})},
        )  # fmt: skip

    def device_argv(self, *words: str) -> list[str]:
        """A command line that runs `words` on another machine, which has Roost and /board."""
        uid, program = int(_USER), self.images["roost-cli"]
        own = [(program, "/opt/roost", True), (self.volume(BOARD), "/board", False)]
        return self._entered(
            self.namespace(BOARD), words, own, uid=uid, gid=uid, read_only=True, tmpfs=["/tmp"],
            environment={"PATH": f"/opt/roost/bin:{_PATH}", "LOGNAME": "roost"},
        )  # fmt: skip

    def _entered(
        self,
        space: str,
        words: Sequence[str],
        binds: Sequence[tuple[Path, str, bool]],
        *,
        environment: Mapping[str, str],
        **spec: object,
    ) -> list[str]:
        self._count += 1
        root, file = self.folder / f"root-{self._count}", self.folder / f"spec-{self._count}.json"
        root.mkdir()
        system: list[tuple[Path, str, bool]] = [
            (self.folder / "hosts", "/etc/hosts", True),
            (self.volume("compiled"), _COMPILED, False),
        ]
        base = Path(sys.base_prefix)
        if not base.is_relative_to("/usr"):
            system.append((base, str(base), True))
        spec |= {
            "root": str(root), "folder": "/", "argv": list(words),
            "binds": [(str(source), *rest) for source, *rest in (*system, *binds)],
            "environment": {
                "PATH": _PATH, "HOME": "/tmp", "PYTHONPYCACHEPREFIX": _COMPILED, **environment,
            },
        }  # fmt: skip
        file.write_text(json.dumps(spec))
        inside = ["ip", "netns", "exec", space, "unshare", "--mount"]
        return [*inside, sys.executable, str(ENTER), str(file)]

    def _binds(self, name: str) -> list[tuple[Path, str, bool]]:
        service, stage = self.services[name], self.stage(name)
        binds: list[tuple[Path, str, bool]] = []
        package = compose.builds()[service["image"]].get("args", {}).get("PACKAGE")
        if package is not None:
            binds.append((self.images[package], "/opt/roost", True))
        for words in stage.all("COPY"):
            *sources, target = words.split()
            if not sources[0].startswith("--from"):
                binds.append((self._copied(name, sources), target.rstrip("/"), True))
        for source, target, read_only in compose.mounts(service):
            place = (
                compose.ROOT / source
                if source.startswith(".")
                else self._filled(name, source, target)
            )
            binds.append((place, target, read_only))
        return binds

    def _copied(self, name: str, sources: Sequence[str]) -> Path:
        place = self.folder / f"copied-{name}"
        place.mkdir(exist_ok=True)
        for source in sources:
            shutil.copy2(compose.ROOT / source, place)
        return place
