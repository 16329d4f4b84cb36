"""The workers on this machine, which take the fastest route that equals a fresh process."""

import json
import sys
import threading
from collections.abc import Callable
from contextlib import suppress
from dataclasses import replace
from functools import partial
from itertools import count
from typing import Final

from roost.proplet.adapters.checkpoints import CheckpointWatch, ResumableKillError
from roost.proplet.guest import GuestOutcome
from roost.proplet.guest.output_capture import OnProgress
from roost.proplet.guest.process import WorkerLimits
from roost.proplet.runtimes.interface import RunRequest
from roost.protocol.round.privacy import DP_SGD
from roost.simulation.config import SimulationConfig
from roost.simulation.runs.record import RunJournal
from roost.simulation.script_output_files import device_changes_folder, layer_name
from roost.simulation.workers.device_files import changed_paths, rewind_or_save
from roost.simulation.workers.interface import ClientResult, ClientTask, TaskControl
from roost.simulation.workers.script_workers import ScriptWorkers
from roost.simulation.workers.shortcuts import (
    LayerNeededError,
    LoadedForks,
    ReusedWorkers,
    UnsafeShortcutError,
)
from roost.simulation.workers.spot_check import have_same_tensors
from roost.simulation.workers.staging import Execute, StagingArea
from roost.site.state_dir import StateDir
from roost.train.simulated.loaded_fork import LOAD_TIME_FILE
from roost.wire.notes import Note, NoteCallback

_SLOW_LOAD_S: Final = 0.2
_DIAGNOSTICS: Final = (".last", ".seeds")
"""The records with which `roost.train` detects training that repeats itself."""
_MAX_DIAGNOSES: Final = 10
"""The number of such comparisons after which workers that share loaded data skip them."""
_CHECK_GROWTH: Final = 10
"""Reuse is checked at training task 1, 10, 100 and so on."""


