"""Execution of the ``Execute`` and ``StopGuest`` effects, from task request to outcome."""

import threading
from collections import OrderedDict
from collections.abc import Callable, Iterable, Iterator
from contextlib import AbstractContextManager, ExitStack, contextmanager, nullcontext, suppress
from dataclasses import dataclass, field, replace
from functools import cache, partial
from math import inf
from pathlib import Path
from typing import Any, Final

from roost.agent.events import GuestEnded, GuestProgressed, GuestStarted
from roost.agent.task import DataAccess
from roost.chassis.logs import get_logger
from roost.chassis.storage.disk_faults import describe_disk_error, is_storage_error
from roost.chassis.transfer.transport import Transport
from roost.images.cancellation import CancelToken
from roost.proplet.adapters.activity import DataUse
from roost.proplet.adapters.cancellation import run_interruptibly
from roost.proplet.adapters.checkpoints import (
    CheckpointWatch,
    ResumableKillError,
    open_checkpoint,
    remove_checkpoints,
)
from roost.proplet.adapters.data.budget_enforcement import PrivacyBudgetedProgram
from roost.proplet.adapters.data.consent_refusals import ExplainRefusal, keep_refusal
from roost.proplet.adapters.data.consent_watch import ConsentWatch
from roost.proplet.adapters.data.mounts import Mounts, select_mounts
from roost.proplet.adapters.data.private_cause import take_private_cause
from roost.proplet.adapters.data.program_policy import compute_task_digest, raise_if_refused
from roost.proplet.adapters.data.readers import DatasetReaders
from roost.proplet.adapters.disk_space import DiskSpace
from roost.proplet.adapters.energy import TaskEnergyMeter
from roost.proplet.adapters.followed_inputs import FollowedInputs
from roost.proplet.adapters.health import ServiceHealthMonitor, run_check_program
from roost.proplet.adapters.input_fetching import InputFetcher, InputRequest
from roost.proplet.adapters.logs.egress_log import (
    EgressRecord,
    ignore_egress_record,
    record_failure,
    record_refusal,
)
from roost.proplet.adapters.logs.input_summary import store_input_summary
from roost.proplet.adapters.logs.log_streaming import LogStreamer
from roost.proplet.adapters.logs.output_log import OutputLog
from roost.proplet.adapters.logs.program_warnings import WarningLogger
from roost.proplet.adapters.run_outcome import UnsyncedOutputs, evaluate_run
from roost.proplet.adapters.service_state import ServiceStates
from roost.proplet.adapters.sidecar_sync import SidecarSync
from roost.proplet.adapters.simulated_slowdown import SimulatedSlowdown
from roost.proplet.adapters.startup_delay import StartupDelay
from roost.proplet.adapters.streams.first_message import FirstMessageWatch
from roost.proplet.adapters.streams.subscriptions import TaskStreamManager
from roost.proplet.adapters.task_folders import AttemptFolder, TaskFolders
from roost.proplet.core.data_guard import DataGuard
from roost.proplet.core.effects import Execute, PutOff, StopGuest
from roost.proplet.core.events import (
    FirstMessageHandled,
    GuestCompiling,
    HealthChecked,
    TaskPreparationDeferred,
)
from roost.proplet.core.followed_inputs import followed_digests
from roost.proplet.errors import (
    DataRefusedError,
    DeadlineExceededError,
    MissingConsentError,
    ProgramRefusedError,
    PropletError,
    TaskStoppedError,
)
from roost.proplet.guest import Stopper
from roost.proplet.guest.output_capture import OnProgress, StdioPipes
from roost.proplet.guest.untrusted_dirs import remove_tree
from roost.proplet.runtimes.interface import RunnableImage, RunRequest, RuntimeRegistry
from roost.proplet.runtimes.program.runtime import Program
from roost.proplet.runtimes.wasm import Guest
from roost.protocol.task.outcome import AttemptOutcome
from roost.protocol.task.owner_policy import PROVENANCE, find_needed_purpose
from roost.protocol.task.report import FailureReason
from roost.protocol.task.request import TaskOutput, TaskSpec
from roost.protocol.task.runtimes import COMPILE_ONLY, PROGRAM_SCHEME
from roost.protocol.task.services.health import LOCAL_BROKER_CHANGED, Health, HealthCheck
from roost.protocol.task.stream_topics import is_local
from roost.protocol.task.topics import REPORT

PROGRESS_INTERVAL_S: Final = 1.0
# Time reserved before the deadline for reporting which image or input was unavailable.
_REPORT_RESERVE_S: Final = 2.0
_REPORT_RESERVE_FRACTION: Final = 0.2
_MAX_PENDING_STOPS: Final = 1000
_POLL_S: Final = 0.2
GRACE_S: Final = 10.0
"""The time that a service or a stream has to exit before it is killed."""

