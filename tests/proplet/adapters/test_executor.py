"""From an order to its outcome: mounts, image, inputs, the run, progress, outputs."""

import base64
import errno
import itertools
import shutil
import threading
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest
from roost.agent.events import GuestEnded, GuestProgressed, GuestStarted
from roost.chassis.effects import Publish
from roost.chassis.errors import SyncFailedError
from roost.images.registry import Registry
from roost.images.registry_options import RegistryOptions
from roost.proplet.adapters import run_outcome
from roost.proplet.adapters.data.mounts import Mounts
from roost.proplet.adapters.data.rules_file import MountRulesFile
from roost.proplet.adapters.executor import Executor, _Throttle
from roost.proplet.adapters.images.store import ImageStore
from roost.proplet.adapters.logs.log_streaming import LogStreamer
from roost.proplet.adapters.logs.output_log import OutputLog
from roost.proplet.adapters.logs.program_warnings import WarningLogger
from roost.proplet.adapters.startup_delay import StartupDelay
from roost.proplet.adapters.streams.load_balancing import StreamLoadBalancer
from roost.proplet.adapters.streams.subscriptions import TaskStreamManager
from roost.proplet.adapters.task_folders import TaskFolders
from roost.proplet.core.effects import Execute, PutOff, StopGuest
from roost.proplet.core.events import GuestCompiling, TaskPreparationDeferred
from roost.proplet.file_names import RULES_FILE_NAME
from roost.proplet.guest import ModuleCache
from roost.proplet.guest.persistent_storage import PersistentStorage
from roost.proplet.runtimes.interface import RuntimeRegistry
from roost.proplet.runtimes.wasm import WasmRuntime
from roost.protocol.task.outcome import AttemptOutcome
from roost.protocol.task.report import FailureReason
from roost.protocol.task.request import TaskSpec
from roost.protocol.task.topics import FOLLOW, PRINTED

from tests.proplet import guests, programs
from tests.support.memory_broker import MemoryBroker, MemoryTransport
from tests.support.waiting import DEADLINE_S

NOW = 1000.0


class ExecutorHarness:
    """An executor with fake dependencies and a fixed clock."""

    def __init__(self, folder: Path, modules: ModuleCache) -> None:
        self.now, self.is_trusted = NOW, True
        self.posted: list[Any] = []
        self.on_post: Callable[[Any], None] = lambda _event: None
        self.transport = MemoryTransport()
        self.data = folder / "data"
        (self.data / "attic").mkdir(parents=True)
        (self.data / "attic/x").write_text("private")
        self.folders = TaskFolders(folder / "tasks")
        registry = Registry(RegistryOptions(1.0), 10**6)
        self.images = ImageStore(folder / "images", self.transport, registry, 1.0, 10**6)
        self.broker = MemoryBroker()
        self.session = self.broker.session()
        self.session.start()
        kept = PersistentStorage(folder / "kept", lambda: self.now, 10**6)
        kept.sweep()
        runtimes = RuntimeRegistry(
            WasmRuntime(self.images, modules, kept), programs.runtime(folder)
        )
        rules = MountRulesFile(self.data / RULES_FILE_NAME, is_trusted=lambda: self.is_trusted)
        ticks = itertools.count(step=100)  # the pause is over when the first task comes
        self.executor = Executor(
            self.folders, runtimes, self.transport,
            Mounts(self.data, rules), lambda: self.now,
            self._post, 1.0,
            TaskStreamManager(
                self.session, folder / "streams", StreamLoadBalancer("p", lambda _tasks: None)
            ),
            LogStreamer(self.session, "p", lambda: NOW),
            OutputLog(folder / "printed", lambda: NOW, 10**6),
            threading.Semaphore(1), StartupDelay(lambda: False, lambda: next(ticks)),
            check_sums=lambda *_: None, check_partners=lambda *_: None,
        )  # fmt: skip

    def _post(self, event: Any) -> None:
        self.posted.append(event)
        self.on_post(event)

    def run_effect(self, wasm: bytes, *, left_s: float = 60.0, **spec: Any) -> Execute:
        """Return the effect that runs a guest."""
        reference = f"blob:ops/{self.transport.offer('ops', wasm)}"
        task = TaskSpec.model_validate({"image": reference, **spec}, strict=False)
        return Execute("t:1", 2, task, self.now + left_s)

    def outcome(self, effect: Execute) -> AttemptOutcome:
        """Run the guest and return its outcome."""
        [ended] = self.executor.execute(effect)
        assert isinstance(ended, GuestEnded)
        assert (ended.task_id, ended.attempt, ended.at) == ("t:1", 2, self.now)
        assert self.executor.running == 0
        return ended.outcome

    @property
    def stdout(self) -> str:
        """What the guest printed."""
        return self.folders.attempt("t:1", 2).stdout.read_text()


