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
from roost.proplet.adapters.data.rules_file import RULES_FILE_NAME, MountRulesFile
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

NOW = 1000.0


class Bench:
    """An executor over fakes; its clock stands still."""

    def __init__(self, folder: Path, modules: ModuleCache) -> None:
        self.now = NOW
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
        ticks = itertools.count(step=100)  # the pause is over when the first task comes
        self.executor = Executor(
            self.folders, runtimes, self.transport,
            Mounts(self.data, MountRulesFile(self.data / RULES_FILE_NAME)), lambda: self.now,
            self._post, 1.0,
            TaskStreamManager(
                self.session, folder / "streams", StreamLoadBalancer("p", lambda _tasks: None)
            ),
            LogStreamer(self.session, "p", lambda: NOW),
            OutputLog(folder / "printed", lambda: NOW, 10**6),
            threading.Semaphore(1), StartupDelay(lambda: False, lambda: next(ticks)),
        )  # fmt: skip

    def _post(self, event: Any) -> None:
        self.posted.append(event)
        self.on_post(event)

    def order(self, wasm: bytes, *, left_s: float = 60.0, **spec: Any) -> Execute:
        """Return the effect that runs a guest."""
        reference = f"blob:ops/{self.transport.offer('ops', wasm)}"
        task = TaskSpec.model_validate({"image": reference, **spec}, strict=False)
        return Execute("t:1", 2, task, self.now + left_s)

    def outcome(self, effect: Execute) -> AttemptOutcome:
        """Run it and return how it ended."""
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
def bench(tmp_path: Path, modules: ModuleCache) -> Bench:
    """Return an executor over fakes."""
    return Bench(tmp_path, modules)


def test_guest_runs_and_posts_a_started_event(bench: Bench) -> None:
    assert bench.outcome(bench.order(guests.say("hi"))).reason is None
    assert bench.posted == [GuestStarted(NOW, "t:1", 2)]
    assert bench.stdout == "hi"


def test_a_stream_is_subscribed_before_the_task_is_reported_as_running(bench: Bench) -> None:
    """A message sent in response to the `running` state must not be lost (STREAM-001)."""
    events = bench.posted
    bench.session.subscribe = lambda topics, *_args, **_options: events.append(topics)
    stream = {"topics": ["sensors/+"], "to": "alarms"}
    assert bench.outcome(bench.order(guests.say("hi"), stream=stream)).reason is None
    assert events[:2] == [["sensors/+"], GuestStarted(NOW, "t:1", 2)]


def test_task_waiting_for_a_slot_can_be_stopped(bench: Bench) -> None:
    """TASK-038."""
    bench.executor.slots.acquire()
    order = bench.order(guests.say("hi"))
    stop = threading.Timer(0.1, lambda: bench.executor.stop(StopGuest("t:1", 2)))
    stop.start()
    assert list(bench.executor.execute(order)) == []
    assert bench.posted == []


def test_service_runs_without_a_slot(bench: Bench) -> None:
    """A service that held a slot would block other tasks indefinitely (TASK-172)."""
    no_slots: Any = None
    bench.executor = replace(bench.executor, slots=no_slots)
    assert bench.outcome(bench.order(guests.say("hi"), restart="always")).reason is None
    assert bench.outcome(bench.order(guests.say("hi"))).reason is FailureReason.INTERNAL


def test_stdout_tail_is_reported_only_for_tasks_without_outputs(bench: Bench) -> None:
    """Stdout may itself be an output, which must go only to its topic (TASK-158)."""
    assert bench.outcome(bench.order(guests.say("hi"))).stdout_tail == "hi"
    outputs = [{"file": "x", "topic": "results/x"}]
    assert bench.outcome(bench.order(guests.say("hi"), outputs=outputs)).stdout_tail == ""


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
    bench: Bench, source: dict[str, str]
) -> None:
    """GUEST-011."""
    bench.transport.topics["some/topic"] = b"content"
    sha256 = bench.transport.offer("ops", b"content")
    source = {name: text.replace("{sha256}", sha256) for name, text in source.items()}
    effect = bench.order(guests.copies(4, "x"), inputs=[{"name": "x", **source}])
    assert bench.outcome(effect).reason is None
    assert bench.stdout == "content"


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
    bench: Bench, source: dict[str, str], said: str
) -> None:
    """TASK-040."""
    effect = bench.order(guests.NOTHING, inputs=[{"name": "x", **source}])
    outcome = bench.outcome(effect)
    assert outcome.reason is FailureReason.INPUT_UNAVAILABLE
    assert "input 'x'" in outcome.message
    assert said in outcome.message
    assert bench.posted == []


