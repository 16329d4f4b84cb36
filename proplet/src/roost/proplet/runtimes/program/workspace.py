"""A program's working directories: one tree per process, with subdirectories for each task."""

import hashlib
import json
import os
import stat
import sys
import threading
from collections.abc import Iterable, Mapping
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from tempfile import mkdtemp
from typing import Final

from roost.chassis.files import safe_filename
from roost.proplet.errors import PropletError
from roost.proplet.guest.state_files import transfer_ownership
from roost.proplet.guest.untrusted_dirs import remove_tree
from roost.proplet.runtimes.interface import RunRequest
from roost.proplet.runtimes.program.layers import Layer
from roost.proplet.runtimes.program.run_as_user import User

RUN_PREFIX: Final = "run-"
HOMES_DIR: Final = "homes"
CHANGES_DIR: Final = "changes"
_CHECKPOINT: Final = Path("out", "checkpoint")
_CHECKPOINT_ORIGIN: Final = "checkpoint-of"
_MODE_TRAVERSE: Final = 0o711  # others may traverse the directory but not list it
_MODE_LIST: Final = 0o755  # bubblewrap 0.12 reads each folder above one that it mounts
_MODE_PRIVATE: Final = 0o700
_MODE_READ: Final = 0o444
_MODE_WRITE: Final = 0o222
_LONGEST_NAME: Final = 200
_NO_MOUNTS: Final = "_no-data"  # a mount's name cannot start with an underscore
_LEGACY_NO_MOUNTS: Final = "no data"
_RENAMING: Final = threading.Lock()


@dataclass(frozen=True, slots=True)
class TaskPaths:
    """The paths of one task of a program.

    Attributes:
        file: The JSON file that describes the task.
        inputs: The input directory.
        out: The output directory.
        data: The directory with one subdirectory per mount.
        checkpoint: The directory in which the task may save its state, or None.
    """

    file: Path
    inputs: Path
    out: Path
    data: Path
    checkpoint: Path | None = None

    @property
    def by_name(self) -> dict[str, str]:
        """The task's paths, keyed by the names under which they are passed to the program."""
        return {
            "task": str(self.file),
            "in": str(self.inputs),
            "out": str(self.out),
            "data": str(self.data),
            # Empty rather than absent, to overwrite the previous task's value in a warm process.
            "checkpoint": "" if self.checkpoint is None else str(self.checkpoint),
        }


