"""A user who installed one of the packages, and types the manual's commands in a shell."""

import os
import shutil
import signal
import subprocess
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from tests.support.bytecode import reuse_bytecode
from tests.support.environment import CPU_SETTINGS
from tests.support.processes import Process
from tests.support.uv import uv
from tests.support.waiting import DEADLINE_S, wait_until

NOBODY = 65534
SYSTEM_PYTHONS = ("/usr/bin/python3.14", "/usr/bin/python3.13", "/usr/bin/python3.12",
                  "/usr/bin/python3.11", "/usr/local/bin/python3")  # fmt: skip


@dataclass(frozen=True)
class User:
    """An ordinary user, with nothing of the clone in the environment or the working directory.

    Attributes:
        venv: The virtual environment with the package.
        home: The working directory, empty at first.
        uid: The user to run commands as; None for the current one.
        settings: Additional environment variables.
        timeout_s: The time limit of each call to `run`.
        prefix: The command that runs the shell, such as that of `as_ordinary_user`.
    """

    venv: Path
    home: Path
    uid: int | None
    settings: dict[str, str] = field(default_factory=dict)
    timeout_s: float = DEADLINE_S
    prefix: Sequence[str] = ()

    @classmethod
    def install(cls, wheel: Path, place: Path) -> "User":
        """Install a wheel below `place`."""
        user = cls.create(place)
        uv(["pip", "install", "--python", user.venv / "bin/python", wheel])
        [packages] = user.venv.glob("lib/*/site-packages")
        reuse_bytecode(packages)
        if user.uid is not None:  # Let the user's Python store the bytecode that is still missing.
            for cache in {module.with_name("__pycache__") for module in packages.rglob("*.py")}:
                cache.mkdir(exist_ok=True)
                shutil.chown(cache, user.uid, user.uid)
        return user

    @classmethod
    def create(cls, place: Path) -> "User":
        """Create an empty environment. Root becomes nobody if a system Python allows it."""
        python = next((path for path in SYSTEM_PYTHONS if Path(path).exists()), None)
        uv(["venv", *(["--python", python] if python else []), place / "venv"])
        (place / "home").mkdir()
        uid = NOBODY if os.geteuid() == 0 and python else None
        if uid is not None:
            shutil.chown(place / "home", uid, uid)
        return cls(place / "venv", place / "home", uid)

    def _options(self) -> dict[str, Any]:
        path = [folder for folder in os.get_exec_path() if not Path(folder, "roost").exists()]
        env = {
            "HOME": str(self.home),
            "PATH": os.pathsep.join([str(self.venv / "bin"), *path]),
            "ROOST_MDNS": "off",
            "ROOST_DASHBOARD_PORT": "off",
            **CPU_SETTINGS,
            **self.settings,
        }
        ids = {"user": self.uid, "group": self.uid, "extra_groups": []} if self.uid else {}
        return {"cwd": self.home, "env": env, "stderr": subprocess.STDOUT, **ids}

    def run(
        self, script: str, code: int | None = 0, stdin: str = "", *, traceback: bool = False
    ) -> str:
        """Run shell commands, check the exit code unless `code` is None, and return the output.

        A traceback in the output fails the test, unless `traceback` is set.
        """
        result = subprocess.run(
            [*self.prefix, "bash", "-euo", "pipefail", "-c", script], input=stdin,
            stdout=subprocess.PIPE, encoding="utf-8", timeout=self.timeout_s, check=False,
            **self._options(),
        )  # fmt: skip
        assert code in (None, result.returncode), f"{script}\n{result.stdout[-4000:]}"
        assert traceback or "Traceback" not in result.stdout, result.stdout
        return result.stdout

    def run_until(self, script: str, text: str) -> str:
        """Repeat shell commands until their output contains `text`."""
        return wait_until(
            lambda: self.run(script, code=None),
            f"`{script}` prints {text!r}",
            accept=lambda output: text in output,
        )

    @contextmanager
    def running(self, script: str, ready: str) -> Iterator[Path]:
        """Run commands in the background; yield their output's file once it contains `ready`."""
        log = self.home.with_name(f"{time.monotonic_ns()}.log")
        with log.open("wb") as out:
            process = Process(
                [*self.prefix, "bash", "-ec", script],
                stdout=out,
                start_new_session=True,
                **self._options(),
            )

        def read_log() -> str:
            output = log.read_text(errors="replace")
            assert ready in output or process.poll() is None, output
            return output

        try:
            wait_until(read_log, f"the log has {ready!r}", accept=lambda output: ready in output)
            yield log
        finally:
            if process.poll() is None:
                os.killpg(process.pid, signal.SIGINT)
            process.wait(DEADLINE_S)
