"""Repeating a simulated project's first tasks with only the packages of a device (PROG-097).

The simulation itself uses all of the author's packages, so its results do not depend on this check.
"""

import re
import threading
from bisect import bisect_left
from collections.abc import Callable, Collection, Iterator
from contextlib import closing, suppress
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from shutil import copy
from tempfile import mkdtemp
from typing import Final

from roost.client.errors import RoostError
from roost.projects.dependencies import Dependencies
from roost.proplet.guest.untrusted_dirs import remove_tree
from roost.simulation.config import SimulationConfig
from roost.simulation.declared_packages import InstalledPackages
from roost.simulation.file_sets import Files
from roost.simulation.runs.record import RunJournal
from roost.simulation.workers.interface import ClientResult, ClientTask, TaskControl, Workers
from roost.simulation.workers.local_workers import LocalWorkers
from roost.simulation.workers.spot_check import summarize_update
from roost.site.state_dir import StateDir
from roost.wire.notes import Note, NoteLike

_MISSING_MODULE: Final = re.compile(r"No module named '(\w+)'")


@dataclass(frozen=True)
class _Result:
    """A task's error message, or None on success, and the digest of its update, if any."""

    error: str | None
    update: object

    @classmethod
    def summarize(cls, result: ClientResult) -> "_Result":
        outcome = result.outcome
        return cls(outcome.message if outcome.reason else None, summarize_update(result))


class TaskRecorder:
    """Workers that store their first successful training task and evaluation task in a folder."""

    def __init__(self, workers: Workers, folder: Path) -> None:
        self._workers, self._folder, self._lock = workers, folder, threading.Lock()
        self.tasks = dict[bool, tuple[ClientTask, _Result]]()

    @property
    def capacity(self) -> int:
        """The number of tasks that may run concurrently."""
        return self._workers.capacity

    def run(self, task: ClientTask, control: TaskControl) -> ClientResult:
        """Run a task. See `Workers.run`."""
        result, is_training = self._workers.run(task, control), not task.args
        has_succeeded = not (result.outcome.reason or result.outcome.stopped)
        with self._lock, suppress(OSError):  # A full disk must not fail the task.
            if has_succeeded and task.inputs and is_training not in self.tasks:
                stored = replace(task, inputs=self._copy(task.inputs), state=self._copy(task.state))
                self.tasks[is_training] = stored, _Result.summarize(result)
        return result

    def close(self) -> None:
        """Stop all workers."""
        self._workers.close()

    def _copy(self, files: Files) -> Files:
        return {
            name: Path(copy(file, mkdtemp(dir=self._folder))) if isinstance(file, Path) else file
            for name, file in files.items()
        }


class DependencyCheck:
    """The search for the packages that a simulated project needs but does not declare.

    Args:
        simulation: The simulation.
        declared: The project's dependencies.
        folder: A temporary folder, which `close` deletes.
    """

    def __init__(self, simulation: SimulationConfig, declared: Dependencies, folder: Path) -> None:
        self._simulation, self._declared, self._folder = simulation, declared, folder
        self._recorder: TaskRecorder | None = None
        remove_tree(folder)
        folder.mkdir(parents=True)

    def record(self, workers: Workers) -> Workers:
        """Return the workers whose tasks the check repeats."""
        self._recorder = TaskRecorder(workers, self._folder)
        return self._recorder

    def close(self) -> None:
        """Delete the temporary folder."""
        remove_tree(self._folder)

    def run(self) -> Iterator[NoteLike]:
        """Repeat the recorded tasks, and yield the notes for the author."""
        try:
            yield from self._check(InstalledPackages(self._simulation.python))
        except (OSError, ValueError, RoostError) as error:
            yield Note.warning(f"cannot check for undeclared packages: {error}")

    def _check(self, packages: InstalledPackages) -> Iterator[NoteLike]:
        for text in packages.find_excluded_versions(self._declared):
            yield Note.warning(
                "this run did not test the required version, which devices may be "
                f"unable to install: {text}. Require the version that you use"
            )
        find_conflict = (
            None if packages.satisfy(self._declared) else self._simulation.sources.find_conflict
        )
        if find_conflict and (conflict := find_conflict()):
            yield Note.warning(f"this project cannot be sent to real devices: {conflict}")
        if not (hidden := packages.find_undeclared(self._declared.requirements)):
            return
        if self._recorder is None:
            yield "to check for undeclared packages, simulate without Ray"
            return
        for task, expected in self._recorder.tasks.values():
            repeat = partial(self._repeat, packages, task)
            while hidden and (needed := _find_needed(packages, repeat, hidden, expected)):
                name, is_fatal = needed
                hidden -= {name, *packages.find_closure([name])}
                effect = "fails" if is_fatal else "trains other tensors"
                fix = self._simulation.sources.requirement_hint.format(name)
                yield Note.warning(f"on a real device, this project {effect} without {name}; {fix}")

    def _repeat(
        self, packages: InstalledPackages, task: ClientTask, hidden: Collection[str]
    ) -> _Result:
        """Run a task in a new copy of the project, without some packages."""
        folder = Path(mkdtemp(dir=self._folder))
        try:
            python = packages.create_environment(folder / "env", hidden)
            simulation = replace(self._simulation, python=python, isolate=True, stay=False)
            site = StateDir(folder / "run")
            with closing(LocalWorkers(site, simulation, lambda _: None, RunJournal())) as workers:
                return _Result.summarize(workers.run(task, TaskControl(folder / "task")))
        finally:
            remove_tree(folder)


def _find_needed(
    packages: InstalledPackages,
    repeat: Callable[[Collection[str]], _Result],
    hidden: set[str],
    expected: _Result,
) -> tuple[str, bool] | None:
    """Return a hidden package that a task needs, and whether the task fails without it.

    Raises:
        RoostError: If the task also fails with all packages.
    """
    if (result := repeat(hidden)) == expected:
        return None
    module = _MISSING_MODULE.search(result.error or "")
    if module and len(providers := packages.find_providers(module[1]) & hidden) == 1:
        return providers.pop(), True
    if (control := repeat(())).error is not None:
        raise RoostError(f"a task fails when it is repeated: {control.error}")
    if not (is_fatal := result.error is not None) and control != expected:
        return None  # The task is not reproducible.

    def suffices(count: int) -> bool:
        trial = repeat(names[count:])
        return trial.error is None if is_fatal else trial == expected

    # In this order, no package becomes visible before its own dependencies.
    names = sorted(hidden, key=lambda name: (len(packages.find_closure([name])), name))
    return names[bisect_left(range(1, len(names)), 1, key=suffices)], is_fatal
