"""Running a training script as any simulated device, with that device's shard, files and state."""

import json
import os
import sys
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from importlib.util import find_spec
from os import environ, pathsep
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
from roost.proplet.runtimes.program.layers import SEPARATE_VARIABLE
from roost.proplet.runtimes.program.overlay_filesystem import (
    NO_OVERLAYS,
    OverlayMounts,
    prepare_overlays,
)
from roost.proplet.runtimes.program.permission_hints import hub_hint
from roost.proplet.runtimes.program.process import DONE
from roost.proplet.runtimes.program.project_staging import import_path
from roost.proplet.runtimes.program.sandbox_mounts import SYSTEM_DIR_NAMES
from roost.proplet.runtimes.program.workspace import describe_task
from roost.protocol.task.report import FailureReason, Usage
from roost.protocol.task.stderr_summary import find_error_line
from roost.simulation.config import MAX_STAYING_DEVICES, SimulationConfig, code_folder
from roost.simulation.file_sets import write_files
from roost.simulation.frozen_configuration import FrozenConfiguration
from roost.simulation.isolation.file_isolation import FileIsolation
from roost.simulation.isolation.folder_copies import CopyPool, FolderCopy
from roost.simulation.runs.record import SOURCES_FOLDER, RunJournal
from roost.simulation.runs.settings import configuration_files
from roost.simulation.script_output_files import (
    device_changes_folder,
    layer_name,
    shared_cache_folders,
    writable_root_folders,
)
from roost.simulation.workers.import_server import start_fork_server
from roost.simulation.workers.script_process import RequestFork, ScriptProcess
from roost.simulation.workers.transcript import Transcript
from roost.site.state_dir import StateDir
from roost.train.diagnostics.shard_agreement import UNPARTITIONED_VARIABLE
from roost.train.output.progress_output import TRANSCRIPT_VARIABLE
from roost.train.project.project_sources import ORIGIN_VARIABLE, SOURCES_VARIABLE
from roost.train.reused_worker import REUSE_VARIABLE
from roost.train.simulated.private_copy import COPY_VARIABLE
from roost.train.simulated.site_permissions import PERMISSIONS_VARIABLE
from roost.wire.notes import NoteCallback

_MB: Final = 1024 * 1024
_DISPLAY_VARIABLES: Final = ("DISPLAY", "WAYLAND_DISPLAY")
_PROPLET_MB: Final = 60
"""The memory that a separate device needs in addition to its script."""
_USABLE_MEMORY: Final = 0.8
_PARTITIONING: Final = rb"\bshard\b|\bpartition\(\)|ROOST_SHARD|PROPLET_ID"
_PER_ROUND: Final = rb"\b(round_number|version|seed)\(\)"
"""Calls whose results a process may carry from an evaluation into a later round."""


@dataclass(frozen=True)
class DeviceView:
    """A process's view of its device's files: overlays and their work directory, or a copy."""

    overlays: OverlayMounts = NO_OVERLAYS
    work: Path | None = None
    copy: FolderCopy | None = None
    pool: CopyPool | None = None

    @property
    def env(self) -> dict[str, str]:
        """The variables that lead the process to its copy."""
        return {COPY_VARIABLE: str(self.copy.root), SEPARATE_VARIABLE: "1"} if self.copy else {}

    def close(self, *, save: bool = False) -> None:
        """Release the view after its process has exited. `save` stores a copy's changes."""
        if self.copy and self.pool:
            if save:
                self.copy.save()
            with suppress(OSError):  # The copy is not used again.
                if not save:
                    self.copy.scan()
                self.pool.release(self.copy)
        if self.work:
            with suppress(OSError):  # The next simulation removes it.
                remove_tree(self.work)


@dataclass(frozen=True)
class ScriptWorker:
    """A script's process, its view of the files and the name of its layer."""

    process: ScriptProcess
    view: DeviceView
    layer: str | None = None

    def stop(self, *, save: bool = False) -> None:
        """Kill the process, and close its view."""
        self.process.close()
        self.view.close(save=save)