@pytest.fixture
def executor_harness(tmp_path: Path, modules: ModuleCache) -> ExecutorHarness:
    """Return an executor over fakes."""
    return ExecutorHarness(tmp_path, modules)


def test_guest_runs_and_posts_a_started_event(executor_harness: ExecutorHarness) -> None:
    assert executor_harness.outcome(executor_harness.run_effect(guests.prints("hi"))).reason is None
    assert executor_harness.posted == [GuestStarted(NOW, "t:1", 2)]
    assert executor_harness.stdout == "hi"


def test_a_stream_is_subscribed_before_the_task_is_reported_as_running(
    executor_harness: ExecutorHarness,
) -> None:
    """A message sent in response to the `running` state must not be lost (STREAM-001)."""
    events = executor_harness.posted
    executor_harness.session.subscribe = lambda topics, *_args, **_options: events.append(topics)
    stream = {"topics": ["sensors/+"], "to": "alarms"}
    assert (
        executor_harness.outcome(
            executor_harness.run_effect(guests.prints("hi"), stream=stream)
        ).reason
        is None
    )
    assert events[:2] == [["sensors/+"], GuestStarted(NOW, "t:1", 2)]


def test_task_waiting_for_a_slot_can_be_stopped(executor_harness: ExecutorHarness) -> None:
    """TASK-038."""
    executor_harness.executor.slots.acquire()
    order = executor_harness.run_effect(guests.prints("hi"))
    stop = threading.Timer(0.1, lambda: executor_harness.executor.stop(StopGuest("t:1", 2)))
    stop.start()
    assert list(executor_harness.executor.execute(order)) == []
    assert executor_harness.posted == []


def test_service_runs_without_a_slot(executor_harness: ExecutorHarness) -> None:
    """A service that held a slot would block other tasks indefinitely (TASK-172)."""
    no_slots: Any = None
    executor_harness.executor = replace(executor_harness.executor, slots=no_slots)
    assert (
        executor_harness.outcome(
            executor_harness.run_effect(guests.prints("hi"), restart="always")
        ).reason
        is None
    )
    assert (
        executor_harness.outcome(executor_harness.run_effect(guests.prints("hi"))).reason
        is FailureReason.INTERNAL
    )


def test_stdout_tail_is_reported_only_for_tasks_without_outputs(
    executor_harness: ExecutorHarness,
) -> None:
    """Stdout may itself be an output, which must go only to its topic (TASK-158)."""
    assert (
        executor_harness.outcome(executor_harness.run_effect(guests.prints("hi"))).stdout_tail
        == "hi"
    )
    outputs = [{"file": "x", "topic": "results/x"}]
    assert (
        executor_harness.outcome(
            executor_harness.run_effect(guests.prints("hi"), outputs=outputs)
        ).stdout_tail
        == ""
    )