@dataclass(frozen=True, slots=True)
class Workspace:
    """The directories that one process reads and writes.

    Attributes:
        root: The process's directory.
        home: The program's persistent home directory.
        user: The user that the program runs as, or None for this process's user.
        layer: The files of the task's series, or None if it belongs to none.
    """

    root: Path
    home: Path
    user: User | None
    layer: Layer | None = None

    @classmethod
    def create(
        cls,
        folder: Path,
        name: str,
        user: User | None,
        mounts: Iterable[str],
        state: Path | None = None,
        layer: Layer | None = None,
    ) -> "Workspace":
        """Create the directories for a new process.

        Args:
            folder: The parent directory for all programs.
            name: The program's name.
            user: The user that it runs as.
            mounts: The data that it reads. Each set of mounts has a separate home directory.
            state: A service's state directory, which replaces the home directory.
            layer: The files of the task's series.
        """
        home = state or program_home(folder, name, mounts)
        home.mkdir(parents=True, exist_ok=True)
        if state is not None and user is not None:  # An earlier version may have had another user.
            transfer_ownership(home, user.uid, user.gid)
        place = cls(Path(mkdtemp(prefix=RUN_PREFIX, dir=folder)), home, user, layer)
        for path in (place.tasks, place.inputs, place.out, place.data, place.temporary):
            path.mkdir(parents=True, exist_ok=True)
        unlisted = (folder, folder / HOMES_DIR, home.parent, place.root, *place.root.iterdir())
        for path in unlisted:
            path.chmod(_MODE_TRAVERSE)
        for path in (place.root, place.data.parent, place.data):
            path.chmod(_MODE_LIST)
        for path in (home, place.temporary):
            path.chmod(_MODE_PRIVATE)
            place.chown(path)
        return place

    @property
    def files(self) -> Path:
        """The directory for a project's copy and its changes to datasets."""
        return self.root if self.layer is None else self.layer.folder

    @property
    def is_branch(self) -> bool:
        """Whether the process must not see the files that the program's other tasks wrote."""
        return self.layer is not None and bool(self.layer.record.branch)

    def prepare_home(self) -> Path:
        """Return the process's `HOME`. A branch shares only hidden folders, which hold caches."""
        if not self.is_branch:
            return self.home
        home = self.files / "home"
        with _RENAMING:
            if not home.exists():
                home.mkdir(_MODE_PRIVATE)
                for shared in filter(Path.is_dir, self.home.glob(".*")):
                    _link(home / shared.name, shared)
        self.chown(home)
        return home

    @property
    def changes(self) -> Path:
        """The directory for the program's overlay changes, which persists like its home."""
        if self.is_branch:
            return self.files / CHANGES_DIR
        program = self.home.parent
        return program.parents[1] / CHANGES_DIR / program.name / self.home.name

    @property
    def tasks(self) -> Path:
        """The directory with one description file per task."""
        return self.root / "tasks"

    @property
    def inputs(self) -> Path:
        """The directory with one input directory per task."""
        return self.root / "in"

    @property
    def out(self) -> Path:
        """The directory with one output directory per task."""
        return self.root / "out"

    @property
    def data(self) -> Path:
        """The directory with one subdirectory per mount. A layer's files may store its path."""
        return (self.root if self.layer is None else self.layer.mounts_folder) / "data"

    @property
    def temporary(self) -> Path:
        """The directory that is mounted as ``/tmp`` in a sandbox."""
        return self.root / "tmp"

    def chown(self, path: Path) -> None:
        """Make the program's user the owner of a file or directory."""
        if sys.platform != "win32" and self.user is not None:
            os.chown(path, self.user.uid, self.user.gid)

    def expose_mounts(self, mounts: Mapping[str, Path], *, linked: bool) -> list[tuple[Path, Path]]:
        """Create a link or mount point for each data mount; return (source, target) bind pairs."""
        binds = [(source, self.data / name) for name, source in mounts.items()]
        with _RENAMING:
            for source, target in binds:
                _prepare_mount_point(target, source if linked else None)
        if linked:
            return []
        return binds if self.layer is None else [(self.data, self.data), *binds]

    def stage_task(self, run: RunRequest, number: int) -> TaskPaths:
        """Set up an attempt's inputs, an empty output directory and its description file.

        Args:
            run: The attempt.
            number: The task's sequence number within this process.
        """
        name = str(number)
        file, checkpoint = self.tasks / f"{name}.json", self._borrow(run.checkpoint)
        task = TaskPaths(file, self.inputs / name, self.out / name, self.data, checkpoint)
        task.file.touch(mode=0o600)  # The task's environment may hold a secret.
        task.file.write_text(describe_task(run), encoding="utf-8")
        run.inputs.rename(task.inputs)
        task.out.mkdir()
        for path in (task.inputs, task.out):
            path.chmod(_MODE_PRIVATE)
        for path in task.inputs.iterdir():
            self._share_input(path)
        for path in (task.file, task.inputs, task.out):
            self.chown(path)
        return task

    def _share_input(self, file: Path) -> None:
        """Let the program read an input, but not change one that is hard-linked from a cache."""
        status = file.stat()
        if status.st_nlink == 1 or sys.platform == "win32":
            self.chown(file)
            return
        mode = stat.S_IMODE(status.st_mode) & ~_MODE_WRITE
        with suppress(PermissionError):  # Another user's file keeps its permissions.
            file.chmod(mode if self.user is None else mode | _MODE_READ)

    def _borrow(self, checkpoint: Path | None) -> Path | None:
        """Move an attempt's checkpoint to where the program can write, recording its origin."""
        if checkpoint is None:
            return None
        checkpoint.chmod(_MODE_PRIVATE)
        self.chown(checkpoint)
        (self.root / _CHECKPOINT_ORIGIN).write_bytes(os.fsencode(checkpoint.absolute()))
        remove_tree(self.root / _CHECKPOINT)
        return checkpoint.rename(self.root / _CHECKPOINT)

    def collect_outputs(self, task: TaskPaths, run: RunRequest) -> None:
        """Move the inputs, outputs and checkpoint back to the attempt, and delete the description.

        Raises:
            PropletError: If the program replaced its output directory with something else.
        """
        move_checkpoint_to_attempt(self.root)
        if task.out.is_symlink() or not task.out.is_dir():
            raise PropletError(
                "the program replaced its output directory; write files into it instead"
            )
        task.out.rename(run.out)
        task.file.unlink(missing_ok=True)
        try:
            task.inputs.rename(run.inputs)  # They are stored if the task turns out to have failed.
        except OSError:
            remove_tree(task.inputs)

    def remove(self) -> None:
        """Remove the process's directories, keeping the program's home directory."""
        remove_tree(self.root)


