"""One worker on another machine, which runs tasks with that machine's `LocalWorkers`."""

import os
import sys
import tempfile
import threading
from collections.abc import Mapping
from contextlib import ExitStack, closing, suppress
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any, Final, Self

from roost.proplet.guest import Stopper
from roost.proplet.guest.untrusted_dirs import remove_tree
from roost.simulation.config import SimulationConfig
from roost.simulation.file_sets import in_memory
from roost.simulation.python_interpreter import ScriptInterpreter
from roost.simulation.runs.locks import is_running, lock_run
from roost.simulation.runs.record import RunJournal, RunRecord
from roost.simulation.script_output_files import device_changes_folder, layer_name
from roost.simulation.workers.device_files import changed_paths
from roost.simulation.workers.interface import ClientResult, ClientTask, TaskControl
from roost.simulation.workers.local_workers import LocalWorkers
from roost.site.state_dir import StateDir
from roost.train.project.project_sources import is_installed
from roost.wire.notes import Note, NoteLike

_FOLDER_PREFIX: Final = "roost-worker-"
_NODE_VARIABLES: Final = frozenset(
    {"HOME", "USER", "PATH", "PYTHONPATH", "LD_LIBRARY_PATH", "TMPDIR", "CUDA_VISIBLE_DEVICES"}
)


@dataclass(frozen=True)
class RemoteSetup:
    """The parts of a simulation and of the driver's process that a remote worker needs.

    Attributes:
        simulation: The simulation, as one worker runs it.
        folder: The driver's working directory.
        environ: The driver's variables that affect the result, including those that the code names.
    """

    simulation: SimulationConfig
    folder: Path
    environ: Mapping[str, str]

    @classmethod
    def capture(cls, simulation: SimulationConfig) -> Self:
        """Describe a simulation that this process drives."""
        names = {"OMP_NUM_THREADS", "PYTHONHASHSEED", *simulation.sources.strings()}
        environ = {name: os.environ[name] for name in (names & set(os.environ)) - _NODE_VARIABLES}
        # A node has its own packages, but may share the folders with the user's modules.
        folders = simulation.python.env.get("PYTHONPATH", "").split(os.pathsep)
        path = os.pathsep.join(folder for folder in folders if not is_installed(folder))
        python = ScriptInterpreter("", {"PYTHONPATH": path} if path else {})
        script = simulation.script.absolute()
        single = replace(simulation, script=script, python=python, workers=1, stay=False)
        return cls(single, Path.cwd(), {"OMP_NUM_THREADS": simulation.threads, **environ})


@dataclass(frozen=True)
class RemoteResult:
    """A task's result, with the worker's new notes and its reason for not reusing its process."""

    result: ClientResult
    notes: tuple[NoteLike, ...]
    isolation_reason: str | None


class RemoteWorker:
    """A worker that keeps nothing for a device. `poll` may be called while a task is running."""

    def __init__(self, setup: RemoteSetup) -> None:
        """Start the script's interpreter, in the driver's working directory if it exists here."""
        _remove_abandoned_folders()
        self._resources, self._running = ExitStack(), threading.Lock()
        root = Path(tempfile.mkdtemp(prefix=_FOLDER_PREFIX))
        self._resources.callback(remove_tree, root)
        self._resources.enter_context(lock_run(root / "run"))
        os.environ.update(setup.environ)
        os.chdir(setup.folder if setup.folder.is_dir() else root)
        simulation, sources = setup.simulation, setup.simulation.sources
        simulation = replace(
            simulation,
            python=ScriptInterpreter(sys.executable, simulation.python.env),
            sources=sources if _has_files(simulation) else replace(sources, folder=None),
        )
        self._site, self._notes = StateDir(root / "run"), list[NoteLike]()
        self._journal = RunJournal(record=RunRecord(is_small=False))
        workers = LocalWorkers(self._site, simulation, self._notes.append, self._journal)
        self._workers = self._resources.enter_context(closing(workers))
        self._stopper, self._progress = Stopper(), dict[str, Any]()

    def run(self, task: ClientTask, isolation_reason: str | None) -> RemoteResult:
        """Run a task. `isolation_reason` is set once any worker has found that reuse is unsafe."""
        self._journal.set_once(isolation_reason=isolation_reason)
        self._stopper, self._progress = Stopper(), {}
        folder = self._site.root / "tasks" / "current"
        with self._running:
            try:
                result = self._workers.run(task, TaskControl(folder, self._stopper, self._report))
                outputs, state = in_memory(result.outputs), in_memory(result.state)
            finally:
                remove_tree(folder)
                self._discard_files(layer_name(task.device, task.env))
        notes, self._notes[:] = tuple(self._notes), []
        result = replace(result, outputs=outputs, state=state)
        return RemoteResult(result, notes, self._journal.record.isolation_reason)

    def poll(self, *, stop: bool) -> dict[str, Any]:
        """Return the running task's progress, and stop the task if requested."""
        if stop:
            self._stopper.stop()
        return self._progress

    def close(self) -> None:
        """Stop the script, and delete this worker's files."""
        self._stopper.stop()
        with self._running:
            self._resources.close()

    def _report(self, progress: dict[str, Any]) -> None:
        self._progress = progress

    def _discard_files(self, layer: str) -> None:
        """Delete what the script wrote, or results would depend on where earlier tasks ran."""
        changes = device_changes_folder(self._site, layer)
        if file := next(changed_paths(changes), None):
            self._notes.append(
                Note.warning(
                    f"the script writes files, such as {file.name}, which are deleted after "
                    "each task on a cluster. If it reads them in later rounds, use `keep` instead"
                )
            )
        remove_tree(changes)
        remove_tree(self._site.root / "undo")


def _has_files(simulation: SimulationConfig) -> bool:
    """Return whether the sources' paths exist here, so that the script finds data beside them."""
    folder = simulation.sources.folder
    has_sources = folder and all((folder / name).is_file() for name in simulation.sources.files)
    return bool(has_sources) and simulation.script.is_file()


def _remove_abandoned_folders() -> None:
    """Delete the folders of workers that were killed."""
    for run in Path(tempfile.gettempdir()).glob(f"{_FOLDER_PREFIX}*/run"):
        with suppress(OSError):
            if not is_running(run):
                remove_tree(run.parent)