def test_only_requested_mounts_are_exposed_and_optional_mounts_may_be_absent(bench: Bench) -> None:
    """GUEST-012."""
    effect = bench.order(guests.copies(5, "x"), mounts=["attic?", "cellar?"])
    assert bench.outcome(effect).reason is None
    assert bench.stdout == "private"
    assert bench.outcome(bench.order(guests.copies(5, "x"))).reason is FailureReason.EXIT_CODE


def test_unknown_mount_error_lists_available_mounts(bench: Bench) -> None:
    """TASK-040."""
    outcome = bench.outcome(bench.order(guests.NOTHING, mounts=["cellar"]))
    assert outcome.reason is FailureReason.MOUNT_UNKNOWN
    assert "cellar" in outcome.message
    assert "attic" in outcome.message
    shutil.rmtree(bench.data / "attic")
    outcome = bench.outcome(bench.order(guests.NOTHING, mounts=["attic"]))
    assert "available mounts: none" in outcome.message


def test_missing_image_fails_with_image_unavailable(bench: Bench) -> None:
    """TASK-040."""
    effect = bench.order(guests.NOTHING)
    bench.transport.blobs.clear()
    assert bench.outcome(effect).reason is FailureReason.IMAGE_UNAVAILABLE


@pytest.mark.parametrize(("left_s", "waited"), [(60.0, "1"), (15.0, "1"), (1.0, "0.8")])
def test_image_fetch_times_out_before_the_task_deadline(
    bench: Bench, left_s: float, waited: str
) -> None:
    """A failure reported after the deadline would be ignored (TASK-040)."""
    effect = bench.order(guests.NOTHING, left_s=left_s)
    bench.transport.blobs.clear()
    message = bench.outcome(effect).message
    assert message.startswith(f"{effect.spec.image} was not found on the broker")
    assert f"(timed out after {waited} s " in message


@pytest.mark.parametrize(("left_s", "waited"), [(60.0, "1"), (15.0, "1"), (1.0, "0.8")])
@pytest.mark.parametrize("source", [{"topic": "nothing/here"}, {"blob": f"ops/{'0' * 64}"}])
def test_input_fetch_times_out_before_the_task_deadline(
    bench: Bench, source: dict[str, str], left_s: float, waited: str
) -> None:
    """TASK-081."""
    effect = bench.order(guests.NOTHING, left_s=left_s, inputs=[{"name": "x", **source}])
    outcome = bench.outcome(effect)
    assert outcome.reason is FailureReason.INPUT_UNAVAILABLE
    assert f"timed out after {waited} s" in outcome.message


def test_invalid_image_fails_with_image_refused(bench: Bench) -> None:
    assert bench.outcome(bench.order(b"garbage")).reason is FailureReason.IMAGE_REFUSED


def test_run_stops_at_the_earlier_of_deadline_and_wall_limit(bench: Bench) -> None:
    effect = bench.order(guests.SLEEPS, left_s=0.2, limits={"wall_s": 50.0})
    outcome = bench.outcome(effect)
    assert outcome.reason is FailureReason.TIME_LIMIT
    assert "the task's deadline" in outcome.message
    assert outcome.usage is not None
    assert outcome.usage.wall_s is not None
    assert outcome.usage.wall_s < 20, "not until wall_s; a busy machine notices late"
    outcome = bench.outcome(bench.order(guests.SLEEPS, limits={"wall_s": 0.2}))
    assert outcome.reason is FailureReason.TIME_LIMIT
    assert "raise the time limit" in outcome.message  # not "wall_s": callers may name it otherwise
    late = bench.outcome(bench.order(guests.NOTHING, left_s=0.0))
    assert late.reason is FailureReason.TIME_LIMIT
    assert "preparation" in late.message


def test_memory_output_and_stdout_limits_are_enforced(bench: Bench) -> None:
    memory = bench.order(guests.grows(1000, "unreachable"), limits={"memory_mb": 4})
    assert bench.outcome(memory).reason is FailureReason.MEMORY_LIMIT
    out = bench.order(guests.fills_out(), limits={"out_mb": 1})
    assert bench.outcome(out).reason is FailureReason.OUTPUT_LIMIT
    stdout = bench.order(guests.floods(1), limits={"stdout_mb": 1})
    assert bench.outcome(stdout).reason is FailureReason.STDOUT_LIMIT


@pytest.mark.parametrize(
    ("guest", "missing"),
    [
        (guests.writes("update", "x"), False),
        (guests.say("x"), False),
        (guests.NOTHING, True),
        (guests.links("../../../images", "update"), True),
    ],
    ids=["file", "stdout", "neither", "link"],
)
def test_output_is_missing_unless_written_to_a_file_or_stdout(
    bench: Bench, guest: bytes, *, missing: bool
) -> None:
    """GUEST-021."""
    effect = bench.order(guest, outputs=[{"file": "update", "topic": "to"}])
    outcome = bench.outcome(effect)
    assert outcome.exit_code == 0
    assert outcome.reason is (FailureReason.OUTPUT_MISSING if missing else None)
    assert outcome.usage is not None


