"""The folders that a program finds: a place for its process, and in it some for each task."""

import hashlib
import json
import os
import sys
import threading
from collections.abc import Iterable, Mapping
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from tempfile import mkdtemp
from typing import Final

from roost.chassis.files import name_on_disk
from roost.proplet.errors import PropletError
from roost.proplet.guest.folders import remove
from roost.proplet.runtimes.port import Run
from roost.proplet.runtimes.program.identity import User

RUNNING: Final = "run-"
_HOMES: Final = "homes"
CHANGES: Final = "changes"
_CHECKPOINT: Final = Path("out", "checkpoint")
_LENDER: Final = "checkpoint-of"
_PASS: Final = 0o711  # who knows a path may follow it
_LISTED: Final = 0o755  # bubblewrap 0.12 reads each folder above one that it mounts
_OWN: Final = 0o700
_LONGEST_NAME: Final = 200
_NO_MOUNTS: Final = "_no-data"  # a mount's name cannot start with an underscore
_LEGACY_NO_MOUNTS: Final = "no data"
_RENAMING: Final = threading.Lock()


@dataclass(frozen=True, slots=True)
class Task:
    """Where one task of a program lies.

    Attributes:
        file: Says what the task is.
        inputs: Its inputs.
        out: Its outputs.
        data: The mounts, a folder each.
        checkpoint: Where it may save how far it is; None: nowhere.
    """

    file: Path
    inputs: Path
    out: Path
    data: Path
    checkpoint: Path | None = None

    @property
    def told(self) -> dict[str, str]:
        """The paths, by the names that a program knows them by."""
        return {
            "task": str(self.file),
            "in": str(self.inputs),
            "out": str(self.out),
            "data": str(self.data),
            # Empty, not absent: a process that stays loaded may have the last task's.
            "checkpoint": "" if self.checkpoint is None else str(self.checkpoint),
        }


@dataclass(frozen=True, slots=True)
class Place:
    """Everything that one process writes or is given.

    Attributes:
        root: The folder.
        home: The program's own, which stays.
        user: Whom the program runs as; None: as this process.
    """

    root: Path
    home: Path
    user: User | None

    @classmethod
    def make(cls, folder: Path, name: str, user: User | None, mounts: Iterable[str]) -> "Place":
        """Make the folders of a process that is to be started.

        Args:
            folder: Holds those of all programs.
            name: The program's.
            user: Whom it runs as.
            mounts: What data it reads. What it keeps of that is not there when it reads other data.
        """
        data = "+".join(sorted(mounts)) or _NO_MOUNTS
        if len(data) > _LONGEST_NAME:
            data = hashlib.sha256(data.encode()).hexdigest()
        home = folder / _HOMES / name_on_disk(name) / name_on_disk(data)
        if data == _NO_MOUNTS:
            _adopt_legacy_home(home, folder / CHANGES / home.parent.name / home.name)
        home.mkdir(parents=True, exist_ok=True)
        place = cls(Path(mkdtemp(prefix=RUNNING, dir=folder)), home, user)
        for path in (place.tasks, place.inputs, place.out, place.data, place.temporary):
            path.mkdir()
        closed = (folder, folder / _HOMES, home.parent, place.root, *place.root.iterdir())
        for path in closed:
            path.chmod(_PASS)
        for path in (place.root, place.data):
            path.chmod(_LISTED)
        for path in (home, place.temporary):
            path.chmod(_OWN)
            place.give(path)
        return place

    @property
    def changes(self) -> Path:
        """What it changed in folders with an overlay; this stays as its own folder does."""
        program = self.home.parent
        return program.parents[1] / CHANGES / program.name / self.home.name

    @property
    def tasks(self) -> Path:
        """A file for each task."""
        return self.root / "tasks"

    @property
    def inputs(self) -> Path:
        """A folder of inputs for each task."""
        return self.root / "in"

    @property
    def out(self) -> Path:
        """A folder of outputs for each task."""
        return self.root / "out"

    @property
    def data(self) -> Path:
        """A folder for each mount."""
        return self.root / "data"

    @property
    def temporary(self) -> Path:
        """What becomes ``/tmp`` in a sandbox."""
        return self.root / "tmp"

    def give(self, path: Path) -> None:
        """Make a file or folder the program's own."""
        if sys.platform != "win32" and self.user is not None:
            os.chown(path, self.user.uid, self.user.gid)

    def show(self, mounts: Mapping[str, Path], *, linked: bool) -> list[tuple[Path, Path]]:
        """Make a folder for each mount, or a link to it; what is to be mounted where."""
        seen = []
        for name, source in mounts.items():
            if linked:
                _link(self.data / name, source)
            else:
                (self.data / name).mkdir()
                seen.append((source, self.data / name))
        return seen

    def take_in(self, run: Run, number: int) -> Task:
        """Lay out an attempt's inputs, an empty folder for its outputs, and what it is.

        Args:
            run: The attempt.
            number: Of the process' tasks.
        """
        name = str(number)
        file, checkpoint = self.tasks / f"{name}.json", self._borrow(run.checkpoint)
        task = Task(file, self.inputs / name, self.out / name, self.data, checkpoint)
        told = {
            "task_id": run.task_id,
            "attempt": run.attempt,
            "args": list(run.args),
            "env": dict(run.env),
        }
        task.file.write_text(json.dumps(told), encoding="utf-8")
        run.inputs.rename(task.inputs)
        task.out.mkdir()
        for path in (task.inputs, task.out):
            path.chmod(_OWN)
        for path in (task.file, task.inputs, *task.inputs.iterdir(), task.out):
            self.give(path)
        return task

    def _borrow(self, checkpoint: Path | None) -> Path | None:
        """Move an attempt's checkpoint to where the program may write, and note whose it is."""
        if checkpoint is None:
            return None
        checkpoint.chmod(_OWN)
        self.give(checkpoint)
        (self.root / _LENDER).write_bytes(os.fsencode(checkpoint.absolute()))
        remove(self.root / _CHECKPOINT)
        return checkpoint.rename(self.root / _CHECKPOINT)

    def give_back(self, task: Task, run: Run) -> None:
        """Move the outputs to where the attempt keeps them, and forget the task.

        Raises:
            PropletError: the program put something else in the place of their folder.
        """
        return_checkpoint(self.root)
        if task.out.is_symlink() or not task.out.is_dir():
            raise PropletError("it replaced its folder for outputs: write files into it")
        task.out.rename(run.out)
        task.file.unlink(missing_ok=True)
        remove(task.inputs)

    def remove(self) -> None:
        """Remove it all, but for the program's own folder."""
        remove(self.root)


def return_checkpoint(root: Path) -> None:
    """Move the checkpoint in a place back to its attempt, if both are still there."""
    with suppress(OSError):
        lender = os.fsdecode((root / _LENDER).read_bytes())
        (root / _LENDER).unlink()
        (root / _CHECKPOINT).rename(lender)


def _link(link: Path, folder: Path) -> None:
    if sys.platform == "win32":  # a symbolic link takes an administrator there
        import _winapi  # noqa: PLC0415 - Windows alone has it

        _winapi.CreateJunction(str(folder), str(link))
    else:
        link.symlink_to(folder)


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