def program_home(folder: Path, name: str, mounts: Iterable[str]) -> Path:
    """Return the home directory of a program's tasks. See `Workspace.create` for the arguments."""
    home = folder / HOMES_DIR / safe_filename(name) / home_name(mounts)
    if home.name == safe_filename(_NO_MOUNTS):
        _adopt_legacy_home(home, folder / CHANGES_DIR / home.parent.name / home.name)
    return home


def home_name(mounts: Iterable[str]) -> str:
    """Return the name of a program's home directory for a set of mounts."""
    mounts_key = "+".join(sorted(mounts)) or _NO_MOUNTS
    if len(mounts_key) > _LONGEST_NAME:
        mounts_key = hashlib.sha256(mounts_key.encode()).hexdigest()
    return safe_filename(mounts_key)


def describe_task(run: RunRequest) -> str:
    """Return the content of an attempt's ``ROOST_TASK`` file."""
    description = {
        "task_id": run.task_id,
        "attempt": run.attempt,
        "args": list(run.args),
        "env": dict(run.env),
    }
    return json.dumps(description)


def move_checkpoint_to_attempt(root: Path) -> None:
    """Move a checkpoint from a program's workspace back to its task attempt, if both exist."""
    with suppress(OSError):
        origin = os.fsdecode((root / _CHECKPOINT_ORIGIN).read_bytes())
        (root / _CHECKPOINT_ORIGIN).unlink()
        (root / _CHECKPOINT).rename(origin)


def _prepare_mount_point(path: Path, source: Path | None) -> None:
    """Make `path` a link to `source`, or an empty folder for None, unless it already is one."""
    if os.path.lexists(path):
        if path.resolve() == (source.resolve() if source else path.parent.resolve() / path.name):
            return  # Another process of the layer may be using it.
        if path.is_symlink():
            path.unlink()
        else:
            path.rmdir()
    if source is None:
        path.mkdir()
    else:
        _link(path, source)


def _link(link: Path, folder: Path) -> None:
    if sys.platform == "win32":  # symbolic links require administrator rights there
        import _winapi  # noqa: PLC0415 - available only on Windows

        _winapi.CreateJunction(str(folder), str(link))
    else:
        link.symlink_to(folder)


# Stored: 0.2.0
def _adopt_legacy_home(home: Path, changes: Path) -> None:
    """Rename the folders that earlier releases kept for a program without mounts.

    A link under the old name keeps the home folder available after a rollback.
    """
    with _RENAMING:
        for folder in (changes, home):
            legacy = folder.with_name(_LEGACY_NO_MOUNTS)
            if legacy.is_dir() and not folder.exists():
                legacy.rename(folder)
                if folder == home:
                    with suppress(OSError):  # Windows may not allow links
                        legacy.symlink_to(home.name, target_is_directory=True)
