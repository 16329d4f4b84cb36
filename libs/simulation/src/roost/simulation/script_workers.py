"""Running a training script as any simulated device, with that device's shard, files and state."""

import sys
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, replace
from importlib.util import find_spec
from os import environ
from pathlib import Path
from tempfile import mkdtemp
from typing import Final

from roost.proplet.device_resources import disk_available_mb, total_memory_mb
from roost.proplet.guest import GuestOutcome
from roost.proplet.guest.cross_platform_process import environ_without_roost
from roost.proplet.guest.output_capture import OnProgress, OutputCapture
from roost.proplet.guest.process import WorkerLimits
from roost.proplet.guest.untrusted_dirs import remove_tree
from roost.proplet.runtimes.interface import RunRequest
from roost.proplet.runtimes.program.config import ProgramEntry
from roost.proplet.runtimes.program.exit_classification import OutcomeClassifier
from roost.proplet.runtimes.program.overlay_filesystem import OverlayMounts, prepare_overlays
from roost.proplet.runtimes.program.process import DONE
from roost.proplet.runtimes.program.workspace import describe_task
from roost.protocol.task.report import FailureReason
from roost.simulation.config import MAX_STAYING_DEVICES, SimulationConfig
from roost.simulation.script_output_files import (
    device_changes_folder,
    shared_cache_folders,
    writable_root_folders,
)
from roost.simulation.script_process import ForkServerProcess, ScriptProcess
from roost.site.state_dir import StateDir

_MB: Final = 1024 * 1024
_DISPLAY_VARIABLES: Final = ("DISPLAY", "WAYLAND_DISPLAY")
_PROPLET_MB: Final = 60
"""The memory that a separate device needs in addition to its script."""
_USABLE_MEMORY: Final = 0.8


@dataclass(frozen=True)
class _Worker:
    """A script's process and the work directory of its overlays."""

    process: ScriptProcess
    work: Path

    def stop(self) -> None:
        self.process.close()
        with suppress(OSError):  # The next simulation removes it.
            remove_tree(self.work)