@pytest.mark.parametrize(
    "source",
    [
        {"topic": "some/topic"},
        {"blob": "ops/{sha256}"},
        {"text": "content"},
        {"base64": base64.b64encode(b"content").decode()},
    ],
)
def test_input_can_come_from_topic_blob_text_or_base64(
    executor_harness: ExecutorHarness, source: dict[str, str]
) -> None:
    """GUEST-011."""
    executor_harness.transport.topics["some/topic"] = b"content"
    sha256 = executor_harness.transport.offer("ops", b"content")
    source = {name: text.replace("{sha256}", sha256) for name, text in source.items()}
    effect = executor_harness.run_effect(guests.copies(4, "x"), inputs=[{"name": "x", **source}])
    assert executor_harness.outcome(effect).reason is None
    assert executor_harness.stdout == "content"


@pytest.mark.parametrize(
    ("source", "said"),
    [
        ({"topic": "nothing/there"}, "a message on nothing/there"),
        ({"topic": "nothing/there"}, "this device may read it"),
        ({"blob": "ops/" + "0" * 64}, "waiting for blob"),
        ({"base64": "not base64!"}, "invalid base64"),
    ],
)
def test_missing_input_fails_before_the_guest_starts(
    executor_harness: ExecutorHarness, source: dict[str, str], said: str
) -> None:
    """TASK-040."""
    effect = executor_harness.run_effect(guests.NOTHING, inputs=[{"name": "x", **source}])
    outcome = executor_harness.outcome(effect)
    assert outcome.reason is FailureReason.INPUT_UNAVAILABLE
    assert "input 'x'" in outcome.message
    assert said in outcome.message
    assert executor_harness.posted == []


def test_only_requested_mounts_are_exposed_and_optional_mounts_may_be_absent(
    executor_harness: ExecutorHarness,
) -> None:
    """GUEST-012."""
    effect = executor_harness.run_effect(guests.copies(5, "x"), mounts=["attic?", "cellar?"])
    assert executor_harness.outcome(effect).reason is None
    assert executor_harness.stdout == "private"
    assert (
        executor_harness.outcome(executor_harness.run_effect(guests.copies(5, "x"))).reason
        is FailureReason.EXIT_CODE
    )


def test_unknown_mount_error_lists_available_mounts(executor_harness: ExecutorHarness) -> None:
    """TASK-040."""
    outcome = executor_harness.outcome(
        executor_harness.run_effect(guests.NOTHING, mounts=["cellar"])
    )
    assert outcome.reason is FailureReason.MOUNT_UNKNOWN
    assert "cellar" in outcome.message
    assert "attic" in outcome.message
    shutil.rmtree(executor_harness.data / "attic")
    outcome = executor_harness.outcome(
        executor_harness.run_effect(guests.NOTHING, mounts=["attic"])
    )
    assert "available datasets: none" in outcome.message


def test_missing_image_fails_with_image_unavailable(executor_harness: ExecutorHarness) -> None:
    """TASK-040."""
    effect = executor_harness.run_effect(guests.NOTHING)
    executor_harness.transport.blobs.clear()
    assert executor_harness.outcome(effect).reason is FailureReason.IMAGE_UNAVAILABLE


@pytest.mark.parametrize(("left_s", "waited"), [(60.0, "1"), (15.0, "1"), (1.0, "0.8")])
def test_image_fetch_times_out_before_the_task_deadline(
    executor_harness: ExecutorHarness, left_s: float, waited: str
) -> None:
    """A failure reported after the deadline would be ignored (TASK-040)."""
    effect = executor_harness.run_effect(guests.NOTHING, left_s=left_s)
    executor_harness.transport.blobs.clear()
    message = executor_harness.outcome(effect).message
    assert message.startswith(f"{effect.spec.image} was not found on the broker")
    assert f"(timed out after {waited} s " in message