class ScriptWorkers:
    """The processes that run a simulation's script.

    Each task gets a new fork of an interpreter that has only imported the script's libraries. In a
    small simulation, a device may instead keep its process, as with `roost program allow --stay`.

    Args:
        site: The simulation's state folder.
        simulation: The simulation.
        journal: The run's record.
        kept: The folder for the devices' state.
        note: Receives warnings.

    Attributes:
        entry: The script's command line, directory and overlays.
        is_diagnosed: Whether scripts may skip their checks for common mistakes.
        configuration: The configuration files that the script sees.
        isolation: The means by which devices get their own files.
    """

    def __init__(
        self,
        site: StateDir,
        simulation: SimulationConfig,
        journal: RunJournal,
        kept: Path,
        note: NoteCallback,
    ) -> None:
        self._site, self._simulation, self._journal = site, simulation, journal
        self._waiting: dict[str, ScriptWorker] = {}
        self.is_diagnosed = False
        if simulation.devices > MAX_STAYING_DEVICES or simulation.is_reusable:
            journal.set_once(is_small=False)
        remove_tree(site.root / "work")
        for folder in (kept, site.root / "work"):
            folder.mkdir(parents=True, exist_ok=True)
        self.entry = _program_entry(site, simulation, kept)
        spec = find_spec("roost.proplet.worker.overlays")
        self._mount_module = spec and spec.origin
        self.configuration = FrozenConfiguration(site.root, configuration_files(simulation))
        work = Path(mkdtemp(dir=site.root / "work"))
        overlays = prepare_overlays(self.entry, work / "changes", work, ())
        self.isolation = FileIsolation(
            simulation,
            self.entry,
            overlays,
            self.configuration,
            work.parent,
            note,
            may_stay=self.stays,
        )
        env = {**environ_without_roost(), **self.entry.env, **self.isolation.env}
        within = Path(simulation.sources.entry).parent
        env[SOURCES_VARIABLE] = str(site.root / SOURCES_FOLDER / within)
        for name in _DISPLAY_VARIABLES:  # A plot window would block each task until it is closed.
            env.pop(name, None)
        # macOS system libraries are not fork-safe.
        if sys.platform != "linux" or environ.get("ROOST_IMPORT_AHEAD") == "0":
            env["ROOST_IMPORT_AHEAD"] = "0"
        if simulation.devices > 1 and not simulation.sources.mention(_PARTITIONING):
            env[UNPARTITIONED_VARIABLE] = "1"
        if simulation.is_debugging:
            env["ROOST_DEBUG"] = "skip"
        if simulation.sources.project:
            env[PERMISSIONS_VARIABLE] = _describe_permissions(site, simulation, journal)
        self._log = site.logs / "script.log"
        # A project's import path and permissions differ between runs.
        may_share = env.get("ROOST_IMPORT_AHEAD") != "0" and not simulation.sources.project
        self._server = start_fork_server(
            self.entry.command,
            env,
            self.entry.folder,
            self._log,
            shares_imports=may_share and simulation.shares_imports,
        )

    @property
    def stays(self) -> bool:
        """Whether each device keeps its process between tasks."""
        stay, may_fit = self._simulation.stay, self._journal.record.is_small is not False
        return may_fit and sys.platform == "linux" if stay is None else stay

    def variables(self, device: str) -> dict[str, str]:
        """Return a device's variables, named like a task's paths."""
        total = self._simulation.devices
        is_partitioned = total > 1 or self._simulation.is_pooled
        shard = {"shard": f"{device.rpartition('-')[2]}/{total}"} if is_partitioned else {}
        return {**shard, "diagnosed": "1"} if self.is_diagnosed else shard

    def device_environment(self, device: str, paths: dict[str, str]) -> dict[str, str]:
        """Return the variables that give a script its device's shard and its task's paths."""
        return {
            f"ROOST_{name.upper()}": text for name, text in (paths | self.variables(device)).items()
        }

    def open_view(self, layer: str | None, *, is_reused: bool = False) -> DeviceView:
        """Return a new process's view of its device's files.

        Args:
            layer: The name of the layer that stores its changes, or None to discard them.
            is_reused: Whether the process will serve other devices too.
        """
        changes = device_changes_folder(self._site, layer) if layer else None
        if pool := self.isolation.copies:
            return DeviceView(copy=pool.acquire(changes, is_pinned=not is_reused), pool=pool)
        work = Path(mkdtemp(dir=self._site.root / "work"))
        overlays = prepare_overlays(self.entry, changes or work / "changes", work, ())
        return DeviceView(self.configuration.add_to(overlays), work)

    def run(
        self,
        device: str,
        run: RunRequest,
        limits: WorkerLimits,
        on_progress: OnProgress,
        request_fork: RequestFork | None = None,
    ) -> GuestOutcome:
        """Run a task in its device's own process. A device runs only one task at a time.

        Raises:
            OSError: If the task's files cannot be written.
        """
        paths, layer = stage_task(run), layer_name(device, run.env)
        worker = self._waiting.pop(device, None)
        if worker is not None and not (worker.layer == layer and worker.process.assign_task(paths)):
            worker.stop()
            worker = None
        env = self.device_environment(device, paths)
        if (arguments := self._simulation.arguments) and self._simulation.isolate:
            env["ROOST_ARGUMENTS"] = json.dumps(arguments.for_task(run.args, run.env))  # for tuning
        worker = worker or self.start(env, layer, request_fork, stay=self.stays)
        outcome = self.supervise(worker, run, limits, on_progress)
        needed_mb = self._simulation.devices * ((outcome.usage.memory_mb or 0) + _PROPLET_MB)
        if self._journal.record.is_small is None:
            self._journal.set_once(is_small=needed_mb <= _USABLE_MEMORY * total_memory_mb())
        if worker.process.is_running and self.stays:
            self._waiting[device] = worker
            self._record_process_state(run)
        elif worker.process.is_running:
            worker.stop()
        return outcome

    def run_once(
        self,
        device: str,
        run: RunRequest,
        limits: WorkerLimits,
        on_progress: OnProgress,
        request_fork: RequestFork | None = None,
        layer: str | None = None,
    ) -> GuestOutcome:
        """Run a task in a new process. Without a layer, the files that it writes are discarded."""
        env = self.device_environment(device, stage_task(run))
        worker = self.start(env, layer, request_fork, stay=False)
        return self.supervise(worker, run, limits, on_progress)

    def supervise(
        self, worker: ScriptWorker, run: RunRequest, limits: WorkerLimits, on_progress: OnProgress
    ) -> GuestOutcome:
        """Wait for a worker's task, and stop the worker unless it waits for another.

        The sink of `limits` receives the script's output as readable lines.
        """
        is_waiting, copy_root = False, worker.view.env.get(COPY_VARIABLE)
        try:
            with OutputCapture(run.stdout, run.limits.stdout_mb * _MB, on_progress) as output:
                transcript = Transcript(output.write, limits.sink)
                ended = worker.process.supervise(replace(limits, sink=transcript.write))
                transcript.flush()
            result = ended.final_message or {}
            is_waiting = result.get("kind") == DONE and ended.killed is None
        finally:
            if not (is_waiting and worker.process.is_running):
                worker.stop(save=True)
            elif worker.view.copy:
                worker.view.copy.save()
        if not result and ended.killed is None:
            message = f"the process that preloads the script's imports exited; see {self._log}"
            return GuestOutcome(FailureReason.INTERNAL, message)
        if is_waiting:
            usage = Usage(wall_s=ended.wall_s, memory_mb=result["peak_kb"] / 1024)
            return GuestOutcome(None, stderr_tail=output.tail(), usage=usage)
        disk_mb = disk_available_mb(run.out)
        outcome = OutcomeClassifier(
            self.entry, run.limits, run.wall_s, run.out, ended, output, disk_mb
        ).outcome()
        if attached := self._simulation.sources.attachments:
            outcome = add_hub_hint(outcome, [m.name for m in attached.manifest.repositories])
        if copy_root:  # A traceback should name the files that the user can edit.
            return replace(outcome, stderr_tail=outcome.stderr_tail.replace(f'"{copy_root}/', '"/'))
        return outcome

    def close(self) -> None:
        """Stop all processes."""
        self._server.close()
        while self._waiting:
            self._waiting.popitem()[1].stop()
        self.configuration.close()
        self.isolation.close()

    def start(
        self,
        env: dict[str, str],
        layer: str | None = None,
        request_fork: RequestFork | None = None,
        *,
        stay: bool,
    ) -> ScriptWorker:
        """Start a process.

        Args:
            env: Its task's variables.
            layer: The name of its writable layer, or None to discard its changes.
            request_fork: Its source, or None for the server that has only imported libraries.
            stay: Whether it may request further tasks.
        """
        view = self.open_view(layer, is_reused=REUSE_VARIABLE in env)
        overlays = view.overlays
        mounts = self._describe_mounts(overlays)
        if layer and REUSE_VARIABLE in env:
            env = {**env, "ROOST_MOUNTS": json.dumps(mounts)}
        if any(Path(self.entry.folder).is_relative_to(mount[0]) for mount in overlays.mounts):
            env = {**env, SEPARATE_VARIABLE: "1"}
        job = {"env": {**env, **view.env, TRANSCRIPT_VARIABLE: "1"}, **mounts}
        process = ScriptProcess(request_fork or self._server.request, job, stay=stay)
        return ScriptWorker(process, view, layer)

    def reassign(
        self, worker: ScriptWorker, paths: dict[str, str], layer: str | None
    ) -> ScriptWorker | None:
        """Give a reused worker a task and its layer. Return None if the worker has exited."""
        if copy := worker.view.copy:
            copy.load(device_changes_folder(self._site, layer) if layer else None)
            worker = replace(worker, layer=layer)
        elif layer or worker.layer:
            worker.view.close()
            worker = ScriptWorker(worker.process, self.open_view(layer), layer)
            paths = {**paths, "mounts": json.dumps(self._describe_mounts(worker.view.overlays))}
        if worker.process.assign_task(paths):
            return worker
        worker.stop()
        return None

    def _describe_mounts(self, overlays: OverlayMounts) -> dict[str, object]:
        return {
            "overlays": overlays.mounts,
            "passthrough": overlays.passthrough,
            "mount_module": self._mount_module,
        }

    def _record_process_state(self, run: RunRequest) -> None:
        """Record that a waiting process has variables which a resumed run could not restore."""
        if "ROUND_ID" in run.env and (not run.args or self._simulation.sources.mention(_PER_ROUND)):
            self._journal.set_once(
                restart_reason="its devices keep variables between rounds, which no checkpoint "
                "holds (--no-stay avoids that)"
            )


