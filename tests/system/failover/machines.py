"""Machines that share nothing but a network: each has its own address, name and home folder."""

import os
import shlex
import signal
import subprocess
import sys
from collections.abc import Mapping
from pathlib import Path

from tests.support.environment import minimal_environment
from tests.support.network_namespaces import Host
from tests.support.processes import Process
from tests.support.waiting import DEADLINE_S


class Machine:
    """A host that runs shell commands in its home folder.

    Every machine sees its own home at the same path, and cannot see those of the others.

    Attributes:
        home: The home folder, as the test sees it.
        log: The output of the commands that run in the background.
        folders: Further folders that replace system folders, by the path that they replace.
    """

    def __init__(self, host: Host, root: Path, env: Mapping[str, str]) -> None:
        """Create the home folder. `root` must contain the file that replaces /etc/hosts."""
        self.host, self.name = host, host.name
        self._root, self._mount = root, root / "homes"
        self.home, self.log = self._mount / self.name, root / f"{self.name}.log"
        self.home.mkdir(parents=True)
        self.log.touch()
        self.folders: dict[str, Path] = {}
        self._env = {
            **minimal_environment(),
            "PATH": os.pathsep.join(
                [str(Path(sys.executable).parent), os.environ["PATH"], "/sbin"]
            ),
            "HOME": str(self._mount),
            **env,
        }
        self._processes: list[Process[bytes]] = []

    def _argv(self, script: str) -> list[str]:
        # `ip netns exec` gives the command a mount namespace, so these mounts are private to it.
        setup = [
            ["hostname", self.name],
            ["mount", "--bind", str(self._root / "hosts"), "/etc/hosts"],
            ["mount", "--bind", str(self.home), str(self._mount)],
            ["cd", str(self._mount)],
            *(["mount", "--bind", str(folder), path] for path, folder in self.folders.items()),
        ]
        lines = "\n".join([*map(shlex.join, setup), script])
        return self.host.argv("unshare", "--uts", "sh", "-ec", lines)

    def run(self, script: str, timeout_s: float = DEADLINE_S) -> str:
        """Run a script that must succeed, and return its standard output."""
        result = subprocess.run(
            self._argv(script),
            env=self._env,
            capture_output=True,
            text=True,
            check=False,
            timeout=timeout_s,
        )
        assert result.returncode == 0, f"{self.name}: {script}\n{result.stdout}{result.stderr}"
        return result.stdout

    def start(self, script: str) -> None:
        """Run a script in the background."""
        with self.log.open("ab") as log:
            process = Process(
                self._argv(script), env=self._env, stdin=subprocess.DEVNULL, stdout=log, stderr=log
            )
        self._processes.append(process)

    @property
    def has_crashed(self) -> bool:
        """Whether a background script has exited although the machine was not killed."""
        return any(process.poll() is not None for process in self._processes)

    def kill(self) -> None:
        """Send ``kill -9`` to every process."""
        self.host.send_signal(signal.SIGKILL)
        while self._processes:
            self._processes.pop().wait(DEADLINE_S)

    def freeze(self) -> None:
        """Stop every process. The kernel still accepts connections and acknowledges data."""
        self.host.send_signal(signal.SIGSTOP)

    def thaw(self) -> None:
        """Continue every process."""
        self.host.send_signal(signal.SIGCONT)

    def tail(self, lines: int = 30) -> str:
        """Return the end of the log."""
        text = self.log.read_text(errors="replace").splitlines()[-lines:]
        return "\n".join([f"--- {self.name}", *(line[:400] for line in text)])
