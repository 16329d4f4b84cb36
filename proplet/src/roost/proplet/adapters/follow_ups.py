"""Follow-up runs: a lingering task runs its program again for further sums (SUM-110 ff.).

A run passes through the same executor and publisher as a task, so the owner's terms, the replay
guard and the egress log apply to each. It bypasses only the core: nothing is stored or reported,
and a run that a restart interrupts is not repeated. Its requester then starts a new sum.
"""

import queue
import threading
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field, replace
from typing import Any, Final

from roost.agent.effects import Discard, SendOutputs
from roost.agent.events import GuestEnded, OutputsSent
from roost.chassis.background import BackgroundComponent
from roost.proplet.adapters.executor import Executor
from roost.proplet.adapters.output_publisher import OutputPublisher
from roost.proplet.adapters.run_outcome import UnsyncedOutputs
from roost.proplet.adapters.task_folders import AttemptFolder
from roost.proplet.core.effects import EndLingering, Execute, StopGuest
from roost.proplet.core.events import FollowUpIgnored
from roost.proplet.runtimes.wasm import WasmRuntime
from roost.protocol.task.outcome import AttemptOutcome
from roost.protocol.task.proplet_requests import StartTask
from roost.protocol.task.request import TaskSpec

_LINGERED: Final = "lingered"
"""The file that marks an attempt that has lingered or may not, so that it does not wait again."""
_MAX_STAY_S: Final = 60.0
"""How long after its first input a task accepts follow-up runs, whatever it requests."""
_MAX_WAITING: Final = 2
"""The number of requests that may wait during a run. A requester sends one at a time."""


class _TransientOutputs(UnsyncedOutputs):
    """Outputs that are never synced, because no stored state refers to them."""

    def add(self, spec: TaskSpec, folder: AttemptFolder) -> None:
        """Do nothing."""


@dataclass
class _LingeringTask:
    """An attempt that accepts follow-up runs.

    Attributes:
        requests: The requests that wait. None wakes the task when it must end.
        run_id: The id of the latest run, whose files remain until the next one.
        is_stopped: Whether no further run may start.
    """

    requests: "queue.Queue[StartTask | None]" = field(default_factory=queue.Queue)
    run_id: str | None = None
    is_stopped: bool = False


