"""`roost try --debug`: capturing one device's task, and running it in the terminal."""

import os
import shlex
import shutil
import threading
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from typing import Final

from roost.client.errors import RoostError, UsageError
from roost.coordinator.core.planning.client_sampling import sample_uniformly, sampling_id, seed_of
from roost.proplet.guest import GuestOutcome
from roost.proplet.guest.cross_platform_process import environ_without_roost
from roost.proplet.guest.untrusted_dirs import remove_tree
from roost.proplet.runtimes.interface import RunRequest
from roost.proplet.runtimes.program.foreground import run_in_foreground, write_env_file
from roost.proplet.runtimes.program.process import Command
from roost.protocol.task.report import FailureReason
from roost.simulation.config import SimulationConfig
from roost.simulation.file_sets import write_files
from roost.simulation.script_output_files import device_changes_folder, layer_name
from roost.simulation.simulated_site import TaskObserver
from roost.simulation.workers.interface import ClientResult, ClientTask, TaskControl, Workers
from roost.simulation.workers.script_workers import stage_task
from roost.simulation.workers.staging import run_request
from roost.site.reporting import Reporter
from roost.site.state_dir import StateDir
from roost.train.tasks import DIAGNOSED_VARIABLE
from roost.wire.ids import derive_id
from roost.wire.name_lists import abbreviate_names

_CAPTURE_S: Final = 150.0


class DebugSession(TaskObserver):
    """An observer that ends a simulation at one round, and saves one device's task of it.

    Args:
        site: The simulation's state folder.
        simulation: The simulation.
        number: The round, or None for the first in which the device trains.
        device: The device's number, or None for the first device of the round.

    Raises:
        UsageError: If that device does not train in that round.
    """

    def __init__(
        self, site: StateDir, simulation: SimulationConfig, number: int | None, device: int | None
    ) -> None:
        self._site, self._folder = site, site.root / "debug"
        self._number, self.device = _find_target(simulation, number, device)
        self._round_id = _round_id(simulation, self._number)
        self._lock = threading.Lock()
        self._is_reached, self._captured = False, threading.Event()
        self._saved: tuple[str, RunRequest] | None = None

    def wrap(self, workers: Workers) -> Workers:
        """Return workers that report the driver's tasks to this session."""
        return _ObservedWorkers(workers, self)

    def intercept(self, task: ClientTask, fetch: Callable[[], RunRequest]) -> bool:
        """Fail all tasks of the chosen round, after saving the chosen device's."""
        if task.task_id != derive_id(self._round_id, task.device):
            return False
        self._is_reached = True
        if task.device == self.device:
            self._saved = None
            try:
                self._save(task.device, fetch())
            except OSError:
                pass  # `has_task` is False, so the round's failure is reported.
            finally:
                self._captured.set()
        return True

    def on_failure(self, task: ClientTask, run: RunRequest) -> None:
        """Save a failed task, in case the simulation does not reach the chosen round."""
        if not self._is_reached:
            self._save(task.device, run)

    def has_task(self) -> bool:
        """Return whether there is a task to debug, once the simulation has failed."""
        if self._is_reached:
            self._captured.wait(_CAPTURE_S)
        return self._saved is not None

    def run(self, out: Reporter) -> int:
        """Run the saved task in this terminal, and return the script's exit code.

        Raises:
            RoostError: If no task was saved.
        """
        if self._saved is None:
            raise RoostError(f"the simulation ended before round {self._number}")
        workers = self.workers
        (device, run), entry = self._saved, workers.entry
        env = {**entry.env, **workers.device_environment(device, stage_task(run))}
        env["ROOST_KEPT"] = str(self._site.root / "kept")
        env.pop(DIAGNOSED_VARIABLE, None)
        write_env_file(env_file := self._folder / "task.env", env)
        if self._is_reached:
            out.note(f"debugging round {self._number} on {device}")
        else:
            out.note(f"task {run.task_id} failed before round {self._number}; debugging it instead")
        out.note(
            f"To repeat it in an IDE, run the module `{shlex.join(entry.command[2:])}` with the "
            f"variables in {os.path.relpath(env_file)}"
        )
        view = workers.open_view(layer_name(device, run.env))
        env = {**environ_without_roost(), **env, **workers.isolation.env, **view.env}
        try:
            code = run_in_foreground(
                Command(entry.command, env, entry.folder, 0, overlays=view.overlays)
            )
        finally:
            view.close(save=True)
            workers.isolation.close()
        changes = os.path.relpath(device_changes_folder(self._site, device))
        out.note(f"the script exited with code {code}; the device's files are in {changes}")
        return code

    def _save(self, device: str, run: RunRequest) -> None:
        with self._lock:
            remove_tree(self._folder)
            inputs = Path(shutil.copytree(run.inputs, self._folder / "in"))
            saved = replace(run, inputs=inputs, out=self._folder / "out", checkpoint=None)
            self._saved = device, saved


class _ObservedWorkers:
    """The driver's workers, with a debug session that sees each task."""

    def __init__(self, workers: Workers, session: DebugSession) -> None:
        self._workers, self._session, self.capacity = workers, session, workers.capacity

    def run(self, task: ClientTask, control: TaskControl) -> ClientResult:
        def fetch() -> RunRequest:
            run = run_request(task, control.folder / "debug")
            write_files(run.inputs, task.inputs)
            return run

        if self._session.intercept(task, fetch):
            return ClientResult(GuestOutcome(FailureReason.INTERNAL, "stopped for debugging"))
        result = self._workers.run(task, control)
        if result.outcome.reason is not None:
            self._session.on_failure(task, fetch())
        return result

    def close(self) -> None:
        self._workers.close()


def _round_id(simulation: SimulationConfig, number: int) -> str:
    return derive_id(simulation.experiment_id, f"{number:04d}")


def _find_target(
    simulation: SimulationConfig, number: int | None, device: int | None
) -> tuple[int, str]:
    """Return the round and the device to debug, given either, both or neither.

    Raises:
        UsageError: If one does not exist, or the device is not sampled.
    """
    if number is not None and number > simulation.rounds:
        raise UsageError(
            f"--debug-round must be at most --rounds ({simulation.rounds}), got {number}"
        )
    if device is not None and device > simulation.devices:
        raise UsageError(
            f"--debug-device must be at most --devices ({simulation.devices}), got {device}"
        )
    devices, wanted = tuple(simulation.proplets), f"proplet-{device}"
    for candidate in [number] if number else range(1, simulation.rounds + 1):
        round_id = sampling_id(_round_id(simulation, candidate), seed_of(simulation.hyperparams))
        sampled = sample_uniformly(devices, simulation.devices_per_round, round_id)
        if device is None or wanted in sampled:
            return candidate, sampled[0] if device is None else wanted
    numbers = abbreviate_names([name.rpartition("-")[2] for name in sampled])
    where = f"round {number}" if number else f"any of the {simulation.rounds} rounds"
    raise UsageError(
        f"device {device} is not sampled in {where}; round {candidate} has devices {numbers}"
    )