class LocalWorkers:
    """Isolated or reused processes of the script, behind the `Workers` interface.

    Args:
        site: A folder for the processes' files. It holds the run's `sources`.
        simulation: The simulation.
        note: Receives suggestions and warnings.
        journal: Stores what a resumed run must know.

    Attributes:
        scripts: The script's processes.
    """

    def __init__(
        self, site: StateDir, simulation: SimulationConfig, note: NoteCallback, journal: RunJournal
    ) -> None:
        self._site, self._simulation, self._note, self._journal = site, simulation, note, journal
        self.capacity = simulation.worker_count
        kept = site.root / "work" / "kept"
        self.scripts = ScriptWorkers(site, simulation, journal, kept, note)
        self._reused = ReusedWorkers(self.scripts, site.root / "work")
        self._staging = StagingArea(site.root / "work", kept)
        self._forks = LoadedForks(self.scripts)
        self._checking = threading.Lock()
        self._trainings, self._diagnoses, self._next_check = 0, 0, 1
        self._is_measured = self._should_fork = False
        self._is_read_only = True
        self._writes_files = any(changed_paths(site.root / "changes"))
        self._forked_seed: tuple[object] | None = None

    def run(self, task: ClientTask, control: TaskControl) -> ClientResult:
        """Run a task. See `Workers.run`."""
        result = self._run_diagnosed(task, control)
        self.scripts.isolation.watch.check()
        return result

    def _run_diagnosed(self, task: ClientTask, control: TaskControl) -> ClientResult:
        """Run a task, with its device's diagnostic records only while they are compared."""
        notes = {name: text for name, text in task.state.items() if name.endswith(_DIAGNOSTICS)}
        if not self.scripts.is_diagnosed:
            result = self._run(task, control)
            if notes and not task.args and (self._trainings or self._forked_seed):
                self._diagnoses += 1
                self.scripts.is_diagnosed = self._diagnoses >= _MAX_DIAGNOSES
            return result
        state = {name: content for name, content in task.state.items() if name not in notes}
        result = self._run(replace(task, state=state), control)
        return replace(result, state={**notes, **result.state})

    def _run(self, task: ClientTask, control: TaskControl) -> ClientResult:
        run = partial(self._staging.run, task, control)
        is_ordinary = bool(task.inputs) and DP_SGD not in _hyperparams(task)
        if not is_ordinary or self._simulation.isolate or self._simulation.is_summed:
            result = run(self._execute_isolated)
            if self._simulation.is_reusable and not self._writes_files:
                self._writes_files = any(
                    changed_paths(device_changes_folder(self._site, task.device))
                )
            return result
        if self._simulation.is_reusable:
            try:
                if (reused := self._run_reused(task, control)) is not None:
                    return reused
            except LayerNeededError:
                self._writes_files = True
                return self._run(task, control)
            except UnsafeShortcutError as error:
                self._fall_back(str(error))
            self._reused.close()
            return run(self._execute_isolated)
        return self._run_forked(task, control)

    def _run_forked(self, task: ClientTask, control: TaskControl) -> ClientResult:
        """Run a task in its own process, which is forked after loading if that is safe."""
        run = partial(self._staging.run, task, control)
        changes, seed = (
            device_changes_folder(self._site, layer_name(task.device, task.env)),
            _hyperparams(task).get("seed"),
        )
        is_blank = not any(changed_paths(changes))  # Otherwise it may load its own files.
        with self._checking:
            if self._should_fork and is_blank and not task.args:
                return self._check_forks(self._quiet_run(task, control), seed)
        may_fork = is_blank and self._forked_seed == (seed,)
        if may_fork and self._is_read_only and not (self.scripts.stays or changes.exists()):
            with suppress(UnsafeShortcutError):
                return run(self._forks.execute_read_only)
            self._is_read_only = False
        result = run(partial(self._execute_isolated, may_fork=may_fork))
        if not task.args:
            self._measure_loading(result)
        return result

    def close(self) -> None:
        """Stop all processes."""
        self._forks.close()
        self._reused.close()
        self.scripts.close()

    def _run_reused(self, task: ClientTask, control: TaskControl) -> ClientResult | None:
        """Run a task on a reused worker. Return None if the run has fallen back to isolation."""
        run = partial(self._staging.run, task, control)
        with self._checking:  # No result may count before the first check.
            if self._journal.record.isolation_reason is not None:
                return None
            self._trainings += not task.args
            if self._trainings >= self._next_check and not task.args:
                return self._check_reuse(task, control)
        result = run(self._execute_reused)
        if result.outcome.reason is None or control.stopper.stopped:
            return result
        return self._compare(result, self._quiet_run(task, control))

    def _check_reuse(self, task: ClientTask, control: TaskControl) -> ClientResult:
        """Run a task on a worker that has served another device, and in a fresh process."""
        run = self._quiet_run(task, control)
        primed = None
        if self._next_check == 1:
            devices = self._simulation.proplets
            other = devices[devices.index(task.device) - 1]
            primed = run(partial(self._execute_reused, shard_of=other))
        result = self._compare(run(self._execute_reused), run)
        if not any(r and (r.outcome.reason or r.outcome.stopped) for r in (primed, result)):
            self._next_check *= _CHECK_GROWTH
        return result

    def _quiet_run(
        self, task: ClientTask, control: TaskControl
    ) -> Callable[[Execute], ClientResult]:
        """Return a function that runs a task for a check, whose repeated output is not logged."""
        return partial(self._staging.run, task, replace(control, on_output=lambda _lines: None))

    def _compare(
        self, reused: ClientResult, run: Callable[[Execute], ClientResult]
    ) -> ClientResult:
        """Return a reused worker's result, or a fresh process's failure.

        Raises:
            UnsafeShortcutError: If reuse changed the result.
        """
        fresh = run(self._execute_fresh)
        if fresh.outcome.reason or fresh.outcome.stopped:
            return fresh
        if reused.outcome.reason:
            raise UnsafeShortcutError(f"it fails in a reused one: {reused.outcome.message}")
        if have_same_tensors(reused, fresh):
            return reused
        again = run(self._execute_fresh)
        if have_same_tensors(fresh, again):
            reason = "a reused one gave other tensors, so some library keeps state between clients"
            if self._next_check > 1:
                reason += ". Earlier rounds may be affected: repeat the run with --isolate"
            raise UnsafeShortcutError(reason)
        if not again.outcome.stopped:
            self._next_check = sys.maxsize
            self._note(
                Note.warning(
                    "two fresh processes gave different tensors for the same task, so this run is "
                    "not reproducible and the reuse of workers cannot be checked. Seed every "
                    "generator with fl.seed() and use deterministic GPU kernels, or pass --isolate"
                )
            )
        return again  # The device's files are from this run.

    def _execute_reused(
        self,
        device: str,
        run: RunRequest,
        limits: WorkerLimits,
        on_progress: OnProgress,
        shard_of: str | None = None,
    ) -> GuestOutcome:
        layer = self._layer_for_reuse(device, run)
        return self._reused.execute(shard_of or device, run, limits, on_progress, layer)

    def _execute_fresh(
        self, device: str, run: RunRequest, limits: WorkerLimits, on_progress: OnProgress
    ) -> GuestOutcome:
        layer = self._layer_for_reuse(device, run)
        return self.scripts.run_once(device, run, limits, on_progress, layer=layer)

    def _layer_for_reuse(self, device: str, run: RunRequest) -> str | None:
        """Return a task's rewound layer, or None as long as the script has written no files."""
        if not self._writes_files:
            return None
        if not self._rewind(device, run):
            raise UnsafeShortcutError("its files cannot be copied; check the disk space")
        return layer_name(device, run.env)

    def _rewind(self, device: str, run: RunRequest) -> bool:
        """Undo a task's earlier runs in its layer, and return whether the next can be undone."""
        layer = layer_name(device, run.env)
        changes = device_changes_folder(self._site, layer)
        can_undo = rewind_or_save(changes, self._site.root / "undo" / layer / run.task_id)
        if not can_undo:
            self._journal.set_once(restart_reason=f"the files of {device} could not be copied")
        return can_undo

    def _fall_back(self, reason: str) -> None:
        if self._journal.set_once(isolation_reason=reason):
            self._note(Note.warning(f"the script now gets a fresh process for each task: {reason}"))

    def _check_forks(self, run: Callable[[Execute], ClientResult], seed: object) -> ClientResult:
        """Run a task normally, and fork after loading from now on if that gives the same result."""
        self._should_fork, forked = False, None
        with suppress(UnsafeShortcutError):
            forked = run(self._forks.execute)
        fresh = run(self._execute_isolated)
        if forked is not None and have_same_tensors(forked, fresh):
            self._forked_seed = (seed,)
        else:
            self._forks.close()
        return fresh

    def _measure_loading(self, result: ClientResult) -> None:
        """Decide from the first fresh training process whether its data loading is slow."""
        times, total_s = result.outputs.get(LOAD_TIME_FILE), result.outcome.usage.cpu_s
        if self._is_measured or not (isinstance(times, bytes) and total_s):
            return
        self._is_measured = True
        common_s, load_s = json.loads(times)
        sources = self._simulation.sources
        self._should_fork = (
            sys.platform == "linux"
            and not (self.scripts.isolation.copies and self.scripts.stays)
            and common_s > _SLOW_LOAD_S
            and not sources.mention(rb"ROOST_")
        )
        if load_s > max(_SLOW_LOAD_S, total_s / 2) and not sources.uses_cache:
            self._note(
                f"the script spends {load_s:.1f} of a client's {total_s:.1f} CPU seconds before "
                "the round; for a faster simulation, put `@fl.cache` above the function that "
                "loads its data"
            )

    def _execute_isolated(
        self,
        device: str,
        run: RunRequest,
        limits: WorkerLimits,
        on_progress: OnProgress,
        *,
        may_fork: bool = False,
    ) -> GuestOutcome:
        """Run a task in the device's own process, again if it is killed after a checkpoint."""
        self._rewind(device, run)
        (checkpoint := run.out.with_name("checkpoint")).mkdir()
        run = replace(run, checkpoint=checkpoint)
        for kills in count():
            watch = CheckpointWatch.start(checkpoint)
            request_fork = self._forks.request_fork if may_fork and not kills else None
            ended = self.scripts.run(device, run, limits, on_progress, request_fork)
            if request_fork and ended.reason and not self._forks.request_fork:
                self._rewind(device, run)
                continue  # The loaded process was killed.
            with suppress(ResumableKillError):
                ended = watch.raise_if_resumable(ended, kills)
                break
        return ended


def _hyperparams(task: ClientTask) -> dict[str, object]:
    return dict(json.loads(task.env.get("HYPERPARAMS") or "{}"))