class FollowUpRunner(BackgroundComponent):
    """The performer of `SendOutputs`, which keeps a lingering task for its follow-up runs."""

    def __init__(
        self, executor: Executor, outputs: OutputPublisher, stop_guest: Callable[[StopGuest], Any]
    ) -> None:
        """Create a runner. `stop_guest` stops a task's own run."""
        self._executor = replace(executor, post=lambda _event: None, unsynced=_TransientOutputs())
        self._outputs, self._stop_guest, self._post = outputs, stop_guest, executor.post
        self._tasks: dict[tuple[str, int], _LingeringTask] = {}
        self._lock = threading.Lock()

    def offer(self, task_id: str, request: StartTask) -> FollowUpIgnored | None:
        """Pass a follow-up to its task, or return the event that reports why it was dropped."""
        task = self._tasks.get((task_id, request.attempt))
        if task is not None and task.requests.qsize() < _MAX_WAITING:
            task.requests.put(request)
            return None
        if request.follow_up is None or request.follow_up.run_id is None:
            return None  # It only asks the task to end.
        reason = "task_ended" if task is None else "full"
        return FollowUpIgnored(self._outputs.clock(), task_id, request.follow_up.run_id, reason)

    def end_lingering(self, effect: EndLingering) -> None:
        """Let an attempt end after its current run, even if it has not begun to linger yet.

        Ending withdraws a run's masked input if that is a blob. After a run, the task therefore
        still waits for the next request, which shows that the sum has completed.
        """
        key = effect.task_id, effect.attempt
        with suppress(OSError):  # `send` then cannot create the marker either, and does not wait.
            (self._outputs.folders.attempt(*key).root / _LINGERED).touch()
        if (task := self._tasks.get(key)) is not None:
            with self._lock:
                task.is_stopped, has_run = True, task.run_id is not None
            if not has_run:
                task.requests.put(None)

    def stop_guest(self, effect: StopGuest) -> Any:
        """Stop an attempt, including its follow-up run."""
        if (task := self._tasks.get((effect.task_id, effect.attempt))) is not None:
            self._interrupt(task)
        return self._stop_guest(effect)

    def stop(self) -> None:
        """End all lingering tasks, because the proplet is exiting."""
        for task in list(self._tasks.values()):
            self._interrupt(task)

    def _interrupt(self, task: _LingeringTask) -> None:
        with self._lock:
            task.is_stopped, run_id = True, task.run_id
        task.requests.put(None)
        if run_id is not None:
            self._executor.stop(StopGuest(run_id, 1))

    def send(self, effect: SendOutputs) -> Iterable[Any]:
        """Publish an attempt's outputs. If the task lingers, return only once it has ended."""
        key = effect.task_id, effect.attempt
        marker = self._outputs.folders.attempt(*key).root / _LINGERED
        if not effect.spec.lingers:
            return self._outputs.send(effect)
        task = self._tasks[key] = _LingeringTask()  # A follow-up can overtake the broker's PUBACK.
        try:
            [sent] = self._outputs.send(effect)
            if not isinstance(sent, OutputsSent) or sent.refused is not None:
                return (sent,)
            try:
                marker.touch(exist_ok=False)
            except OSError:  # It may not linger, the disk is full, or the attempt was removed.
                return (sent,)
            with self._reusing_worker() as executor:
                failure = self._linger(effect, task, executor)
            return (OutputsSent(self._outputs.clock(), *key, refused=failure, has_lingered=True),)
        finally:
            del self._tasks[key]
            self._discard(task.run_id)
            while not task.requests.empty():
                self._report_dropped(effect, task.requests.get())

    def _report_dropped(self, effect: SendOutputs, request: StartTask | None) -> None:
        if request and request.follow_up and (run_id := request.follow_up.run_id):
            self._post(FollowUpIgnored(self._outputs.clock(), effect.task_id, run_id, "task_ended"))

    @contextmanager
    def _reusing_worker(self) -> Iterator[Executor]:
        """Provide an executor for one task, whose guest runs in the same process each time."""
        runtimes = self._executor.runtimes
        if not isinstance(runtimes.wasm, WasmRuntime):
            yield self._executor
            return
        with runtimes.wasm.modules.reusing_worker() as modules:
            wasm = replace(runtimes.wasm, modules=modules)
            yield replace(self._executor, runtimes=replace(runtimes, wasm=wasm))

    def _linger(
        self, effect: SendOutputs, task: _LingeringTask, executor: Executor
    ) -> AttemptOutcome | None:
        """Perform follow-up runs until none comes, and return the outcome of one that failed."""
        until = min(effect.until, self._outputs.clock() + _MAX_STAY_S)
        while (left_s := until - self._outputs.clock()) > 0:
            try:
                request = task.requests.get(timeout=min(left_s, effect.spec.linger_s or 0))
            except queue.Empty:
                break
            if request is None or request.follow_up is None or request.follow_up.run_id is None:
                break
            files = {"inputs": request.task.inputs, "outputs": request.task.outputs}
            spec = effect.spec.model_copy(update=files)
            run = Execute(request.follow_up.run_id, 1, spec, effect.until)
            if (reason := self._find_reason_to_ignore(run, task)) is not None:
                now = self._outputs.clock()
                self._post(FollowUpIgnored(now, effect.task_id, run.task_id, reason))
                continue
            with self._lock:
                if task.is_stopped:
                    self._report_dropped(effect, request)
                    break
                previous, task.run_id = task.run_id, run.task_id
            self._discard(previous)
            if (failure := self._perform(run, executor)) is not None:
                return failure
        return None

    def _find_reason_to_ignore(self, run: Execute, task: _LingeringTask) -> str | None:
        """Return a reason code, or None if a run is new and has a single summed output."""
        if not run.spec.lingers:
            return "not_summed"
        is_repeat = (
            run.task_id == task.run_id
            or any(self._outputs.folders.attempts(run.task_id))  # That is another task's id.
            or any(self._outputs.sums.has_contributed(output) for output in run.spec.outputs)
        )
        return "repeated" if is_repeat else None

    def _perform(self, run: Execute, executor: Executor) -> AttemptOutcome | None:
        """Run the program and submit its masked output. Return the outcome if either failed."""
        ended = next(iter(executor.execute(run)), None)
        if not isinstance(ended, GuestEnded):  # It was stopped.
            return None
        if ended.outcome.reason is not None:
            return ended.outcome
        [sent] = self._outputs.send(SendOutputs(run.task_id, 1, run.spec, run.until, ended.access))
        return sent.refused if isinstance(sent, OutputsSent) else None

    def _discard(self, run_id: str | None) -> None:
        if run_id is not None:
            self._outputs.discard(Discard(run_id, below=2))