def test_only_outputs_of_successful_runs_are_synced_to_disk(
    bench: Bench, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Outputs must be durable before the end of the run is committed (TASK-082)."""
    synced: list[str] = []
    monkeypatch.setattr(run_outcome.os, "fsync", lambda handle: synced.append(_name(handle)))
    outputs = [{"file": "update", "topic": "to"}]
    for guest in (guests.writes("update", "x"), guests.say("x")):
        bench.outcome(bench.order(guest, outputs=outputs))
        bench.executor.unsynced.sync_all()
    written = [name for name in synced if name != "module"]
    assert written == ["update", *["stdout", "out", "2"] * 2]
    synced.clear()
    bench.outcome(bench.order(guests.NOTHING))
    bench.outcome(bench.order(guests.TRAPS, outputs=outputs))
    bench.executor.unsynced.sync_all()
    assert set(synced) <= {"module"}, "nobody reads what these wrote"


def test_output_sync_failure_is_fatal(bench: Bench, monkeypatch: pytest.MonkeyPatch) -> None:
    """Retrying the sync would hide the data loss (TASK-082)."""
    outputs = [{"file": "update", "topic": "to"}]
    bench.outcome(bench.order(guests.writes("update", "x"), outputs=outputs))

    def fail(_handle: int) -> None:
        raise OSError(errno.ENOSPC, "No space left on device")

    monkeypatch.setattr(run_outcome.os, "fsync", fail)
    with pytest.raises(SyncFailedError, match="No space"):
        bench.executor.unsynced.sync_all()


def _name(handle: int) -> str:
    return Path(f"/proc/self/fd/{handle}").readlink().name


def test_throttled_progress_includes_the_first_and_last_report(bench: Bench) -> None:
    """TASK-034, GUEST-023."""
    lines = "".join(f'{{"n": {n}}}\n' for n in range(5))
    assert bench.outcome(bench.order(guests.say(lines))).reason is None
    told = [event.progress for event in bench.posted if isinstance(event, GuestProgressed)]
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


def test_stop_terminates_the_run_without_an_outcome(bench: Bench) -> None:
    effect = bench.order(guests.SLEEPS)
    stopping = StopGuest("t:1", 2)
    bench.on_post = lambda _event: threading.Timer(
        0.1, bench.executor.stop, args=(stopping,)
    ).start()
    assert list(bench.executor.execute(effect)) == []
    assert bench.executor.running == 0


def test_stop_before_the_run_cancels_only_that_attempt(bench: Bench) -> None:
    """After a restart, both effects may be pending in the journal."""
    effect = bench.order(guests.NOTHING)
    bench.executor.stop(StopGuest("t:1", 2))
    assert list(bench.executor.execute(effect)) == []
    bench.executor.stop(StopGuest("other", 2))
    later = Execute("t:1", 3, effect.spec, effect.until)
    assert len(list(bench.executor.execute(later))) == 1


def test_a_stop_frees_a_task_that_hangs_in_preparation(
    bench: Bench, monkeypatch: pytest.MonkeyPatch
) -> None:
    """TASK-018."""
    asked, answers = threading.Event(), threading.Event()

    def find(*_: Any) -> None:
        asked.set()
        answers.wait(60)

    monkeypatch.setattr(RuntimeRegistry, "find", find)
    ended: list[Any] = []
    order = bench.order(guests.say("hi"))
    runs = threading.Thread(target=lambda: ended.append(list(bench.executor.execute(order))))
    runs.start()
    assert asked.wait(60)
    bench.executor.stop(StopGuest("t:1", 2))
    runs.join(30)
    assert (ended, bench.executor.running) == ([[]], 0)
    answers.set()


def test_defer_interrupts_preparation_but_not_a_running_guest(
    bench: Bench, monkeypatch: pytest.MonkeyPatch
) -> None:
    """TASK-039."""
    order, find = bench.order(guests.say("hi")), RuntimeRegistry.find

    def put_off(*_: Any) -> None:
        bench.executor.defer(PutOff("t:1", 2))

    with monkeypatch.context() as patch:
        patch.setattr(RuntimeRegistry, "find", lambda *given: (put_off(), find(*given))[1])
        [unprepared] = bench.executor.execute(order)
    assert isinstance(unprepared, TaskPreparationDeferred)
    bench.on_post = put_off
    [ended] = bench.executor.execute(order)
    assert ended.outcome.reason is None


def test_pending_stops_are_bounded(bench: Bench, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("roost.proplet.adapters.executor._MAX_PENDING_STOPS", 2)
    for n in range(5):
        bench.executor.stop(StopGuest(f"t{n}", 1))
    assert list(bench.executor._stopped) == [("t3", 1), ("t4", 1)]


def test_stop_during_compilation_yields_no_outcome(bench: Bench) -> None:
    bench.on_post = lambda _event: bench.executor.stop(StopGuest("t:1", 2))
    fresh = guests.build(guests.leave(77))
    assert list(bench.executor.execute(bench.order(fresh))) == []


def test_disk_error_fails_the_task_instead_of_the_proplet(
    bench: Bench, monkeypatch: pytest.MonkeyPatch
) -> None:
    def full(_self: Path, _content: bytes) -> int:
        raise OSError(28, "No space left on device")

    monkeypatch.setattr(Path, "write_bytes", full)
    effect = bench.order(guests.NOTHING, inputs=[{"name": "x", "text": "y"}])
    outcome = bench.outcome(effect)
    assert outcome.reason is FailureReason.INTERNAL
    assert "No space left" in outcome.message
    assert str(bench.folders.root) in outcome.message, "where to make room"


def test_rerun_of_an_attempt_starts_with_clean_folders(bench: Bench) -> None:
    assert bench.outcome(bench.order(guests.writes("old", "x"))).reason is None
    folder = bench.folders.attempt("t:1", 2)
    folder.inputs.mkdir(exist_ok=True)
    (folder.inputs / "old").write_text("x")
    missing = bench.order(guests.copies(4, "old"), inputs=[{"name": "new", "text": "x"}])
    assert bench.outcome(missing).exit_code == 41
    assert bench.outcome(bench.order(guests.writes("new", "x"))).reason is None
    assert [path.name for path in folder.out.iterdir()] == ["new"]


def test_inputs_are_deleted_when_the_run_finishes(bench: Bench) -> None:
    """TASK-037."""
    effect = bench.order(guests.copies(4, "x"), inputs=[{"name": "x", "text": "given"}])
    assert bench.outcome(effect).reason is None
    assert bench.stdout == "given"
    assert not bench.folders.attempt("t:1", 2).inputs.exists()


def test_service_is_exempt_from_the_stdout_limit(bench: Bench) -> None:
    """A long-running task would eventually reach any limit (TASK-170)."""
    wasm, limits = guests.amounts("stdout", 16, 1), {"stdout_mb": 1}
    assert bench.outcome(bench.order(wasm, limits=limits)).reason is FailureReason.STDOUT_LIMIT
    bench.posted.clear()
    assert bench.outcome(bench.order(wasm, limits=limits, restart="always")).reason is None
    assert bench.stdout == ""


def test_log_streaming_on_guarded_data_requires_the_reports_permission(
    bench: Bench, monkeypatch: pytest.MonkeyPatch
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
        (bench.data / RULES_FILE_NAME).write_text(rule + reports)
        assert bench.outcome(bench.order(guests.say("hi"), mounts=["attic"])).reason is None
        assert followed == expected


def test_running_task_output_is_streamed_to_followers(bench: Bench) -> None:
    """TASK-180."""
    follow = Publish(FOLLOW.format(proplet_id="p", task_id="t:1"))
    bench.executor.followers.start()
    bench.on_post = lambda _event: None
    wasm = guests.say("hello", then=guests.SLEEP)
    sent = threading.Event()
    listener = bench.broker.session()
    listener.start()
    listener.subscribe(PRINTED.filter, lambda _found, _token: sent.set())

    def stop_when_heard() -> None:
        while not sent.wait(0.01):
            bench.broker.route(follow)
        bench.executor.stop(StopGuest("t:1", 2))

    other = threading.Thread(target=stop_when_heard)
    other.start()
    assert list(bench.executor.execute(bench.order(wasm))) == []
    other.join()


def test_compiling_event_precedes_started_only_on_the_first_run(bench: Bench) -> None:
    """GUEST-035."""
    order = bench.order(guests.large(3200))
    assert bench.outcome(order).reason is bench.outcome(order).reason is None
    assert [*map(type, bench.posted)] == [GuestCompiling, GuestStarted, GuestStarted]


def test_a_guest_can_be_compiled_ahead_of_time(bench: Bench) -> None:
    """The guest would trap if it ran (GUEST-036)."""
    wasm = guests.large(3200, "unreachable")
    assert bench.outcome(bench.order(wasm, env={"ROOST_COMPILE_ONLY": "1"})).reason is None
    assert bench.outcome(bench.order(wasm)).reason is FailureReason.TRAP
    assert [*map(type, bench.posted)] == [GuestCompiling, GuestStarted]
