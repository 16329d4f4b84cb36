"""The state folder, which holds everything a local Roost writes (`--state`, default `.roost`).

    broker/           the broker's configuration and store
    manager/ …        one folder per service, named after it
    proplets/NAME/    state/ and data/MOUNT/, the device's private data
    data/             data that belongs to no proplet, such as the demo's test split
    images/           Wasm files that `roost up` offers as blobs
    releases/         Roost packages for devices, also offered as blobs
    workloads/        workload bindings, if Roost was installed as a package
    programs.toml     commands that tasks may run on this machine's proplets
    teams/NAME/       the state folder of each team that shares the broker
    logs/             one file per service
    roost.toml        the stored options of `roost up`
    roost.json        the running instance: pid, broker, port
    lock              held while an instance runs

Deleting the folder removes that Roost completely; nothing is written elsewhere.
"""

from __future__ import annotations

import errno
import json
import os
import re
import shlex
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import asdict, dataclass
from pathlib import Path

from roost.chassis.file_locks import try_lock
from roost.chassis.files import write_atomic
from roost.client.errors import UsageError
from roost.client.mqtt.broker_discovery import DEFAULT_STATE, INSTANCE_FILE, LocalInstance
from roost.site.service_registry import always_started_services, service_names
from roost.updater import SETTINGS_FILE_NAME

SERVICES = service_names(always_started_services())
"""The services that `roost up` always runs, each in a folder named after it."""

RELEASES = "releases"
SITE_FILE = "roost.toml"
_TEAMS = "teams"
SYSTEM_DEVICE_DIR = Path("/var/lib/roost")

# `roost up` runs at most 100 proplets.
_NUMBERED = re.compile(r"proplet-([1-9][0-9]?|100)")