def add_hub_hint(outcome: GuestOutcome, models: Sequence[str]) -> GuestOutcome:
    """End a failed task's traceback with the fix, if it did not find a listed base model."""
    is_relevant = models and outcome.reason is FailureReason.EXIT_CODE
    if is_relevant and (hint := hub_hint(find_error_line(outcome.stderr_tail), tuple(models))):
        return replace(outcome, stderr_tail=f"{outcome.stderr_tail.rstrip()} ({hint})\n")
    return outcome


def stage_task(run: RunRequest) -> dict[str, str]:
    """Create a task's description and output directory, and return its paths as in PROG-040."""
    try:
        with os.scandir(run.out) as entries:
            for entry in entries:
                os.unlink(entry)  # noqa: PTH108 - not a Path
    except OSError:
        remove_tree(run.out)
        run.out.mkdir()
    file = run.out.with_name("task.json")
    # On ext4, replacing the content of a file by emptying it first would write it to disk.
    with os.fdopen(os.open(file, os.O_WRONLY | os.O_CREAT, 0o666), "wb", buffering=0) as stream:
        stream.truncate(stream.write(describe_task(run).encode()))
    paths = {"task": file, "in": run.inputs, "out": run.out, "checkpoint": run.checkpoint or ""}
    return {name: str(path) for name, path in paths.items()}


