"""Execution of one simulated device's task, with the proplet's own adapters for files and sums."""

import threading
import time
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import cache
from itertools import count
from typing import Any, Final

from roost.agent.effects import Discard, SendOutputs
from roost.agent.events import OutputsSent
from roost.chassis.transfer.fetcher import RetainedFetcher
from roost.chassis.transfer.file_publisher import FilePublisher
from roost.chassis.transfer.transport import MqttTransport
from roost.client.mqtt.connection import BrokerConnection
from roost.proplet.adapters.checkpoints import (
    ResumableKillError,
    open_checkpoint,
    raise_if_resumable,
    remove_checkpoints,
)
from roost.proplet.adapters.data.mounts import Mounts
from roost.proplet.adapters.data.rules_file import MountRulesFile
from roost.proplet.adapters.input_fetching import InputFetcher, InputRequest
from roost.proplet.adapters.output_publisher import OutputPublisher
from roost.proplet.adapters.run_outcome import describe_missing_output
from roost.proplet.adapters.secure_sum.committee import CommitteeMember
from roost.proplet.adapters.secure_sum.key_store import SumKeys
from roost.proplet.adapters.secure_sum.masking import OutputMasker
from roost.proplet.adapters.secure_sum.plans import VerifiedPlanCache
from roost.proplet.adapters.secure_sum.replay_guard import ReplayGuard
from roost.proplet.adapters.simulated_slowdown import SimulatedSlowdown
from roost.proplet.adapters.stored_outputs import StoredOutputs
from roost.proplet.adapters.task_folders import TaskFolders
from roost.proplet.guest import GuestOutcome, Stopper
from roost.proplet.guest.process import WorkerLimits
from roost.proplet.guest.untrusted_dirs import remove_tree
from roost.proplet.runtimes.interface import RunRequest
from roost.protocol.task.outcome import AttemptOutcome
from roost.protocol.task.proplet_requests import StartTask
from roost.protocol.task.report import FailureReason, ReportStatus
from roost.simulation.config import SimulationConfig
from roost.simulation.workers.script_workers import ScriptWorkers
from roost.site.state_dir import StateDir

_FETCH_S: Final = 120.0
_PROGRESS_INTERVAL_S: Final = 1.0

Reporter = Callable[[ReportStatus, dict[str, Any] | None], None]


@dataclass
class DeviceTask:
    """An attempt of a task on a simulated device.

    Attributes:
        device: The device's id.
        task_id: The task's id.
        start: The manager's request.
        stopper: Stops the script. It holds a file descriptor, so only active tasks have one.
        outcome: The result, or None until the task has finished.
        is_running: Whether the script has started.
        is_cancelled: Whether the task was stopped or discarded.
        is_recorded: Whether the manager has acknowledged the outcome.
    """

    device: str
    task_id: str
    start: StartTask
    stopper: Stopper | None = None
    outcome: AttemptOutcome | None = None
    is_running: bool = False
    is_cancelled: bool = False
    is_recorded: bool = False

    def cancel(self) -> None:
        """Stop the task, or prevent it from starting."""
        self.is_cancelled = True
        if (stopper := self.stopper) is not None:
            stopper.stop()