_UNHEALTHY: Final = FailureReason.UNHEALTHY
_OWN_STOPS: Final = (_UNHEALTHY, FailureReason.DATA_REFUSED)
"""The reasons for which the executor stops a run without a request from the core."""

Key = tuple[str, int]


@dataclass(frozen=True, slots=True)
class _Ended:
    """The result of one run.

    Attributes:
        outcome: The outcome to report.
        access: The data that the run could read, or None if it did not start.
        shortage: The free bytes, if the run lacked disk space.
        is_charged: Whether it was charged to a privacy budget, which a repeat would be too.
    """

    outcome: AttemptOutcome
    access: DataAccess | None
    shortage: int | None
    is_charged: bool = False


@dataclass(frozen=True)
class Executor:
    """The task executor. Each task runs on the thread that performs its effect.

    Attributes:
        folders: The directories of attempts.
        runtimes: The runtimes that execute tasks.
        transport: Fetches inputs.
        mounts: The current data mounts and their access rules.
        clock: Returns the event time in seconds.
        post: Delivers an event to the core immediately.
        timeout_s: The timeout for fetching an image or an input.
        streams: Connects streaming tasks to their topics.
        followers: Streams task output to clients that follow it.
        output_log: Stores task output for later retrieval.
        slots: Limits concurrent runs. Other tasks wait, fully prepared.
        startup_delay: Delays tasks right after the proplet starts.
        unsynced: Outputs that the next commit makes durable.
        record_egress: Records data in the egress log before it leaves the device.
        slowdown: Simulates a slower device.
        meter: Measures the energy of runs.
        inputs: Fetches inputs over `transport`.
        check_sums: Rejects outputs for an already used secure sum; gets the attempt's directory.
        check_partners: Rejects outputs for a secure sum whose plan lacks one of the given partners.
        store_failure: Takes the inputs of a failed run, so that the owner can replay it.
        disk: Detects a full disk, and waits for space.
        states: The state directories of services.
        grace_s: The grace period of services and streams, in seconds.
        sidecars: Updates the datasets that sidecars write.
        readers: Stops the runs that read a removed dataset.
        explain_refusal: Returns the refusal to report, and may ask the owner for consent.
        record_use: Records a run for the owner's status while the returned context lasts.
    """

    folders: TaskFolders
    runtimes: RuntimeRegistry
    transport: Transport
    mounts: Mounts
    clock: Callable[[], float]
    post: Callable[[Any], None]
    timeout_s: float
    streams: TaskStreamManager
    followers: LogStreamer
    output_log: OutputLog
    slots: threading.Semaphore
    startup_delay: StartupDelay
    check_sums: Callable[[Iterable[TaskOutput], Path], None]
    check_partners: Callable[[Iterable[TaskOutput], Iterable[str]], None]
    unsynced: UnsyncedOutputs = field(default_factory=UnsyncedOutputs)
    record_egress: Callable[[EgressRecord], None] = ignore_egress_record
    slowdown: SimulatedSlowdown = field(default_factory=SimulatedSlowdown)
    meter: TaskEnergyMeter = field(default_factory=TaskEnergyMeter)
    inputs: InputFetcher = field(default_factory=InputFetcher)
    store_failure: Callable[[RunnableImage, RunRequest, AttemptOutcome], None] = lambda *_: None
    disk: DiskSpace = field(default_factory=DiskSpace)
    states: ServiceStates | None = None
    grace_s: float = GRACE_S
    sidecars: SidecarSync = field(default_factory=lambda: SidecarSync(None))
    readers: DatasetReaders = field(default_factory=DatasetReaders)
    explain_refusal: ExplainRefusal = keep_refusal
    record_use: Callable[[DataUse, Callable[[], bool]], AbstractContextManager[object]] = (
        lambda *_: nullcontext()
    )
    _consents: ConsentWatch = field(default_factory=ConsentWatch)
    _warnings: WarningLogger = field(default_factory=WarningLogger)
    _lock: threading.Condition = field(default_factory=threading.Condition)
    _running: dict[Key, Stopper] = field(default_factory=dict)
    _preparing: set[Key] = field(default_factory=set)
    _deferred: set[Key] = field(default_factory=set)
    _services: set[Key] = field(default_factory=set)
    _graceful: set[Key] = field(default_factory=set)
    _wrapped: set[Key] = field(default_factory=set)
    _exiting: threading.Event = field(default_factory=threading.Event)
    _first_messages: dict[Key, FirstMessageWatch] = field(default_factory=dict)
    _stopped: OrderedDict[Key, None] = field(default_factory=OrderedDict)

    @property
    def running(self) -> int:
        """The number of attempts in progress."""
        return len(self._running)

    @property
    def followed_inputs(self) -> FollowedInputs:
        """The stored inputs that services follow."""
        return FollowedInputs(self.folders.root, self.transport, self.timeout_s)

    def is_busy(self) -> bool:
        """Return whether any task other than a long-running one is in progress."""
        return len(self._running) > len(self._services)

    def stop(self, effect: StopGuest) -> None:
        """Stop a run, or prevent it from starting. Services and streams get a grace period."""
        key = (effect.task_id, effect.attempt)
        self._first_messages.pop(key, None)
        if not effect.next_inputs:
            self.streams.held.release(effect.task_id)
        if effect.ends_session:
            self.streams.local.end_session(effect.task_id)
        with self._lock:
            stopper = self._running.get(key)
            if stopper is None:
                self._stopped[key] = None
                while len(self._stopped) > _MAX_PENDING_STOPS:
                    self._stopped.popitem(last=False)
        if stopper is not None and key in self._graceful:
            stopper.terminate(self.grace_s)
        elif stopper is not None:
            stopper.stop()

    def stop_services(self, grace_s: float) -> None:
        """Ask all services and streams to exit, and wait up to `grace_s` for them."""
        with self._lock:
            for key in self._graceful:
                self._running[key].terminate(grace_s)
            self._lock.wait_for(lambda: not self._graceful, grace_s)

    def stop_jobs(self, timeout_s: float) -> None:
        """Stop the tasks that have a wrapper, start no others, and wait up to `timeout_s`."""
        with self._lock:
            self._exiting.set()
            for key in self._wrapped:
                self._running[key].stop()
            self._lock.wait_for(lambda: not self._wrapped, timeout_s)

    def review_running(self) -> None:
        """Stop the runs that their datasets' current terms no longer allow."""
        self._consents.review(self.mounts.stamp)

    def defer(self, effect: PutOff) -> None:
        """Cancel the fetching of a task attempt's image and inputs, unless it has finished."""
        key = (effect.task_id, effect.attempt)
        with self._lock:
            if key in self._preparing:
                self._deferred.add(key)
                self._running[key].stop()

    def execute(self, effect: Execute) -> Iterable[Any]:
        """Run an attempt to completion, and return its outcome event unless it was stopped."""
        key = (effect.task_id, effect.attempt)
        stopper = Stopper()
        with self._lock:
            if key in self._stopped:
                return ()
            self._running[key] = stopper
            self._preparing.add(key)
            if effect.spec.is_service:
                self._services.add(key)
            if effect.spec.is_service or effect.spec.stream is not None:
                self._graceful.add(key)
        try:
            ended = self._outcome(effect, stopper)
        finally:
            with self._lock:
                del self._running[key]
                self._preparing.discard(key)
                self._services.discard(key)
                self._graceful.discard(key)
                self._wrapped.discard(key)
                self._lock.notify_all()
                was_put_off = key in self._deferred
                self._deferred.discard(key)
        if was_put_off:
            return (TaskPreparationDeferred(self.clock(), effect.task_id, effect.attempt),)
        if ended is None or (stopper.is_requested and ended.outcome.reason not in _OWN_STOPS):
            return ()
        return (GuestEnded(self.clock(), *key, ended.outcome, ended.access),)

    def _outcome(self, effect: Execute, stopper: Stopper) -> _Ended | None:
        """Run an attempt, resuming it after a full disk, or a kill that left a checkpoint."""
        killed_after: list[float] = []
        has_waited = False
        while True:
            try:
                ended = self._run(effect, stopper, killed_after)
            except ResumableKillError as killed:
                get_logger().warning("task.resumed", task=effect.task_id, attempt=effect.attempt)
                killed_after.append(killed.ran_s)
                continue
            if ended is not None and ended.shortage is not None:
                root = self.folders.root
                # The run's own files are deleted by now. Space freed meanwhile gets one try.
                too_little = ended.shortage
                if has_waited or ended.is_charged:
                    too_little = self.disk.measure(root) or 0
                has_waited = True
                if self.disk.wait(
                    root, too_little, partial(self._may_wait, effect, ended, stopper)
                ):
                    continue
            if ended is not None and ended.outcome.reason is None:  # A retry may follow a failure.
                with suppress(OSError):  # otherwise they are removed with the task
                    remove_checkpoints(self.folders.attempt(effect.task_id, effect.attempt))
            return ended

    def _may_wait(self, effect: Execute, ended: _Ended, stopper: Stopper) -> bool:
        has_time = self.clock() + _REPORT_RESERVE_S < effect.until
        return has_time and not (stopper.stopped or ended.is_charged)

    def _shortage(
        self, effect: Execute, outcome: AttemptOutcome | None, error: Exception | None
    ) -> int | None:
        """Return the free bytes if a run lacked the disk space to produce its outputs.

        A task without outputs runs for its side effects, so it is not repeated.
        """
        if outcome is None or effect.spec.is_service or not effect.spec.outputs:
            return None
        return self.disk.find_shortage(self.folders.root, outcome, error)

    def _run(self, effect: Execute, stopper: Stopper, killed_after: list[float]) -> _Ended | None:
        try:
            self.startup_delay.wait(stopper)
            ready = run_interruptibly(partial(self._prepare, effect, killed_after), stopper)
            self._end_preparation(effect, ready.runnable, stopper)
        except Exception as error:  # noqa: BLE001 - fail the task, not the proplet
            failed = self._failed(effect, error)
            shortage = self._shortage(effect, failed, error)
            return None if failed is None else _Ended(failed, None, shortage)
        redact, is_refused = ready.guard.redact, False
        cause: Exception | None = None
        try:
            with (
                self.readers.reading(ready.run.mounts, stopper),
                self._watch_consent(effect, ready, stopper),
                nullcontext() if effect.spec.is_service else self._slot(stopper),
            ):
                outcome = self._compile_and_run(effect, ready, stopper)
        except ResumableKillError:
            raise
        except DataRefusedError as error:  # its message does not depend on the data
            refusal = _name_needed_purpose(error, ready.guard)
            outcome = self._failed(effect, refusal, program=ready.runnable.identity)
            redact, cause, is_refused = DataGuard().redact, error, True
        except Exception as error:  # noqa: BLE001 - as above
            outcome = self._failed(effect, error, quiet=ready.guard.withholds_details)
            cause = error
        shortage = self._shortage(effect, outcome, cause)
        if outcome is not None and outcome.reason is not None and not is_refused:
            self._record_private_cause(effect, ready, outcome)
        if not effect.spec.is_service:  # a service may start again without a network
            if outcome is not None and outcome.reason is not None:
                with suppress(OSError, ValueError):  # A replay is optional; the report is not.
                    self.store_failure(ready.runnable, ready.run, outcome)
            with suppress(OSError):  # otherwise they are removed with the task
                remove_tree(ready.folder.inputs)
                if outcome is not None and outcome.reason is not None:
                    remove_tree(ready.folder.out)
        # The task may have read private data by now, whatever its outcome.
        if outcome is None:
            return None
        outcome = self._record_tails(effect, ready, redact(outcome))
        return _Ended(outcome, ready.access, shortage, is_charged=ready.charged.is_set())

    def _watch_consent(
        self, effect: Execute, ready: "_Ready", stopper: Stopper
    ) -> AbstractContextManager[None]:
        """Let `review_running` stop a run, if it reads a dataset."""
        spec, service = effect.spec, _service_id(effect)

        def authorize() -> None:
            guard = self.mounts.guard(ready.access.mounts, self.mounts.find(), service)
            if guard.broken is None:  # A typing error in the file must not end the work of hours.
                guard = guard.admit_task(ready.runnable.identity, spec).bind(spec)
                guard.require_purposes_of(ready.guard)
                guard.check(_output_topics(spec))

        return self._consents.watching(stopper, authorize) if ready.access.mounts else nullcontext()

    def _record_private_cause(
        self, effect: Execute, ready: "_Ready", outcome: AttemptOutcome
    ) -> None:
        """Give the owner the part of a failure's cause that the requester does not get."""
        cause = take_private_cause(ready.folder.out)
        if not cause and ready.guard.withholds_details:
            cause = ": ".join(filter(None, (outcome.message, outcome.stderr_tail.strip())))
        if cause:
            program = ready.runnable.identity
            record_failure(self.record_egress, effect.task_id, effect.spec, program, cause)

    def _report_topic(self, effect: Execute) -> str:
        return REPORT.format(proplet_id=self.followers.proplet_id, task_id=effect.task_id)

    @staticmethod
    def _egress_record(
        what: str, effect: Execute, ready: "_Ready", topic: str, size: int | None = None
    ) -> EgressRecord:
        program, person = ready.runnable.identity, effect.spec.requested_by
        return EgressRecord(what, effect.task_id, program, topic, size, requested_by=person)

    def _record_stream(self, effect: Execute, ready: "_Ready", topic: str) -> None:
        if not is_local(topic):
            self.record_egress(self._egress_record("printed lines", effect, ready, topic))

    def _record_tails(
        self, effect: Execute, ready: "_Ready", outcome: AttemptOutcome
    ) -> AttemptOutcome:
        """Add the size of a task's stdout and stderr tails to the egress log.

        If the entry cannot be written, the tails are omitted from the outcome.
        """
        tail_bytes = len((outcome.stdout_tail + outcome.stderr_tail).encode())
        if tail_bytes:
            try:
                self.record_egress(
                    self._egress_record(
                        "printed text", effect, ready, self._report_topic(effect), tail_bytes
                    )
                )
            except OSError:
                return replace(outcome, stdout_tail="", stderr_tail="")
        return outcome

    def _end_preparation(self, effect: Execute, runnable: RunnableImage, stopper: Stopper) -> None:
        """Mark a task attempt's image and inputs as fetched, so it can no longer be deferred.

        Raises:
            TaskStoppedError: If the attempt was just stopped or deferred.
        """
        key = (effect.task_id, effect.attempt)
        with self._lock:
            self._preparing.discard(key)
            if isinstance(runnable, Program) and runnable.wrapper:
                self._wrapped.add(key)
                if self._exiting.is_set():
                    stopper.stop()
            if stopper.stopped:
                raise TaskStoppedError("stopped at the end of its preparation")

    @contextmanager
    def _slot(self, stopper: Stopper) -> Iterator[None]:
        """Wait for and hold a concurrency slot, since several tasks may become ready together.

        Raises:
            TaskStoppedError: If the task is stopped while waiting.
        """
        while not self.slots.acquire(timeout=_POLL_S):
            if stopper.stopped:
                raise TaskStoppedError("stopped while waiting for a run slot")
        try:
            yield
        finally:
            if not self._exiting.is_set():  # A waiting task would start, only to be killed.
                self.slots.release()

    def _failed(
        self, effect: Execute, error: Exception, *, quiet: bool = False, program: str | None = None
    ) -> AttemptOutcome | None:
        if isinstance(error, TaskStoppedError):
            return None
        if isinstance(error, DataRefusedError):
            error = self.explain_refusal(effect.task_id, effect.spec, error)
            record_refusal(self.record_egress, effect.task_id, effect.spec, program, error)
        if isinstance(error, PropletError):
            return AttemptOutcome(error.reason, str(error), message_code=error.message_code)
        # The error may quote the program's output, and a failed update publishes this log's tail.
        details = {"why": type(error).__name__} if quiet else {"exc_info": error}
        get_logger().error("task.broke", task=effect.task_id, attempt=effect.attempt, **details)
        if is_storage_error(error):
            return AttemptOutcome(
                FailureReason.INTERNAL, describe_disk_error(self.folders.root, error)
            )
        return AttemptOutcome(FailureReason.INTERNAL, f"internal proplet error: {error!r:.300}")

    def _prepare(
        self, effect: Execute, killed_after: list[float], interrupt: CancelToken
    ) -> "_Ready":
        """Check a task's permissions, then fetch its image and inputs.

        Args:
            effect: The attempt.
            killed_after: The duration in seconds of each earlier run that was killed.
            interrupt: Cancels the preparation.

        Raises:
            PropletError: If something that the task needs is unavailable or not allowed.
        """
        spec = effect.spec
        folder = self.folders.attempt(effect.task_id, effect.attempt)
        folder.root.mkdir(parents=True, exist_ok=True)
        self._authorize(spec)  # reject a task without its datasets before fetching anything
        self.check_sums(spec.outputs, folder.root)
        runnable = self.runtimes.find(spec.image, self._left_s(effect.until), interrupt)
        if interrupt.is_cancelled:  # its directory may have been removed; do not recreate it
            raise TaskStoppedError("stopped while fetching its image")
        followed = followed_digests(spec)
        request = InputRequest(
            effect.task_id,
            tuple(item for item in spec.inputs if item.name not in followed),
            folder.inputs,
            timeout_s=partial(self._fetch_timeout_s, effect.until),
            is_cancelled=lambda: interrupt.is_cancelled,
            link=not (isinstance(runnable, Program) and runnable.ignores_file_permissions),
        )
        self.inputs.fetch(request, self.transport)
        store_input_summary(spec, folder.inputs, folder.root)
        if spec.is_service:
            self.followed_inputs.provide(
                effect.task_id, followed, folder.inputs, request.is_cancelled
            )
        mounts, guard, access = self._authorize(spec, runnable, _service_id(effect))
        if spec.stream is not None and spec.stream.uses_local_broker:
            self.streams.local.connect()
        proplet_id = self.followers.proplet_id
        if guard.partners:
            self.check_partners(spec.outputs, guard.partners)
            digest = compute_task_digest(spec, runnable.identity, folder.inputs, proplet_id)
            access = replace(access, task_digest=digest)
        self.sidecars.sync(effect.task_id, mounts.values(), request.is_cancelled)
        if interrupt.is_cancelled:
            raise TaskStoppedError("stopped while updating its datasets")
        left_s = effect.until - self.clock()
        if left_s <= 0:
            raise DeadlineExceededError("the deadline passed during preparation")
        ran_s = sum(killed_after)
        run = RunRequest(
            task_id=effect.task_id,
            attempt=effect.attempt,
            args=spec.args,
            env=guard.environment(spec.env, proplet_id),
            inputs=folder.inputs,
            out=folder.out,
            stdout=folder.stdout,
            mounts=mounts,
            limits=spec.limits,
            wall_s=min(spec.limits.wall_s or inf, ran_s + left_s),
            ran_s=ran_s,
            left_s=left_s,
            requested_by=spec.requested_by,
            invoke=spec.invoke,
            root=folder.root / "root" if spec.writable_root else None,
        )
        # No checkpoints on budgeted data: each run is charged separately and must not share state.
        if not (spec.is_service or spec.stream or guard.budgets):
            run = replace(run, checkpoint=open_checkpoint(folder, runnable.identity, run))
        else:
            remove_checkpoints(folder)  # The owner may have added the budget after an earlier run.
        return _Ready(runnable, run, guard, access, folder, left_s, len(killed_after))

    def _authorize(
        self, spec: TaskSpec, runnable: RunnableImage | None = None, service: str | None = None
    ) -> tuple[dict[str, Path], DataGuard, DataAccess]:
        """Check a task's permissions, and return its mounts, restrictions and readable data."""
        known = self.mounts.find()
        if runnable is not None:  # It would start without its data, and fail obscurely.
            self.readers.refuse_removed(runnable.mounts(spec.mounts))
        mounts = select_mounts(
            spec.mounts if runnable is None else runnable.mounts(spec.mounts), known
        )
        access = DataAccess(tuple(mounts), "" if runnable is None else runnable.identity)
        if runnable is not None and not runnable.is_isolated:
            # An earlier task of this program may have left data where this task can read it.
            earlier_mounts = self.mounts.restricted_mounts_for(runnable.identity)
            access = replace(access, mounts=tuple(sorted({*mounts, *earlier_mounts})))
        guard = self.mounts.guard(access.mounts, known, service)
        if runnable is None:
            # An approval brings its own topics, so they count now only if nobody is asked.
            guard.check(_output_topics(spec) if self.mounts.rules.current().trusts_site else ())
            return mounts, guard, access
        guard.check(())
        guard = guard.admit_task(runnable.identity, spec)
        guard = self.streams.local.restrict(guard, spec.stream, runnable).bind(spec)
        has_http = isinstance(runnable, Guest) and runnable.http
        if has_http and (protected := guard.find_mount_without_approval()):
            raise DataRefusedError(
                f"a component with HTTP access may not read the protected '{protected}'",
                "Build it without wasi:http.",
            )
        guard.check(_output_topics(spec))
        return mounts, guard, replace(access, charged=tuple(guard.budgets), terms=guard.terms)

    def _compile_and_run(
        self, effect: Execute, ready: "_Ready", stopper: Stopper
    ) -> AttemptOutcome | None:
        """Compile a Wasm guest, then report it as running and run it, unless it is compile-only."""
        if isinstance(ready.runnable, Guest):
            spec, attempt = effect.spec, (effect.task_id, effect.attempt)
            ready.runnable.compile(
                stopper, lambda: self.post(GuestCompiling(self.clock(), *attempt))
            )
            if COMPILE_ONLY in spec.env and not (spec.outputs or spec.is_service):
                return AttemptOutcome(None, exit_code=0)
        if effect.spec.stream is not None and effect.spec.stream.uses_local_broker:
            return self._run_with_local_broker(effect, ready, stopper)
        return self._run_prepared(effect, ready, stopper)

    def _run_with_local_broker(
        self, effect: Execute, ready: "_Ready", stopper: Stopper
    ) -> AttemptOutcome | None:
        """Run a service until it ends, or the owner changes the local broker (STREAM-023)."""
        changed = threading.Event()

        def is_still_allowed() -> bool:
            try:
                guard = self._authorize(effect.spec, ready.runnable, _service_id(effect))[1]
            except (PropletError, OSError):
                return False
            return ready.guard.withholds_details or not guard.withholds_details

        def stop() -> None:
            if not stopper.is_requested:
                changed.set()
            if is_still_allowed():
                stopper.terminate(self.grace_s)
            else:
                stopper.stop()

        with self.streams.local.hold(stop):
            if is_still_allowed():
                outcome = self._run_prepared(effect, ready, stopper)
                if not changed.is_set():
                    return outcome
        raise DataRefusedError(LOCAL_BROKER_CHANGED, hint="")

    def _run_prepared(
        self, effect: Execute, ready: "_Ready", stopper: Stopper
    ) -> AttemptOutcome | None:
        record_egress = cache(
            lambda: self.record_egress(
                self._egress_record("progress", effect, ready, self._report_topic(effect))
            )
        )

        def send_progress(progress: dict[str, Any]) -> None:
            record_egress()  # cached: one entry covers all progress reports
            self._progress(effect, progress)

        throttle = _Throttle(self.clock, send_progress)
        on_progress = _permitted_progress(effect.spec.image, ready.guard, throttle.offer)
        run, stream = replace(ready.run, on_queue=send_progress), effect.spec.stream
        checkpoint = CheckpointWatch.start(run.checkpoint)
        self._end_unused_session(effect)
        with ExitStack() as stack:
            stack.enter_context(self.sidecars.using(effect.task_id))
            stack.enter_context(self.record_use(_describe_use(effect, ready), ready.has_had_data))
            if not ready.guard.withholds_details:
                on_output = stack.enter_context(self.followers.stream_task(effect.task_id))
                on_output = stack.enter_context(self.output_log.capture(effect.task_id, on_output))
                run = replace(run, on_output=on_output)
            if stream is not None:
                self._record_stream(effect, ready, stream.to)
                is_held = bool(followed_digests(effect.spec))
                first_message = self._watch_first_message(effect)
                pipes = self.streams.open(
                    effect.task_id,
                    stream,
                    on_progress,
                    is_held=is_held,
                    first_message=first_message,
                )
                run = replace(run, piped=stack.enter_context(pipes))
                on_progress = None
            elif effect.spec.is_service:  # a service's unbounded output cannot go to a file
                run = replace(run, piped=StdioPipes())
            run = self._attach_service_state(effect, ready, run)
            stack.enter_context(stopper.on_terminate(run.piped.end_input if run.piped else None))
            # Report this after subscribing, or a message sent in response to it could be lost.
            self.post(GuestStarted(self.clock(), effect.task_id, effect.attempt))
            run, watch = self._watch_health(effect, ready, run, stopper, stack)
            if budgets := ready.guard.budgets:
                ended = PrivacyBudgetedProgram(ready.runnable, budgets, self.mounts.ledgers).run(
                    run, stopper, ready.charged.set
                )
            else:
                ended = self.meter.measure(partial(ready.runnable.run, run, stopper, on_progress))
            (run.piped or StdioPipes()).on_exit(ended.is_clean_exit)
            ended = self.slowdown.delay_outcome(ended, stopper)
        if watch is not None and watch.failure is not None:
            return AttemptOutcome(_UNHEALTHY, watch.failure, None, ended.stderr_tail, ended.usage)
        if ended.stopped or stopper.is_requested:
            return None
        if ready.guard.mounts and not effect.spec.is_service:
            raise_if_refused(ended)
        ended = checkpoint.raise_if_resumable(ended, ready.kills)
        if ended.reason is None:
            throttle.flush()
        return evaluate_run(effect.spec, ready.folder, ended, ready.left_s, self.unsynced)

    def _end_unused_session(self, effect: Execute) -> None:
        """End the local session of an earlier version, if this one reads no local topic."""
        stream = effect.spec.stream
        if effect.spec.is_service and not (stream and stream.local_topics):
            self.streams.local.end_session(effect.task_id)

    def _watch_first_message(self, effect: Execute) -> FirstMessageWatch | None:
        if not effect.spec.is_service:
            return None
        key = (effect.task_id, effect.attempt)
        watch = FirstMessageWatch(lambda: self.post(FirstMessageHandled(self.clock(), *key)))
        return self._first_messages.setdefault(key, watch)

    def _attach_service_state(
        self, effect: Execute, ready: "_Ready", run: RunRequest
    ) -> RunRequest:
        if self.states is None or not effect.spec.is_service:
            return run
        sources = () if effect.spec.stream is None else effect.spec.stream.local_topics
        return self.states.attach(run, ready.runnable, ready.guard, sources)

    def _watch_health(
        self, effect: Execute, ready: "_Ready", run: RunRequest, stopper: Stopper, stack: ExitStack
    ) -> tuple[RunRequest, ServiceHealthMonitor | None]:
        """Monitor a long-running task while it runs, if it has a health check."""
        check = effect.spec.health
        if check is None or run.piped is None:
            return run, None

        def on_health(health: Health, problem: str | None) -> None:
            fields = (effect.task_id, effect.attempt, health, problem)
            self.post(HealthChecked(self.clock(), *fields))

        def ask_program(asking: Stopper) -> str | None:
            return self._run_health_check(check, ready, run, asking)

        probe = ask_program if check.program is not None else None
        watch = stack.enter_context(
            ServiceHealthMonitor(
                check, self.clock, on_health, partial(stopper.terminate, self.grace_s), probe
            )
        )
        forward = run.piped.on_stdout

        def printed(chunk: bytes) -> None:
            watch.record_output(chunk)
            forward(chunk)

        return replace(run, piped=replace(run.piped, on_stdout=printed)), watch

    def _run_health_check(
        self, check: HealthCheck, ready: "_Ready", run: RunRequest, asking: Stopper
    ) -> str | None:
        """Run a health check program, and return the problem, or None if the task is healthy."""
        assert check.program is not None
        try:
            runnable = self.runtimes.find(check.program, check.interval_s)
            mounts, guard, _ = self._authorize(TaskSpec(image=check.program), runnable)
            if (runnable.identity, mounts) == (ready.runnable.identity, run.mounts):
                guard = ready.guard  # It shares the service's state.
            else:
                run = replace(run, state=None)
            env = guard.environment(run.env, self.followers.proplet_id)
            run = replace(run, env=env, mounts=mounts, wall_s=check.interval_s)
            return run_check_program(runnable, guard, run, asking)
        except (PropletError, OSError) as error:
            return str(error)

    def _progress(self, effect: Execute, progress: dict[str, Any]) -> None:
        self._warnings.log(effect.task_id, progress)
        self.post(GuestProgressed(self.clock(), effect.task_id, effect.attempt, progress))

    def _left_s(self, until: float) -> float:
        left = max(0.0, until - self.clock())
        return left - min(_REPORT_RESERVE_S, left * _REPORT_RESERVE_FRACTION)

    def _fetch_timeout_s(self, until: float) -> float:
        return min(self.timeout_s, self._left_s(until))


