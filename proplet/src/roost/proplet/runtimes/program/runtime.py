"""The runtime of programs: from a name to an outcome."""

import os
import stat
import sys
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Final

from roost.chassis.logs import get_logger
from roost.images.interrupt import Interrupt
from roost.images.signature import TrustedKey
from roost.proplet.errors import DataRefused, ImageRefused, ImageUnavailable, MountUnknown
from roost.proplet.guest import GuestOutcome, Stopper
from roost.proplet.guest.folders import remove, sweep
from roost.proplet.guest.output import OnProgress, Output
from roost.proplet.guest.portable import without_roost
from roost.proplet.guest.process import Ended, Watch
from roost.proplet.runtimes.port import Run, Runnable
from roost.proplet.runtimes.program.entries import GPU, Entry
from roost.proplet.runtimes.program.files import ProgramFiles
from roost.proplet.runtimes.program.identity import login_name, user_of
from roost.proplet.runtimes.program.loaded import Loaded, Worker
from roost.proplet.runtimes.program.overlays import changes_shared, overlays_of, state_of
from roost.proplet.runtimes.program.place import RUNNING, Place, Task, return_checkpoint
from roost.proplet.runtimes.program.process import DONE, Command, start
from roost.proplet.runtimes.program.sandbox import bubblewrap, missing
from roost.proplet.runtimes.program.script import demand_script, running_script
from roost.proplet.runtimes.program.verdict import Verdict, excess
from roost.proplet.runtimes.program.view import View
from roost.protocol.task.runtimes import PROGRAM, PROGRAM_SCHEME

_MB: Final = 1024 * 1024
_PATH: Final = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
_NEEDED: Final = (
    "SYSTEMROOT", "SYSTEMDRIVE", "WINDIR", "COMSPEC", "PATHEXT", "PROGRAMFILES", "PROGRAMDATA",
    "USERNAME", "USERPROFILE", "APPDATA", "LOCALAPPDATA", "TEMP", "TMP", "TMPDIR",
    "PROCESSOR_ARCHITECTURE", "CUDA_PATH", "CUDA_VISIBLE_DEVICES",
)  # fmt: skip