def _describe_permissions(site: StateDir, simulation: SimulationConfig, journal: RunJournal) -> str:
    """Return the arguments of `SitePermissions` for a project, as JSON."""
    system = (*SYSTEM_DIR_NAMES, "dev", "proc", "run", "System", "Library")
    own = site.root, code_folder(site.root)
    visible = [*(f"/{name}" for name in system), *own, *(path.resolve() for path in own)]
    if attached := simulation.sources.attachments:
        visible += attached.paths.values()
    started, settings = journal.record.started, simulation.sources.settings
    return json.dumps({"visible": visible, "started": started, "settings": settings}, default=str)


def _place_script(site: StateDir, simulation: SimulationConfig) -> Path:
    """Write out the sources where they are missing, and return the script's path."""
    sources, code = simulation.sources, code_folder(site.root)
    if not (site.root / SOURCES_FOLDER).exists():
        write_files(site.root / SOURCES_FOLDER, sources.files)
    if sources.folder is not None:
        return simulation.script.absolute()
    remove_tree(code)
    write_files(code, sources.files)
    return code / sources.entry


def _program_entry(site: StateDir, simulation: SimulationConfig, kept: Path) -> ProgramEntry:
    """Describe a script that runs as it would from a shell, but with per-device writes.

    Without separate files, all devices would save to the same `best.pt`.
    """
    folder, script = simulation.working_folder(site.root), _place_script(site, simulation)
    python = Path(simulation.python.path).absolute()
    env = dict(simulation.python.env)
    if simulation.sources.project:
        paths = *import_path(folder), (environ | env).get("PYTHONPATH")
        env["PYTHONPATH"] = pathsep.join(filter(None, paths))
    if attached := simulation.sources.attachments:
        remove_tree(view := site.root / "attachments")
        attached.manifest.create_view(
            view, lambda sha256, at: at.symlink_to(attached.paths[sha256])
        )
        attached.manifest.link_files(view, folder)
        env |= attached.manifest.environment(view)
    overlaid = {folder, script.parent, Path.home(), *writable_root_folders()}
    if (origin := simulation.sources.origin) and origin.is_dir():  # A Ray node may lack it.
        env[ORIGIN_VARIABLE] = str(origin)
        overlaid.add(origin)
    return ProgramEntry(
        command=(str(python), "-m", "roost.train", str(script), *simulation.command_line),
        folder=str(folder),
        env={
            "ROOST_KEPT": str(kept),
            "ROOST_PUBLIC_SEEDS": "1",
            "OMP_NUM_THREADS": environ.get("OMP_NUM_THREADS", simulation.threads),
            # Fix the order of string sets, and so of any vocabulary built from them.
            "PYTHONHASHSEED": environ.get("PYTHONHASHSEED", "0"),
            "PYTHONUNBUFFERED": "1",  # Otherwise progress reports are delayed.
            **env,
        },
        write=(str(site.root), *map(str, shared_cache_folders(Path.home(), environ, folder))),
        overlay=tuple(map(str, overlaid)),
        unconfined=True,
    )