@pytest.mark.parametrize(("left_s", "waited"), [(60.0, "1"), (15.0, "1"), (1.0, "0.8")])
@pytest.mark.parametrize("source", [{"topic": "nothing/here"}, {"blob": f"ops/{'0' * 64}"}])
def test_input_fetch_times_out_before_the_task_deadline(
    executor_harness: ExecutorHarness, source: dict[str, str], left_s: float, waited: str
) -> None:
    """TASK-081."""
    effect = executor_harness.run_effect(
        guests.NOTHING, left_s=left_s, inputs=[{"name": "x", **source}]
    )
    outcome = executor_harness.outcome(effect)
    assert outcome.reason is FailureReason.INPUT_UNAVAILABLE
    assert f"timed out after {waited} s" in outcome.message


def test_invalid_image_fails_with_image_refused(executor_harness: ExecutorHarness) -> None:
    assert (
        executor_harness.outcome(executor_harness.run_effect(b"garbage")).reason
        is FailureReason.IMAGE_REFUSED
    )


def test_run_stops_at_the_earlier_of_deadline_and_wall_limit(
    executor_harness: ExecutorHarness,
) -> None:
    effect = executor_harness.run_effect(guests.SLEEPS, left_s=0.2, limits={"wall_s": 50.0})
    outcome = executor_harness.outcome(effect)
    assert outcome.reason is FailureReason.TIME_LIMIT
    assert "the task's deadline" in outcome.message
    assert outcome.usage is not None
    assert outcome.usage.wall_s is not None
    assert outcome.usage.wall_s < 20, "not until wall_s; a busy machine notices late"
    outcome = executor_harness.outcome(
        executor_harness.run_effect(guests.SLEEPS, limits={"wall_s": 0.2})
    )
    assert outcome.reason is FailureReason.TIME_LIMIT
    assert "raise the time limit" in outcome.message  # not "wall_s": callers may name it otherwise
    late = executor_harness.outcome(executor_harness.run_effect(guests.NOTHING, left_s=0.0))
    assert late.reason is FailureReason.TIME_LIMIT
    assert "preparation" in late.message


def test_memory_output_and_stdout_limits_are_enforced(executor_harness: ExecutorHarness) -> None:
    memory = executor_harness.run_effect(guests.grows(1000, "unreachable"), limits={"memory_mb": 4})
    assert executor_harness.outcome(memory).reason is FailureReason.MEMORY_LIMIT
    out = executor_harness.run_effect(guests.fills_out(), limits={"out_mb": 1})
    assert executor_harness.outcome(out).reason is FailureReason.OUTPUT_LIMIT
    stdout = executor_harness.run_effect(guests.floods(1), limits={"stdout_mb": 1})
    assert executor_harness.outcome(stdout).reason is FailureReason.STDOUT_LIMIT


@pytest.mark.parametrize(
    ("guest", "missing"),
    [
        (guests.writes("update", "x"), False),
        (guests.prints("x"), False),
        (guests.NOTHING, True),
        (guests.links("../../../images", "update"), True),
    ],
    ids=["file", "stdout", "neither", "link"],
)
def test_output_is_missing_unless_written_to_a_file_or_stdout(
    executor_harness: ExecutorHarness, guest: bytes, *, missing: bool
) -> None:
    """GUEST-021."""
    effect = executor_harness.run_effect(guest, outputs=[{"file": "update", "topic": "to"}])
    outcome = executor_harness.outcome(effect)
    assert outcome.exit_code == 0
    assert outcome.reason is (FailureReason.OUTPUT_MISSING if missing else None)
    assert outcome.usage is not None


