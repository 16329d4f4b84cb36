"""A Debian 12 machine with systemd as PID 1, in a container that has only a loopback network.

Everything that needs the internet is downloaded beforehand and cached: the root file system, the
wheels that the machine's own package index serves, and uv's cache of the locked packages.
"""

import hashlib
import os
import platform
import re
import shutil
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

import psutil
from roost.site.fleet.release_builder import ALERT_DEPENDENCY

from tests.support.processes import Process
from tests.support.uv import ROOT
from tests.support.waiting import DEADLINE_S, wait_until

CACHE = Path.home() / ".cache/roost/systemd"
CLONE = "/srv/roost"
USER = "alice"
_PACKAGES = (
    "ca-certificates,systemd,systemd-sysv,dbus,libpam-systemd,python3,python3-venv,mosquitto,"
    "mosquitto-clients,bubblewrap,sudo,iproute2,procps"
)
_UV = Path(sys.executable).with_name("uv")
_LOCKED = ("--frozen", "--no-default-groups", "--package", "roost-cli")
_UNLOCKED = ("hatchling", ALERT_DEPENDENCY)
_INDEX = "http://127.0.0.1:3141"
_FILES = {
    "etc/hosts": "127.0.0.1 localhost roost.example debian\n",
    "etc/hostname": "debian\n",
    "etc/pip.conf": f"[global]\nindex-url = {_INDEX}\ndisable-pip-version-check = true\n",
    "etc/uv/uv.toml": f'index-url = "{_INDEX}"\n',
    "etc/sudoers.d/user": f"{USER} ALL=(ALL) NOPASSWD: ALL\n",
    "etc/systemd/system/index.service": "[Service]\nStandardError=null\n"
    "ExecStart=/usr/bin/python3 -m http.server --bind 127.0.0.1 --directory /srv/index 3141\n"
    "[Install]\nWantedBy=multi-user.target\n",
}
_PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
_REBOOTED = 133
"""The exit status with which systemd-nspawn asks its caller to boot the machine again."""


def _call(*argv: str | Path, **variables: str) -> None:
    subprocess.run(argv, cwd=ROOT, env=os.environ | variables, check=True)


def _cached(name: str, key: bytes, build: Callable[[Path], None]) -> Path:
    """Return a folder of the cache, building it unless an earlier run has completed it."""
    folder = CACHE / f"{name}-{hashlib.sha256(key).hexdigest()[:12]}"
    is_complete = folder.with_suffix(".complete")
    if not is_complete.exists():
        for outdated in CACHE.glob(f"{name}-*"):
            shutil.rmtree(outdated) if outdated.is_dir() else outdated.unlink()
        folder.mkdir(parents=True)
        build(folder)
        is_complete.touch()
    return folder


def _bootstrap(folder: Path) -> None:
    options = ("--variant=minbase", f"--include={_PACKAGES}")
    # An interrupted debootstrap would otherwise leave /proc mounted in the cache.
    _call("unshare", "--mount", "debootstrap", *options, "bookworm", folder)


def _download_packages(folder: Path) -> None:
    wheels, listed, python = folder / "wheels", folder / "requirements.txt", "/usr/bin/python3"
    _call(_UV, "export", "-q", *_LOCKED, "--no-emit-workspace", "--no-hashes", "-o", listed)
    # Over-the-air upgrades use wheels for glibc 2.28.
    systems = ("manylinux2014", *(f"manylinux_2_{minor}" for minor in range(17, 29)))
    target = [f"--platform={system}_{platform.machine()}" for system in systems]
    target += ["--python-version=3.11", "--only-binary=:all:", "--dest", str(wheels)]
    pip = (sys.executable, "-m", "pip", "--python", python)  # Markers follow this interpreter.
    _call(*pip, "download", "-q", *target, "-r", listed, *_UNLOCKED)
    for wheel in wheels.iterdir():
        project = folder / "index" / re.sub(r"[_.]+", "-", wheel.name.partition("-")[0]).lower()
        project.mkdir(parents=True, exist_ok=True)
        (project / wheel.name).hardlink_to(wheel)
    settings = {"UV_CACHE_DIR": f"{folder}/uv", "UV_PROJECT_ENVIRONMENT": f"{folder}/environment"}
    _call(_UV, "sync", "-q", *_LOCKED, "--no-install-workspace", "--python", python, **settings)
    shutil.rmtree(folder / "environment")