@dataclass(frozen=True)
class Programs:
    """The runtime of the commands that the device's owner allowed.

    Attributes:
        files: Where the owner says it.
        folder: For everything that programs write.
        hidden: Folders that no program sees, but for what is its own there.
        bytecode: For compiled Python files.
        loaded: Processes that wait for a task.
        threads: With how many a program computes, unless its owner says so; None: its own choice.
        shard: Which part of this machine's data is this proplet's, where it plays several.
        site_keys: Whose signature a script needs; None: this site has no authority that could sign.
        own: Programs that come with Roost, by name; the owner's settings say whether they may run.
        guarded: Mounts whose rules a script that a task brings must not get around.
    """

    files: ProgramFiles
    folder: Path
    hidden: tuple[Path, ...]
    bytecode: Path
    loaded: Loaded
    threads: int | None = None
    shard: str | None = None
    site_keys: Callable[[], Sequence[TrustedKey] | None] = lambda: None
    own: dict[str, Runnable] = field(default_factory=dict)
    guarded: Callable[[], Sequence[str]] = tuple

    def presence(self) -> tuple[tuple[str, ...], tuple[str, ...]]:
        """Return the names of what is allowed, and what runs it, for the proplet's presence."""
        entries = self.files.now().entries
        names = tuple(sorted({*entries, *self.own}))
        if not entries:
            return names, (PROGRAM,) if names else ()
        sandbox = bubblewrap()
        return names, (PROGRAM, *([] if sandbox is None else [f"bubblewrap-{sandbox.version}"]))

    def tidy(self) -> None:
        """End processes that wait although the owner's file changed, or for too long."""
        if self.loaded.waiting:
            self.loaded.tidy(self.files.now().entries)

    def sweep(self) -> None:
        """Remove what processes left whose proplet was killed, but for their checkpoints."""
        try:
            for root in self.folder.glob(f"{RUNNING}*"):
                return_checkpoint(root)
            sweep(self.folder, RUNNING, shared=False)
        except OSError as error:  # one may still be ending: the next start sweeps it
            get_logger().warning("files.left", folder=str(self.folder), why=str(error))

    def find(self, reference: str, _left_s: float, _interrupt: Interrupt | None = None) -> Runnable:
        """Look a program up; see ``Runtime``.

        Raises:
            ImageRefused: the owner does not allow it.
            ImageUnavailable: its files are gone.
            DataRefused: it runs what tasks bring, and nothing keeps that from guarded data.
        """
        name = reference.removeprefix(PROGRAM_SCHEME)
        if name in self.own:
            return self.own[name]
        allowed = self.files.now()
        if allowed.broken is not None:
            raise ImageRefused(f"no program runs until the owner mends the file: {allowed.broken}")
        entry = allowed.entries.get(name)
        if entry is None:
            has = ", ".join(allowed.entries) or "none"
            raise ImageRefused(
                f"program '{name}' is not allowed on this device; allowed: {has}. Its owner may "
                f"say there: roost program allow {name} -- COMMAND"
            )
        for path in (entry.folder, entry.command[0]):
            if not os.path.exists(path):  # noqa: PTH110 - texts
                raise ImageUnavailable(
                    f"program '{name}': {path} is not there any more: put it back, or allow the "
                    f"program from where it is now with `roost program allow {name}`"
                )
        is_open = entry.script and (entry.unconfined or bubblewrap() is None)
        if is_open and (guarded := self.guarded()):
            raise DataRefused(
                f"program '{name}' runs scripts that tasks bring, and no sandbox keeps these from "
                f"the guarded mount {', '.join(guarded)} here",
                "Send a guest instead, or let the device's owner allow the script itself.",
            )
        return Program(name, entry, self)