def test_only_outputs_of_successful_runs_are_synced_to_disk(
    executor_harness: ExecutorHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Outputs must be durable before the end of the run is committed (TASK-082)."""
    synced: list[str] = []
    monkeypatch.setattr(run_outcome.os, "fsync", lambda handle: synced.append(_name(handle)))
    outputs = [{"file": "update", "topic": "to"}]
    for guest in (guests.writes("update", "x"), guests.prints("x")):
        executor_harness.outcome(executor_harness.run_effect(guest, outputs=outputs))
        executor_harness.executor.unsynced.sync_all()
    written = [name for name in synced if name != "module"]
    assert written == ["update", "out", "2", "stdout", "out", "2"]
    synced.clear()
    executor_harness.outcome(executor_harness.run_effect(guests.NOTHING))
    executor_harness.outcome(executor_harness.run_effect(guests.TRAPS, outputs=outputs))
    executor_harness.executor.unsynced.sync_all()
    assert set(synced) <= {"module"}, "nobody reads what these wrote"


def test_output_sync_failure_is_fatal(
    executor_harness: ExecutorHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Retrying the sync would hide the data loss (TASK-082)."""
    outputs = [{"file": "update", "topic": "to"}]
    executor_harness.outcome(
        executor_harness.run_effect(guests.writes("update", "x"), outputs=outputs)
    )

    def fail(_handle: int) -> None:
        raise OSError(errno.ENOSPC, "No space left on device")

    monkeypatch.setattr(run_outcome.os, "fsync", fail)
    with pytest.raises(SyncFailedError, match="No space"):
        executor_harness.executor.unsynced.sync_all()


def _name(handle: int) -> str:
    return Path(f"/proc/self/fd/{handle}").readlink().name


def test_throttled_progress_includes_the_first_and_last_report(
    executor_harness: ExecutorHarness,
) -> None:
    """TASK-034, GUEST-023."""
    lines = "".join(f'{{"n": {n}}}\n' for n in range(5))
    assert (
        executor_harness.outcome(executor_harness.run_effect(guests.prints(lines))).reason is None
    )
    told = [
        event.progress for event in executor_harness.posted if isinstance(event, GuestProgressed)
    ]
    assert told == [{"n": 0}, {"n": 4}]


def test_program_warnings_are_logged_once_across_tasks(monkeypatch: pytest.MonkeyPatch) -> None:
    """PROG-013."""
    log, warned = Mock(), WarningLogger()
    monkeypatch.setattr("roost.proplet.adapters.logs.program_warnings.get_logger", lambda: log)
    for task, said in (("t:1", ["odd"]), ("t:2", ["odd", "slow", 3]), ("t:3", "odd")):
        warned.log(task, {"loss": 1, "warnings": said})
    told = [(each.kwargs["task"], each.kwargs["text"]) for each in log.warning.call_args_list]
    assert told == [("t:1", "odd"), ("t:2", "slow")]


def test_throttle_passes_one_progress_report_per_second() -> None:
    now = [0.0]
    told: list[dict[str, Any]] = []
    throttle = _Throttle(lambda: now[0], told.append)
    for at, n in ((0.0, 0), (0.5, 1), (0.9, 2), (1.0, 3), (1.5, 4), (2.5, 5)):
        now[0] = at
        throttle.offer({"n": n})
    throttle.flush()
    assert told == [{"n": 0}, {"n": 3}, {"n": 5}]


def test_stop_terminates_the_run_without_an_outcome(executor_harness: ExecutorHarness) -> None:
    effect = executor_harness.run_effect(guests.SLEEPS)
    stopping = StopGuest("t:1", 2)
    executor_harness.on_post = lambda _event: threading.Timer(
        0.1, executor_harness.executor.stop, args=(stopping,)
    ).start()
    assert list(executor_harness.executor.execute(effect)) == []
    assert executor_harness.executor.running == 0


def test_stop_before_the_run_cancels_only_that_attempt(executor_harness: ExecutorHarness) -> None:
    """After a restart, both effects may be pending in the journal."""
    effect = executor_harness.run_effect(guests.NOTHING)
    executor_harness.executor.stop(StopGuest("t:1", 2))
    assert list(executor_harness.executor.execute(effect)) == []
    executor_harness.executor.stop(StopGuest("other", 2))
    later = Execute("t:1", 3, effect.spec, effect.until)
    assert len(list(executor_harness.executor.execute(later))) == 1


def test_a_stop_frees_a_task_that_hangs_in_preparation(
    executor_harness: ExecutorHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    """TASK-018."""
    asked, answers = threading.Event(), threading.Event()

    def find(*_: Any) -> None:
        asked.set()
        answers.wait(2 * DEADLINE_S)

    monkeypatch.setattr(RuntimeRegistry, "find", find)
    ended: list[Any] = []
    order = executor_harness.run_effect(guests.prints("hi"))
    runs = threading.Thread(
        target=lambda: ended.append(list(executor_harness.executor.execute(order)))
    )
    runs.start()
    assert asked.wait(DEADLINE_S)
    executor_harness.executor.stop(StopGuest("t:1", 2))
    runs.join(DEADLINE_S)
    assert (ended, executor_harness.executor.running) == ([[]], 0)
    answers.set()


def test_defer_interrupts_preparation_but_not_a_running_guest(
    executor_harness: ExecutorHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    """TASK-039."""
    order, find = executor_harness.run_effect(guests.prints("hi")), RuntimeRegistry.find

    def put_off(*_: Any) -> None:
        executor_harness.executor.defer(PutOff("t:1", 2))

    with monkeypatch.context() as patch:
        patch.setattr(RuntimeRegistry, "find", lambda *given: (put_off(), find(*given))[1])
        [unprepared] = executor_harness.executor.execute(order)
    assert isinstance(unprepared, TaskPreparationDeferred)
    executor_harness.on_post = put_off
    [ended] = executor_harness.executor.execute(order)
    assert ended.outcome.reason is None


def test_pending_stops_are_bounded(
    executor_harness: ExecutorHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("roost.proplet.adapters.executor._MAX_PENDING_STOPS", 2)
    for n in range(5):
        executor_harness.executor.stop(StopGuest(f"t{n}", 1))
    assert list(executor_harness.executor._stopped) == [("t3", 1), ("t4", 1)]


def test_stop_during_compilation_yields_no_outcome(executor_harness: ExecutorHarness) -> None:
    executor_harness.on_post = lambda _event: executor_harness.executor.stop(StopGuest("t:1", 2))
    fresh = guests.build(guests.exits(77))
    assert list(executor_harness.executor.execute(executor_harness.run_effect(fresh))) == []


def test_disk_error_fails_the_task_instead_of_the_proplet(
    executor_harness: ExecutorHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    def full(_self: Path, _content: bytes) -> int:
        raise OSError(28, "No space left on device")

    monkeypatch.setattr(Path, "write_bytes", full)
    effect = executor_harness.run_effect(guests.NOTHING, inputs=[{"name": "x", "text": "y"}])
    outcome = executor_harness.outcome(effect)
    assert outcome.reason is FailureReason.INTERNAL
    assert "No space left" in outcome.message
    assert str(executor_harness.folders.root) in outcome.message, "where to make room"


def test_rerun_of_an_attempt_starts_with_clean_folders(executor_harness: ExecutorHarness) -> None:
    assert (
        executor_harness.outcome(executor_harness.run_effect(guests.writes("old", "x"))).reason
        is None
    )
    folder = executor_harness.folders.attempt("t:1", 2)
    folder.inputs.mkdir(exist_ok=True)
    (folder.inputs / "old").write_text("x")
    missing = executor_harness.run_effect(
        guests.copies(4, "old"), inputs=[{"name": "new", "text": "x"}]
    )
    assert executor_harness.outcome(missing).exit_code == 41
    assert (
        executor_harness.outcome(executor_harness.run_effect(guests.writes("new", "x"))).reason
        is None
    )
    assert [path.name for path in folder.out.iterdir()] == ["new"]


def test_inputs_are_deleted_when_the_run_finishes(executor_harness: ExecutorHarness) -> None:
    """TASK-037."""
    effect = executor_harness.run_effect(
        guests.copies(4, "x"), inputs=[{"name": "x", "text": "given"}]
    )
    assert executor_harness.outcome(effect).reason is None
    assert executor_harness.stdout == "given"
    assert not executor_harness.folders.attempt("t:1", 2).inputs.exists()


def test_service_is_exempt_from_the_stdout_limit(executor_harness: ExecutorHarness) -> None:
    """A long-running task would eventually reach any limit (TASK-170)."""
    wasm, limits = guests.writes_blocks("stdout", 16, 1), {"stdout_mb": 1}
    assert (
        executor_harness.outcome(executor_harness.run_effect(wasm, limits=limits)).reason
        is FailureReason.STDOUT_LIMIT
    )
    executor_harness.posted.clear()
    assert (
        executor_harness.outcome(
            executor_harness.run_effect(wasm, limits=limits, restart="always")
        ).reason
        is None
    )
    assert executor_harness.stdout == ""


def test_log_streaming_on_guarded_data_requires_the_reports_permission(
    executor_harness: ExecutorHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    """TASK-181."""
    followed: list[str] = []
    follow = LogStreamer.stream_task

    def of(self: LogStreamer, task_id: str) -> Any:
        followed.append(task_id)
        return follow(self, task_id)

    monkeypatch.setattr(LogStreamer, "stream_task", of)
    rule = '[[allow]]\nmount = "attic"\nimages = ["*"]\ntopics = ["#"]\nreports = '
    for reports, expected in (("false", []), ("true", ["t:1"])):
        (executor_harness.data / RULES_FILE_NAME).write_text(rule + reports)
        assert (
            executor_harness.outcome(
                executor_harness.run_effect(guests.prints("hi"), mounts=["attic"])
            ).reason
            is None
        )
        assert followed == expected


def test_running_task_output_is_streamed_to_followers(executor_harness: ExecutorHarness) -> None:
    """TASK-180."""
    follow = Publish(FOLLOW.format(proplet_id="p", task_id="t:1"))
    executor_harness.executor.followers.start()
    executor_harness.on_post = lambda _event: None
    wasm = guests.prints("hello", then=guests.SLEEP)
    sent = threading.Event()
    listener = executor_harness.broker.session()
    listener.start()
    listener.subscribe(PRINTED.filter, lambda _found, _token: sent.set())

    def stop_when_heard() -> None:
        while not sent.wait(0.01):
            executor_harness.broker.route(follow)
        executor_harness.executor.stop(StopGuest("t:1", 2))

    other = threading.Thread(target=stop_when_heard)
    other.start()
    assert list(executor_harness.executor.execute(executor_harness.run_effect(wasm))) == []
    other.join()


def test_compiling_event_precedes_started_only_on_the_first_run(
    executor_harness: ExecutorHarness,
) -> None:
    """GUEST-035."""
    order = executor_harness.run_effect(guests.large(3200))
    assert executor_harness.outcome(order).reason is executor_harness.outcome(order).reason is None
    assert [*map(type, executor_harness.posted)] == [GuestCompiling, GuestStarted, GuestStarted]


def test_a_guest_can_be_compiled_ahead_of_time(executor_harness: ExecutorHarness) -> None:
    """The guest would trap if it ran (GUEST-036)."""
    wasm = guests.large(3200, "unreachable")
    assert (
        executor_harness.outcome(
            executor_harness.run_effect(wasm, env={"ROOST_COMPILE_ONLY": "1"})
        ).reason
        is None
    )
    assert executor_harness.outcome(executor_harness.run_effect(wasm)).reason is FailureReason.TRAP
    assert [*map(type, executor_harness.posted)] == [GuestCompiling, GuestStarted]


def test_service_without_local_topics_ends_an_earlier_session(
    executor_harness: ExecutorHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    """STREAM-027."""
    ended: list[str] = []
    monkeypatch.setattr(executor_harness.executor.streams.local, "end_session", ended.append)
    effect = executor_harness.run_effect(guests.prints("hi"), restart="always")
    executor_harness.outcome(effect)
    assert ended == [effect.task_id]