class Debian:
    """A fresh machine with the packages that the guide requires, and a copy of this checkout."""

    def __init__(self, folder: Path) -> None:
        self.root, self._console = folder / "root", folder / "console.log"
        self._container: Process[bytes] | None = None
        wanted = (ROOT / "uv.lock").read_bytes() + " ".join(_UNLOCKED).encode()
        packages = _cached("packages", wanted, _download_packages)
        _call("cp", "-a", _cached("debian", _PACKAGES.encode(), _bootstrap), self.root)
        _call("cp", "-a", packages / "wheels", packages / "index", self.path("/srv"))
        self.path("/root/.cache").mkdir(exist_ok=True)
        _call("cp", "-a", packages / "uv", self.path("/root/.cache"))
        shutil.copy(_UV, self.path("/usr/local/bin"))
        for name, text in _FILES.items():
            self.write(name, text)
        self.path(CLONE).mkdir()
        files = "git ls-files -z --cached --others --exclude-standard"
        copy = 'tar --null -T - --ignore-failed-read -c | tar -x -C "$0"'
        _call("sh", "-c", f"{files} | {copy}", self.path(CLONE))
        _call("chroot", self.root, "useradd", "--create-home", "--shell", "/bin/bash", USER)
        _call("systemctl", "--quiet", "--root", self.root, "enable", "index")

    def path(self, path: str) -> Path:
        """Return the location of one of the machine's files outside the container."""
        return self.root / path.lstrip("/")

    def write(self, path: str, text: str) -> None:
        """Write a file as root."""
        self.path(path).parent.mkdir(parents=True, exist_ok=True)
        self.path(path).write_text(text)

    def boot(self) -> None:
        """Start the machine, and wait until systemd has started its units."""
        options = ("--register=no", "--keep-unit", "--private-network", "--link-journal=no")
        with self._console.open("ab") as console:
            self._container = Process(
                ["systemd-nspawn", *options, "--directory", self.root, "--boot"],
                stdin=subprocess.DEVNULL, stdout=console, stderr=console,
            )  # fmt: skip

        def is_up() -> bool:
            assert self._container.poll() is None, self._console.read_text(errors="replace")
            return bool(self._init()) and self.succeeds("systemctl is-active multi-user.target")

        wait_until(is_up, "the machine has booted", deadline_s=4 * DEADLINE_S, max_pause_s=0.5)

    def reboot(self) -> None:
        """Run `systemctl reboot`, and wait until the machine is up again."""
        assert self._container is not None
        self.attempt("systemctl reboot")
        assert self._container.wait(4 * DEADLINE_S) == _REBOOTED
        self.boot()

    def power_off(self) -> None:
        """Stop the machine. The kernel kills all of its processes with their PID 1."""
        if self._container is not None and self._container.poll() is None:
            (self._init() or self._container).kill()
            self._container.wait(4 * DEADLINE_S)

    def delete(self) -> None:
        """Delete the stopped machine's files, which take about 2 GB."""
        shutil.rmtree(self.root)

    def _init(self) -> psutil.Process | None:
        assert self._container is not None
        try:
            children = psutil.Process(self._container.pid).children()
            return next((child for child in children if child.name() == "systemd"), None)
        except psutil.NoSuchProcess:
            return None

    def attempt(self, script: str, user: str = "root") -> subprocess.CompletedProcess[str]:
        """Run a script in a user's home directory, until its first failing command."""
        init = self._init()
        assert init is not None, "the machine is not running"
        enter = ["nsenter", "--target", str(init.pid), "--all", "--root", "--wd"]
        shell = ["runuser", "-u", user, "--", "bash", "-eo", "pipefail", "-c", f"cd\n{script}"]
        return subprocess.run(
            [*enter, *shell], env={"PATH": _PATH, "LANG": "C.UTF-8", "HOME": "/root"},
            stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT,
            text=True, timeout=4 * DEADLINE_S, check=False,
        )  # fmt: skip

    def succeeds(self, script: str) -> bool:
        """Return whether a script succeeds as root."""
        return self.attempt(script).returncode == 0

    def run(self, script: str, user: str = "root") -> str:
        """Run a script that must succeed, and return its output."""
        result = self.attempt(script, user)
        assert result.returncode == 0, f"{script}\n{result.stdout}\n{self._journal()}"
        return result.stdout

    def await_output(self, script: str, pattern: str, user: str = "root") -> str:
        """Repeat a script until its output matches a regular expression, and return that output."""
        try:
            return wait_until(
                lambda: self.attempt(script, user).stdout,
                f"`{script}` prints {pattern!r}",
                accept=lambda output: re.search(pattern, output),
                deadline_s=2 * DEADLINE_S,
                max_pause_s=2,
            )
        except (AssertionError, TimeoutError) as error:
            error.add_note(self._journal())
            raise

    def _journal(self) -> str:
        return self.attempt("journalctl --unit 'roost*' --lines 60 --no-pager").stdout