@dataclass(frozen=True)
class StateDir:
    """The layout of a state folder; `root` is absolute."""

    root: Path

    @classmethod
    def at(cls, path: str | Path) -> StateDir:
        """Return the state folder at `path`, resolved against the working directory."""
        return cls(Path(path).expanduser().absolute())

    @property
    def option(self) -> str:
        """The ` --state …` option for follow-up commands; empty for the default folder."""
        cwd = Path.cwd()
        if self.root == cwd / DEFAULT_STATE:
            return ""
        path = self.root.relative_to(cwd) if self.root.is_relative_to(cwd) else self.root
        return f" --state {shlex.quote(str(path))}"

    @property
    def broker(self) -> Path:
        """The broker's configuration and store."""
        return (
            self.root / "broker"
            if self.site is None
            else self.site.broker / _TEAMS / self.root.name
        )

    @property
    def site(self) -> StateDir | None:
        """The site's state folder if this is a team's folder, otherwise None."""
        is_team = (
            self.root.parent.name == _TEAMS and (self.root.parents[1] / "broker" / _TEAMS).is_dir()
        )
        return StateDir(self.root.parents[1]) if is_team else None

    def team(self, name: str) -> StateDir:
        """Return the state folder of one of this site's teams."""
        return StateDir(self.root / _TEAMS / name)

    @property
    def images(self) -> Path:
        """The folder of Wasm files that are offered as blobs."""
        return self.root / "images"

    @property
    def compiled(self) -> Path:
        """The cache of compiled guests that the local proplets share."""
        return self.root / "compiled"

    @property
    def releases(self) -> Path:
        """The folder of Roost packages that are offered to devices."""
        return self.root / RELEASES

    @property
    def device_dir(self) -> Path:
        """The folder that this machine uses when it is enrolled in a site as a device."""
        is_root = sys.platform != "win32" and os.geteuid() == 0
        return SYSTEM_DEVICE_DIR if is_root else self.root / "board"

    @property
    def is_enrolled(self) -> bool:
        """Whether this machine is enrolled as a device, as far as this user can see."""
        return (self.device_dir / SETTINGS_FILE_NAME).exists()

    @property
    def blobs(self) -> Path:
        """The folder for large files in transit between services."""
        return self.root / "blobs"

    @property
    def workloads(self) -> Path:
        """The folder of workload bindings that is used outside a source checkout."""
        return self.root / "workloads"

    @property
    def programs(self) -> Path:
        """The file with the programs that all proplets here may run."""
        return self.root / "programs.toml"

    def programs_of(self, proplet: str) -> Path:
        """Return a proplet's allowed-programs file, which takes precedence over the shared one."""
        return self.proplet(proplet) / "data" / "programs.toml"

    @property
    def logs(self) -> Path:
        """The folder with one log file per service."""
        return self.root / "logs"

    @property
    def instance_file(self) -> Path:
        """The file in which the running instance records how to reach it."""
        return self.root / INSTANCE_FILE

    @property
    def site_file(self) -> Path:
        """The file with the stored options of `roost up`."""
        return self.root / SITE_FILE

    def service(self, name: str) -> Path:
        """Return the state folder of a service."""
        return self.root / name

    def proplet(self, name: str) -> Path:
        """Return the folder with a proplet's state and data."""
        return self.root / "proplets" / name

    def mount(self, proplet: str, mount: str) -> Path:
        """Return the data folder that guests on `proplet` see as /data/`mount`."""
        return self.proplet(proplet) / "data" / mount

    def mount_rules(self, proplet: str) -> Path:
        """Return the file that defines which programs may read a proplet's mounts."""
        return self.proplet(proplet) / "data" / "mounts.toml"

    def held_out_dir(self, name: str) -> Path:
        """Return the folder of a held-out dataset, which no proplet may see."""
        return self.root / "data" / name

    def proplet_names(self) -> list[str]:
        """Return the names of the proplets that have a folder, sorted by numeric suffix."""
        folder = self.root / "proplets"
        if not folder.is_dir():
            return []
        return sorted((p.name for p in folder.iterdir() if p.is_dir()), key=_natural_sort_key)

    def proplet_count(self) -> int:
        """Return the number of proplets that `roost up` runs here.

        This is the last instance's count or, without one, the highest N of the proplet-N folders.
        Folders with other names belong to other proplets or are typos, and are ignored.
        """
        instance = self.read_instance()
        numbers = [int(m[1]) for name in self.proplet_names() if (m := _NUMBERED.fullmatch(name))]
        return max(numbers, default=0) if instance is None else instance.proplets

    def known_proplets(self) -> list[str]:
        """Return the proplets that have run here or that `roost up` would run."""
        numbered = [f"proplet-{n}" for n in range(1, self.proplet_count() + 1)]
        others = [name for name in self.proplet_names() if (self.proplet(name) / "state").is_dir()]
        return sorted({*numbered, *others}, key=_natural_sort_key)

    def will_start_proplet(self, proplet: str) -> bool:
        """Return whether this folder's first `roost up` will run `proplet` once it has data."""
        return self.read_instance() is None and is_numbered_proplet(proplet)

    def read_instance(self) -> LocalInstance | None:
        """Return the record of this folder's last `roost up`, running or not; None if none."""
        return LocalInstance.read(self.root)

    def write_instance(self, instance: LocalInstance) -> None:
        """Atomically record how to connect to the running `roost up`."""
        write_atomic(self.instance_file, f"{json.dumps(asdict(instance), indent=1)}\n".encode())

    def running_pid(self) -> int | None:
        """Return the pid of the supervisor running on this folder, or None."""
        return lock_holder_pid(self.root)

    def stopped_services(self) -> list[str]:
        """Return the services and proplets of `roost up` that are stopped or still starting."""
        folders = {name: self.service(name) for name in SERVICES}
        instance = self.read_instance()
        if instance is None or instance.dashboard is None:
            folders.pop("dashboard")
        for number in range(1, instance.proplets + 1 if instance else 1):
            folders[f"proplet-{number}"] = self.proplet(f"proplet-{number}") / "state"
        return [name for name, folder in folders.items() if lock_holder_pid(folder) is None]

    @contextmanager
    def locked(self) -> Iterator[None]:
        """Lock the folder, so that only one supervisor uses it at a time.

        Raises:
            UsageError: If another supervisor holds the lock, or the folder is not writable.
        """
        try:
            self.root.mkdir(parents=True, exist_ok=True)
            lock = (self.root / "lock").open("a+b")
        except OSError as error:
            raise UsageError(
                f"cannot write the state folder {self.root}: {error.strerror}; "
                "choose another with --state"
            ) from error
        with lock:
            holder = _acquire_lock(lock.fileno())
            if holder is not None:
                raise UsageError(
                    f"Roost is already running in {self.root} (pid {holder}); stop it with Ctrl-C "
                    f"or `kill {holder}`, or run a second one with --state and --port. `roost "
                    f"down{self.option}` also stops it",
                    pid=holder,
                )
            os.ftruncate(lock.fileno(), 0)
            os.write(lock.fileno(), f"{os.getpid()}\n".encode())
            yield


def lock_holder_pid(folder: Path) -> int | None:
    """Return the pid of the process that has locked a folder, or None."""
    for mode in ("r+b", "rb"):  # Some network file systems require write access for locking.
        try:
            with (folder / "lock").open(mode) as lock:
                return _lock_or_holder(lock.fileno())
        except FileNotFoundError:
            return None
        except OSError as error:
            if error.errno != errno.EROFS:
                raise
    return None


def _lock_or_holder(fd: int) -> int | None:
    """Lock a state folder and return None, or return the lock holder's pid (0 if unknown)."""
    if try_lock(fd):
        return None
    os.lseek(fd, 0, os.SEEK_SET)
    text = os.read(fd, 32).strip()
    return int(text) if text.isdigit() else 0


def _acquire_lock(fd: int) -> int | None:
    """Try to lock a state folder, retrying because status checks hold the lock briefly."""
    for _ in range(5):
        holder = _lock_or_holder(fd)
        if holder is None:
            return None
        time.sleep(0.05)
    return holder


def is_numbered_proplet(name: str) -> bool:
    """Return whether a name is one that `roost up` gives to its proplets, such as proplet-1."""
    return _NUMBERED.fullmatch(name) is not None


def _natural_sort_key(name: str) -> tuple[str, int, str]:
    stem = name.rstrip("0123456789")
    digits = name[len(stem) :]
    return stem, int(digits) if digits else -1, name