class TaskExecutor:
    """The executor of all simulated devices' tasks. Its methods are thread-safe across devices.

    Args:
        connection: The devices' broker connection.
        site: The simulation's state folder.
        simulation: The simulation.
        workers: The script's processes.
    """

    def __init__(
        self,
        connection: BrokerConnection,
        site: StateDir,
        simulation: SimulationConfig,
        workers: ScriptWorkers,
    ) -> None:
        self._site, self._workers, self._session = site, workers, connection.session
        self._slowdowns = {simulation.proplets[-1]: SimulatedSlowdown(simulation.slow or 1.0)}
        self._slots = threading.Semaphore(simulation.worker_count)
        self._folders = TaskFolders(site.root / "tasks")
        fetcher = RetainedFetcher(self._session, connection.blobs, reader="simulation")
        self._transport = MqttTransport(self._session, fetcher)  # type: ignore[arg-type] # it is a Session
        self._files = FilePublisher(
            self._transport, self._folders.blob_lists, connection.blobs, connection.blob_server
        )
        self._inputs, self._stored = InputFetcher(), StoredOutputs(time.time)
        self._mounts = Mounts(None, MountRulesFile(None))
        self._masker = cache(self._create_masker)

    def fetch_inputs(self, task: DeviceTask) -> RunRequest:
        """Fetch a task's inputs, and return the description of its run.

        Raises:
            PropletError: If an input is unavailable.
        """
        spec, folder = task.start.task, self._folders.attempt(task.task_id, task.start.attempt)
        folder.root.mkdir(parents=True, exist_ok=True)
        request = InputRequest(
            task.task_id,
            spec.inputs,
            folder.inputs,
            timeout_s=lambda: _FETCH_S,
            is_cancelled=lambda: task.is_cancelled,
            link=True,
        )
        self._inputs.fetch(request, self._transport)
        run = RunRequest(
            task_id=task.task_id,
            attempt=task.start.attempt,
            args=spec.args,
            env=spec.env,
            inputs=folder.inputs,
            out=folder.out,
            stdout=folder.stdout,
            mounts={},
            limits=spec.limits,
            wall_s=spec.limits.wall_s or task.start.remaining_s,
        )
        return replace(run, checkpoint=open_checkpoint(folder, spec.image, run))

    def execute(self, task: DeviceTask, run: RunRequest, report: Reporter) -> AttemptOutcome | None:
        """Run a task and publish its outputs. Return None if it was cancelled.

        Raises:
            OSError: If its files cannot be written.
        """
        task.stopper = stopper = Stopper()
        try:
            with self._slots:
                if task.is_cancelled:
                    return None
                ended = self._run(task, run, report)
            if (slowdown := self._slowdowns.get(task.device)) is not None:
                ended = slowdown.delay_outcome(ended, stopper)
        finally:
            task.stopper = None
        if task.is_cancelled:
            return None
        reason, message = ended.reason, ended.message
        folder = self._folders.attempt(task.task_id, task.start.attempt)
        if reason is None and (missing := describe_missing_output(task.start.task, folder)):
            reason, message = FailureReason.OUTPUT_MISSING, missing
        if reason is None:
            remove_tree(run.inputs)
            remove_checkpoints(folder)
            if (refused := self.send_outputs(task)) is not None:
                return refused
        return AttemptOutcome(reason, message, ended.exit_code, ended.stderr_tail, ended.usage)

    def send_outputs(self, task: DeviceTask) -> AttemptOutcome | None:
        """Publish a task's outputs. Return a failed outcome if that was impossible."""
        until = time.time() + task.start.remaining_s
        effect = SendOutputs(task.task_id, task.start.attempt, task.start.task, until)
        (event,) = self._publisher(task.device).send(effect)
        if isinstance(event, OutputsSent):
            return event.refused
        message = f"cannot publish the outputs; check the disk space and {self._site.logs}"
        return AttemptOutcome(FailureReason.INTERNAL, message)

    def discard(self, task: DeviceTask) -> None:
        """Delete a task's files and withdraw its large outputs."""
        with suppress(OSError):
            self._publisher(task.device).discard(Discard(task.task_id, task.start.attempt + 1))

    def committee_member(self, device: str) -> CommitteeMember:
        """Return the component with which a device helps to unmask secure sums."""
        masker = self._masker(device)
        return CommitteeMember(
            self._session, device, masker.keys, masker.replay_guard, masker.plans
        )

    def _run(self, task: DeviceTask, run: RunRequest, report: Reporter) -> GuestOutcome:
        """Run the script, and resume it if it is killed after saving a checkpoint."""
        latest: list[dict[str, Any]] = []
        reported_at = time.monotonic()

        def on_progress(progress: dict[str, Any]) -> None:
            latest[:] = [progress]

        def report_progress(_pid: int = 0, interval_s: float = _PROGRESS_INTERVAL_S) -> None:
            nonlocal reported_at
            if latest and time.monotonic() - reported_at >= interval_s:
                reported_at = time.monotonic()
                report(ReportStatus.PROGRESS, latest.pop())

        task.is_running = True
        report(ReportStatus.RUNNING, None)
        limits = WorkerLimits(run.wall_s, check=report_progress, stopper=task.stopper)
        for kills in count():
            ended = self._workers.run(task.device, run, limits, on_progress)
            with suppress(ResumableKillError):
                ended = raise_if_resumable(ended, run, kills, resumed=kills > 0)
                break
        report_progress(interval_s=0)
        return ended

    def _publisher(self, device: str) -> OutputPublisher:
        return OutputPublisher(
            device,
            self._folders,
            self._mounts,
            self._files,
            time.time,
            self._masker(device),
            stored=self._stored,
        )

    def _create_masker(self, device: str) -> OutputMasker:
        folder = self._site.root / "sums" / device
        keys = SumKeys(folder)
        plans = VerifiedPlanCache(device, keys, self._transport, folder)
        return OutputMasker(device, keys, ReplayGuard(folder / "used"), plans)