class ScriptWorkers:
    """The processes that run a simulation's script. A process never serves two devices.

    Each task gets a new fork of an interpreter that has only imported the script's libraries. In a
    small simulation, a device may instead keep its process, as with `roost program allow --stay`.

    Args:
        site: The simulation's state folder.
        simulation: The simulation.

    Attributes:
        entry: The script's command line, directory and overlays.
        is_small: Whether a process for every device would fit in memory. The first task decides.
    """

    def __init__(self, site: StateDir, simulation: SimulationConfig) -> None:
        self._site, self._simulation = site, simulation
        self._waiting: dict[str, _Worker] = {}
        self._is_measured = False
        self.is_small = simulation.devices <= MAX_STAYING_DEVICES
        self.entry = _program_entry(site, simulation)
        for folder in ("kept", "work"):
            (site.root / folder).mkdir(parents=True)
        spec = find_spec("roost.proplet.worker.overlays")
        self._mount_module = spec and spec.origin
        env = {**environ_without_roost(), **self.entry.env}
        for name in _DISPLAY_VARIABLES:  # A plot window would block each task until it is closed.
            env.pop(name, None)
        if sys.platform != "linux":  # macOS system libraries are not fork-safe.
            env["ROOST_IMPORT_AHEAD"] = "0"
        if simulation.is_debugging:
            env["ROOST_DEBUG"] = "skip"
        self._log = site.logs / "script.log"
        self._server = ForkServerProcess(self.entry.command, env, self._log)

    @property
    def stays(self) -> bool:
        """Whether each device keeps its process between tasks."""
        stay = self._simulation.stay
        return self.is_small and sys.platform == "linux" if stay is None else stay

    def device_environment(self, device: str, paths: dict[str, str]) -> dict[str, str]:
        """Return the variables that give a script its device's shard and its task's paths."""
        env = {f"ROOST_{name.upper()}": path for name, path in paths.items()}
        if (total := self._simulation.devices) > 1:
            env["ROOST_SHARD"] = f"{device.rpartition('-')[2]}/{total}"
        return env

    def create_overlays(self, device: str) -> tuple[OverlayMounts, Path]:
        """Return the mounts that give a process its device's files, and their work directory."""
        work = Path(mkdtemp(dir=self._site.root / "work"))
        changes = device_changes_folder(self._site, device)
        return prepare_overlays(self.entry, changes, work, ()), work

    def run(
        self,
        device: str,
        run: RunRequest,
        limits: WorkerLimits,
        on_progress: OnProgress,
        on_started: Callable[[], None],
    ) -> GuestOutcome:
        """Run a task to completion. A device runs only one task at a time.

        Raises:
            OSError: If the task's files cannot be written.
        """
        paths = stage_task(run)
        worker = self._waiting.pop(device, None)
        if worker is not None and not worker.process.assign_task(paths):
            worker.stop()
            worker = None
        worker = worker or self._start(device, paths)
        is_waiting = False
        try:
            on_started()
            with OutputCapture(run.stdout, run.limits.stdout_mb * _MB, on_progress) as output:
                ended = worker.process.supervise(replace(limits, sink=output.write))
            result = ended.final_message or {}
            self._measure(result.get("peak_kb", 0) / 1024)
            is_waiting = result.get("kind") == DONE and ended.killed is None and self.stays
        finally:
            if is_waiting:
                self._waiting[device] = worker
            else:
                worker.stop()
        if not result and ended.killed is None:
            message = f"the process that preloads the script's imports exited; see {self._log}"
            return GuestOutcome(FailureReason.INTERNAL, message)
        disk_mb = disk_available_mb(run.out)
        return OutcomeClassifier(
            self.entry, run.limits, run.wall_s, run.out, ended, output, disk_mb
        ).outcome()

    def close(self) -> None:
        """Stop all processes."""
        self._server.close()
        while self._waiting:
            self._waiting.popitem()[1].stop()

    def _start(self, device: str, paths: dict[str, str]) -> _Worker:
        overlays, work = self.create_overlays(device)
        job = {
            "env": self.device_environment(device, paths),
            "overlays": overlays.mounts,
            "passthrough": overlays.passthrough,
            "mount_module": self._mount_module,
        }
        return _Worker(ScriptProcess(self._server, job, stay=self.stays), work)

    def _measure(self, script_mb: float) -> None:
        """Decide from the first task's memory whether separate devices would fit."""
        if not self._is_measured:
            self._is_measured = True
            needed_mb = self._simulation.devices * (script_mb + _PROPLET_MB)
            self.is_small = self.is_small and needed_mb <= _USABLE_MEMORY * total_memory_mb()


def stage_task(run: RunRequest) -> dict[str, str]:
    """Create a task's description and output directory, and return its paths as in PROG-040."""
    remove_tree(run.out)
    run.out.mkdir()
    file = run.out.with_name("task.json")
    file.write_text(describe_task(run), encoding="utf-8")
    paths = {"task": file, "in": run.inputs, "out": run.out, "checkpoint": run.checkpoint or ""}
    return {name: str(path) for name, path in paths.items()}


def _program_entry(site: StateDir, simulation: SimulationConfig) -> ProgramEntry:
    """Describe a script that runs as it would from a shell, but with per-device writes.

    Without separate files, all devices would save to the same `best.pt`.
    """
    folder, script = Path.cwd(), simulation.script.absolute()
    python = Path(simulation.python.path).absolute()
    return ProgramEntry(
        command=(str(python), "-m", "roost.train", str(script), *simulation.args),
        folder=str(folder),
        env={
            "ROOST_KEPT": str(site.root / "kept"),
            "OMP_NUM_THREADS": environ.get("OMP_NUM_THREADS", simulation.threads),
            # Fix the order of string sets, and so of any vocabulary built from them.
            "PYTHONHASHSEED": environ.get("PYTHONHASHSEED", "0"),
            "PYTHONUNBUFFERED": "1",  # Otherwise progress reports are delayed.
            **simulation.python.env,
        },
        write=(str(site.root), *map(str, shared_cache_folders(Path.home(), environ, folder))),
        overlay=tuple(map(str, {folder, script.parent, Path.home(), *writable_root_folders()})),
        unconfined=True,
    )