@dataclass(frozen=True, slots=True)
class _Ready:
    """A task whose image and inputs have been fetched, so that it is ready to start.

    Attributes:
        runnable: The resolved image. A guest's file stays on disk while this object is alive.
        run: The run's parameters.
        guard: The restrictions that apply to the task.
        access: The data that the task can read.
        folder: The attempt's directory.
        left_s: The seconds until the deadline.
        kills: The number of runs of this attempt that were killed.
        charged: Set once the run has been charged to a privacy budget.
    """

    runnable: RunnableImage
    run: RunRequest
    guard: DataGuard
    access: DataAccess
    folder: AttemptFolder
    left_s: float
    kills: int
    charged: threading.Event = field(default_factory=threading.Event)

    def has_had_data(self) -> bool:
        """Return whether a started run got its data, which a privacy budget can still deny."""
        return not self.guard.budgets or self.charged.is_set()


def _service_id(effect: Execute) -> str | None:
    return effect.task_id if effect.spec.is_service else None


def _output_topics(spec: TaskSpec) -> list[str]:
    topics = [output.topic for output in spec.outputs]
    return topics if spec.stream is None else [*topics, spec.stream.to]


def _name_needed_purpose(error: DataRefusedError, guard: DataGuard) -> DataRefusedError:
    """Replace a guest's refusal by one that names the purpose that the terms lack, if any."""
    if isinstance(error, ProgramRefusedError) and (
        name := find_needed_purpose(error.owner_message)
    ):
        try:
            guard.require_purpose(name)
        except MissingConsentError as missing:
            return missing
    return error


