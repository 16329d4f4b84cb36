"""The folder where a local Roost keeps everything it writes (`.roost` unless `--state` says else).

    broker/           the broker's configuration and its own store
    manager/ …          one folder a service, named as it is
    proplets/NAME/    state/ and data/MOUNT/, the device's private data
    data/             what belongs to no proplet, such as the test split of the demo
    images/           Wasm files that `roost up` offers as blobs
    releases/         packages of the Roost that boards run, offered as well
    workloads/        workload bindings, where Roost was installed as a package
    programs.toml     commands that tasks may run on this machine's proplets
    teams/NAME/       the state folder of each team that shares the broker
    logs/             one file a service
    roost.json        the running instance: pid, broker, port
    lock              held while an instance runs

Deleting the folder forgets that Roost; nothing is written anywhere else.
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

from roost.chassis.files import write_whole
from roost.chassis.locks import try_lock
from roost.cli.errors import UsageProblem
from roost.client.finding import DEFAULT_STATE, INSTANCE_FILE, Instance
from roost.site.services import always_started, names
from roost.updater import SETTINGS

#: What `roost up` always runs beside proplets, each in a folder of its name.
SERVICES = names(always_started())

RELEASES = "releases"
_TEAMS = "teams"
BOARD = Path("/var/lib/roost")

#: 100 is as many as `roost up` runs.
_NUMBERED = re.compile(r"proplet-([1-9][0-9]?|100)")


@dataclass(frozen=True)
class StateDir:
    """The layout of a state folder; `root` is absolute."""

    root: Path

    @classmethod
    def at(cls, path: str | Path) -> StateDir:
        """The state folder at `path`, relative to the working directory."""
        return cls(Path(path).expanduser().absolute())

    @property
    def option(self) -> str:
        """` --state …`, as following commands need it; empty for the folder they take anyway."""
        here = Path.cwd()
        if self.root == here / DEFAULT_STATE:
            return ""
        near = self.root.relative_to(here) if self.root.is_relative_to(here) else self.root
        return f" --state {shlex.quote(str(near))}"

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
        """If this is the folder of a team: that of the site whose broker it uses."""
        is_team = (
            self.root.parent.name == _TEAMS and (self.root.parents[1] / "broker" / _TEAMS).is_dir()
        )
        return StateDir(self.root.parents[1]) if is_team else None

    def team(self, name: str) -> StateDir:
        """The state folder of one of this site's teams."""
        return StateDir(self.root / _TEAMS / name)

    @property
    def images(self) -> Path:
        """Wasm files on offer."""
        return self.root / "images"

    @property
    def releases(self) -> Path:
        """Packages of Roost for boards, on offer."""
        return self.root / RELEASES

    @property
    def board(self) -> Path:
        """Where this machine keeps what it needs if it joined a site as a board."""
        is_root = sys.platform != "win32" and os.geteuid() == 0
        return BOARD if is_root else self.root / "board"

    @property
    def has_joined(self) -> bool:
        """Whether it did, as far as this user can see."""
        return (self.board / SETTINGS).exists()

    @property
    def blobs(self) -> Path:
        """Large files on their way from one service to another."""
        return self.root / "blobs"

    @property
    def workloads(self) -> Path:
        """Workload bindings, where there is no clone of Roost that has them."""
        return self.root / "workloads"

    @property
    def programs(self) -> Path:
        """The file with the programs that all proplets here may run."""
        return self.root / "programs.toml"

    def programs_of(self, proplet: str) -> Path:
        """The file with the programs that one proplet may run; it counts before the common one."""
        return self.proplet(proplet) / "data" / "programs.toml"

    @property
    def logs(self) -> Path:
        """One log file a service."""
        return self.root / "logs"

    @property
    def instance_file(self) -> Path:
        """Where the running instance says how to reach it."""
        return self.root / INSTANCE_FILE

    def service(self, name: str) -> Path:
        """The state folder of a service."""
        return self.root / name

    def proplet(self, name: str) -> Path:
        """Everything of one proplet."""
        return self.root / "proplets" / name

    def mount(self, proplet: str, mount: str) -> Path:
        """A data folder that guests on `proplet` see as /data/`mount`."""
        return self.proplet(proplet) / "data" / mount

    def mount_rules(self, proplet: str) -> Path:
        """The file in which a proplet's owner says who reads its mounts."""
        return self.proplet(proplet) / "data" / "mounts.toml"

    def held_back(self, name: str) -> Path:
        """Data that no proplet may see."""
        return self.root / "data" / name

    def proplet_names(self) -> list[str]:
        """The proplets that have a folder, in numeric order where names end in numbers."""
        folder = self.root / "proplets"
        if not folder.is_dir():
            return []
        return sorted((p.name for p in folder.iterdir() if p.is_dir()), key=_numeric)

    def proplet_count(self) -> int:
        """How many proplets `roost up` runs here: the number of the last proplet-N; 0 for none.

        Folders of other names are not counted: somebody else's proplets, or slips of the pen.
        """
        instance = self.read_instance()
        numbers = [int(m[1]) for name in self.proplet_names() if (m := _NUMBERED.fullmatch(name))]
        return max(numbers, default=0) if instance is None else instance.proplets

    def known_proplets(self) -> list[str]:
        """The proplets that have run here, or that `roost up` would run."""
        numbered = [f"proplet-{n}" for n in range(1, self.proplet_count() + 1)]
        others = [name for name in self.proplet_names() if (self.proplet(name) / "state").is_dir()]
        return sorted({*numbered, *others}, key=_numeric)

    def may_come(self, proplet: str) -> bool:
        """Whether the first `roost up` of this folder will run `proplet` once it has data."""
        return self.read_instance() is None and _NUMBERED.fullmatch(proplet) is not None

    def read_instance(self) -> Instance | None:
        """The last instance of this folder, running or not; None if there was none."""
        return Instance.read(self.root)

    def write_instance(self, instance: Instance) -> None:
        """Say how to reach the running instance; readers see the old or the new text, whole."""
        write_whole(self.instance_file, f"{json.dumps(asdict(instance), indent=1)}\n".encode())

    def running_pid(self) -> int | None:
        """The supervisor that runs on this folder now, or None."""
        return holder(self.root)

    def services_at_rest(self) -> list[str]:
        """Those of the services of `roost up` that do not run now, or have not come so far."""
        folders = {name: self.service(name) for name in SERVICES}
        instance = self.read_instance()
        if instance is None or instance.dashboard is None:
            folders.pop("dashboard")
        for number in range(1, instance.proplets + 1 if instance else 1):
            folders[f"proplet-{number}"] = self.proplet(f"proplet-{number}") / "state"
        return [name for name, folder in folders.items() if holder(folder) is None]

    @contextmanager
    def locked(self) -> Iterator[None]:
        """Hold the folder: one supervisor at a time.

        Raises:
            UsageProblem: another one runs on it, or the folder cannot be written.
        """
        try:
            self.root.mkdir(parents=True, exist_ok=True)
            lock = (self.root / "lock").open("a+b")
        except OSError as problem:
            raise UsageProblem(
                f"cannot write the state folder {self.root}: {problem.strerror}; "
                "choose another with --state"
            ) from problem
        with lock:
            holder = _take(lock.fileno())
            if holder is not None:
                raise UsageProblem(
                    f"Roost already runs on {self.root} (pid {holder}); stop it with Ctrl-C there "
                    f"or `kill {holder}`, or run a second one with --state and --port",
                    pid=holder,
                )
            os.ftruncate(lock.fileno(), 0)
            os.write(lock.fileno(), f"{os.getpid()}\n".encode())
            yield


def holder(folder: Path) -> int | None:
    """The process that has locked a folder, or None."""
    for mode in ("r+b", "rb"):  # on some network disks only who may write can lock
        try:
            with (folder / "lock").open(mode) as lock:
                return _lock_or_holder(lock.fileno())
        except FileNotFoundError:
            return None
        except OSError as problem:
            if problem.errno != errno.EROFS:
                raise
    return None


def _lock_or_holder(fd: int) -> int | None:
    """Take the lock (None), or tell the pid of who has it."""
    if try_lock(fd):
        return None
    os.lseek(fd, 0, os.SEEK_SET)
    text = os.read(fd, 32).strip()
    return int(text) if text.isdigit() else 0


def _take(fd: int) -> int | None:
    """As `_lock_or_holder`, but patient with a `running_pid` that is just looking."""
    for _ in range(5):
        holder = _lock_or_holder(fd)
        if holder is None:
            return None
        time.sleep(0.05)
    return holder


def _numeric(name: str) -> tuple[str, int, str]:
    stem = name.rstrip("0123456789")
    digits = name[len(stem) :]
    return stem, int(digits) if digits else -1, name