@dataclass(frozen=True)
class Program:
    """A program that may run.

    Attributes:
        name: Its name.
        entry: What the owner allows it.
        programs: The runtime.
    """

    name: str
    entry: Entry
    programs: Programs

    @property
    def identity(self) -> str:
        """``program:NAME``."""
        return f"{PROGRAM_SCHEME}{self.name}"

    @property
    def keeps_apart(self) -> bool:
        """Whether it is shut in, and reaches nothing where another of its tasks could look."""
        entry = self.entry
        if entry.unconfined or entry.network or set(entry.devices) - {GPU} or bubblewrap() is None:
            return False
        return not changes_shared(self.entry, self.programs.folder)

    def mounts(self, wanted: tuple[str, ...]) -> tuple[str, ...]:
        """Return those that the owner gives it, or else those that the task wants."""
        given = self.entry.mounts
        if given is None:
            return wanted
        for mark in wanted:
            if not mark.endswith("?") and mark not in given:
                has = ", ".join(given) or "none"
                raise MountUnknown(
                    f"program '{self.name}' has no mount '{mark}' here; it has: {has}"
                )
        return given

    def run(self, run: Run, stopper: Stopper, on_progress: OnProgress | None) -> GuestOutcome:
        """Run an attempt; see ``Runnable``."""
        remove(run.out)
        if self.entry.script:
            demand_script(run.inputs, self.programs.site_keys())
        limit_s = min(run.wall_s, self.entry.wall_s or run.wall_s)
        worker, task = self._begin(run)
        ended = Ended()
        try:
            with Output(
                run.stdout, run.limits.stdout_mb * _MB, on_progress, run.on_output, run.piped
            ) as output:
                watch = Watch(
                    wall_s=limit_s - run.ran_s,
                    look=lambda _keeper: excess(task.out, run.limits.out_mb) and "output",
                    sink=output.take,
                    stopper=stopper,
                )
                ended = worker.process.work(watch)
            worker.place.give_back(task, run)
        finally:
            if ended.news is not None and ended.news["kind"] == DONE:
                self.programs.loaded.keep(worker)
            else:
                worker.end()
        return Verdict(self.entry, run.limits, limit_s, run.out, ended, output).outcome()

    def _begin(self, run: Run) -> tuple[Worker, Task]:
        """Give an attempt to a process that waits for one, or else to a new one."""
        loaded, seen = self.programs.loaded, state_of(self.entry)
        while (
            # One that waits already has a standard input, an empty one.
            run.piped is None
            and (worker := loaded.take(self.name, self.entry, run.mounts)) is not None
        ):
            if worker.seen != seen:
                worker.end(at_once=False)
                continue
            worker.tasks += 1
            task = worker.place.take_in(run, worker.tasks)
            if worker.process.give(task.told):
                return worker, task
            task.inputs.rename(run.inputs)  # it ended while it waited
            return_checkpoint(worker.place.root)
            worker.end()
        user = user_of(self.name, self.entry)
        place = Place.make(self.programs.folder, self.name, user, run.mounts)
        try:
            task, seen = place.take_in(run, 1), state_of(self.entry)
            command = self._command(place, run, task)
            if run.piped is not None:
                command = replace(command, stdin=run.piped.stdin, stay=False)
            process = start(command, self.programs.bytecode)
        except BaseException:
            place.remove()
            raise
        return Worker(self.name, self.entry, run.mounts, place, process, seen), task

    def _command(self, place: Place, run: Run, task: Task) -> Command:
        entry, threads, mounts = self.entry, self.programs.threads, run.mounts
        if entry.script:
            entry = running_script(entry, task.inputs, run.args)
        sandbox = None if entry.unconfined else bubblewrap()
        seen = place.show(mounts, linked=sandbox is None)
        real = (self.programs.folder, *mounts.values())
        overlays = overlays_of(entry, place.changes, place.root, real)
        name = login_name() if place.user is None else place.user.name
        env = {
            **_systems(Path(entry.command[0]).parent),
            "HOME": str(place.home),
            "USER": name,
            "LOGNAME": name,
            "PYTHONUNBUFFERED": "1",  # else progress comes late
            **({} if threads is None else {"OMP_NUM_THREADS": str(threads)}),
            **({} if self.programs.shard is None else {"ROOST_SHARD": self.programs.shard}),
            **(without_roost() if entry.unconfined else {}),
            **entry.env,
            **{f"ROOST_{name.upper()}": path for name, path in task.told.items()},
        }
        if sandbox is None:
            self._check_way(place)
            words = list(entry.command)
            where, user = entry.folder, place.user
        else:
            view = View(
                self.programs.hidden, place.root, (place.out, place.home), place.temporary, seen
            )
            words, where, user = sandbox.wrap(entry, place.user, view), "/", None
        return Command(words, env, where, entry.memory_mb, user, stay=entry.stay, overlays=overlays)

    def _check_way(self, place: Place) -> None:
        """Make sure that a user of its own can come to its files.

        Raises:
            ImageRefused: a folder on the way is closed to others.
        """
        if place.user is None or place.user.uid == 0:
            return
        for folder in place.root.parents:
            if not folder.stat().st_mode & stat.S_IXOTH:
                raise ImageRefused(
                    f"program '{self.name}' would run as user {place.user.uid}, who may not enter "
                    f"{folder}: {missing() or 'it is unconfined, so name its user with --user'}"
                )


def _systems(first: Path) -> dict[str, str]:
    """Return the variables without which no program runs on this system, or finds its GPU.

    Args:
        first: Where commands are looked for first.
    """
    if sys.platform == "linux":
        return {"PATH": f"{first}:{_PATH}", "LANG": "C.UTF-8"}
    return {
        **{name: os.environ[name] for name in _NEEDED if name in os.environ},
        "PATH": os.pathsep.join([str(first), os.environ.get("PATH", os.defpath)]),
        "LANG": "en_US.UTF-8",
        "PYTHONUTF8": "1",  # else Windows prints in its code page, and fails at other letters
    }