def _describe_use(effect: Execute, ready: _Ready) -> DataUse:
    stream = effect.spec.stream
    return DataUse(
        effect.task_id,
        ready.runnable.identity,
        datasets=tuple(ready.run.mounts),
        local_topics=stream.local_topics if stream else (),
        output_topic=stream.to if stream else None,
        requested_by=effect.spec.requested_by,
    )


def _permitted_progress(image: str, guard: DataGuard, send: OnProgress) -> OnProgress | None:
    """Return a callback that sends the progress that may leave the device; None if none may."""
    if not guard.withholds_details:
        return send

    def send_provenance(progress: dict[str, Any]) -> None:
        if progress.keys() == {PROVENANCE}:
            send(progress)

    return send_provenance if image.startswith(PROGRAM_SCHEME) and guard.allows_reports else None


@dataclass(slots=True)
class _Throttle:
    """A limiter that forwards one progress report per second, plus the last one on success."""

    clock: Callable[[], float]
    send: Callable[[dict[str, Any]], None]
    next_at: float = 0.0
    pending: dict[str, Any] | None = None

    def offer(self, progress: dict[str, Any]) -> None:
        now = self.clock()
        if now < self.next_at:
            self.pending = progress
            return
        self.next_at = now + PROGRESS_INTERVAL_S
        self.pending = None
        self.send(progress)

    def flush(self) -> None:
        if self.pending is not None:
            self.send(self.pending)
