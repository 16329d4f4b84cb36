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


def test_a_guest_runs_and_its_start_is_told(bench: Bench) -> None:
    """The start is told when everything is there."""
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


def test_a_task_that_is_ready_waits_for_a_slot(bench: Bench) -> None:
    """And can be stopped there (TASK-038)."""
    bench.executor.slots.acquire()
    order = bench.order(guests.say("hi"))
    stop = threading.Timer(0.1, lambda: bench.executor.stop(StopGuest("t:1", 2)))
    stop.start()
    assert list(bench.executor.execute(order)) == []
    assert bench.posted == []


def test_a_service_waits_for_no_slot(bench: Bench) -> None:
    """Nor does it keep one: else it would hold up every other task for ever (TASK-172)."""
    no_slots: Any = None
    bench.executor = replace(bench.executor, slots=no_slots)
    assert bench.outcome(bench.order(guests.say("hi"), restart="always")).reason is None
    assert bench.outcome(bench.order(guests.say("hi"))).reason is FailureReason.INTERNAL


def test_what_a_task_prints_is_told_unless_it_has_outputs(bench: Bench) -> None:
    """Standard output may be one of those, and they go to their topics alone (TASK-158)."""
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
def test_an_input_comes_from_each_source(bench: Bench, source: dict[str, str]) -> None:
    """And lies below ``/in`` under its name (GUEST-011)."""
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
def test_a_missing_input_is_named(bench: Bench, source: dict[str, str], said: str) -> None:
    """The guest does not begin (TASK-040)."""
    effect = bench.order(guests.NOTHING, inputs=[{"name": "x", **source}])
    outcome = bench.outcome(effect)
    assert outcome.reason is FailureReason.INPUT_UNAVAILABLE
    assert "input 'x'" in outcome.message
    assert said in outcome.message
    assert bench.posted == []


def test_a_mount_is_there_if_wanted(bench: Bench) -> None:
    """An optional mount that is there is there; one that is not is not (GUEST-012)."""
    effect = bench.order(guests.copies(5, "x"), mounts=["attic?", "cellar?"])
    assert bench.outcome(effect).reason is None
    assert bench.stdout == "private"
    assert bench.outcome(bench.order(guests.copies(5, "x"))).reason is FailureReason.EXIT_CODE


def test_an_unknown_mount_is_named(bench: Bench) -> None:
    """Together with those that are there (TASK-040)."""
    outcome = bench.outcome(bench.order(guests.NOTHING, mounts=["cellar"]))
    assert outcome.reason is FailureReason.MOUNT_UNKNOWN
    assert "cellar" in outcome.message
    assert "attic" in outcome.message
    shutil.rmtree(bench.data / "attic")
    outcome = bench.outcome(bench.order(guests.NOTHING, mounts=["attic"]))
    assert "available mounts: none" in outcome.message


def test_a_missing_image_is_named(bench: Bench) -> None:
    """It is not refused: it may come yet (TASK-040)."""
    effect = bench.order(guests.NOTHING)
    bench.transport.blobs.clear()
    assert bench.outcome(effect).reason is FailureReason.IMAGE_UNAVAILABLE


@pytest.mark.parametrize(("left_s", "waited"), [(60.0, "1"), (15.0, "1"), (1.0, "0.8")])
def test_a_missing_image_is_told_before_the_deadline(
    bench: Bench, left_s: float, waited: str
) -> None:
    """Nobody listens any more afterwards (TASK-040)."""
    effect = bench.order(guests.NOTHING, left_s=left_s)
    bench.transport.blobs.clear()
    message = bench.outcome(effect).message
    assert message.startswith(f"{effect.spec.image} was not found on the broker")
    assert f"(timed out after {waited} s " in message


@pytest.mark.parametrize(("left_s", "waited"), [(60.0, "1"), (15.0, "1"), (1.0, "0.8")])
@pytest.mark.parametrize("source", [{"topic": "nothing/here"}, {"blob": f"ops/{'0' * 64}"}])
def test_a_missing_input_is_told_before_the_deadline(
    bench: Bench, source: dict[str, str], left_s: float, waited: str
) -> None:
    """As a missing image is: its wait ends before the task's time does (TASK-081)."""
    effect = bench.order(guests.NOTHING, left_s=left_s, inputs=[{"name": "x", **source}])
    outcome = bench.outcome(effect)
    assert outcome.reason is FailureReason.INPUT_UNAVAILABLE
    assert f"timed out after {waited} s" in outcome.message


def test_an_image_that_is_none_is_refused(bench: Bench) -> None:
    """By the same name as everywhere."""
    assert bench.outcome(bench.order(b"garbage")).reason is FailureReason.IMAGE_REFUSED


def test_the_deadline_limits_the_run(bench: Bench) -> None:
    """Whatever ``wall_s`` says."""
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


def test_limits_are_passed_on(bench: Bench) -> None:
    """Memory, ``/out`` and printing."""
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
def test_an_output_is_a_file_or_stdout(bench: Bench, guest: bytes, *, missing: bool) -> None:
    """A guest that made neither has failed, though it says it has not (GUEST-021)."""
    effect = bench.order(guest, outputs=[{"file": "update", "topic": "to"}])
    outcome = bench.outcome(effect)
    assert outcome.exit_code == 0
    assert outcome.reason is (FailureReason.OUTPUT_MISSING if missing else None)
    assert outcome.usage is not None


def test_outputs_survive_a_loss_of_power(bench: Bench, monkeypatch: pytest.MonkeyPatch) -> None:
    """They are on disk, by their names, when it is committed that the run ended (TASK-082)."""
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


def test_a_disk_that_does_not_keep_an_output_ends_the_process(
    bench: Bench, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Not as a full disk, which is waited for: a second sync would hide the loss (TASK-082)."""
    outputs = [{"file": "update", "topic": "to"}]
    bench.outcome(bench.order(guests.writes("update", "x"), outputs=outputs))

    def fail(_handle: int) -> None:
        raise OSError(errno.ENOSPC, "No space left on device")

    monkeypatch.setattr(run_outcome.os, "fsync", fail)
    with pytest.raises(SyncFailedError, match="No space"):
        bench.executor.unsynced.sync_all()


def _name(handle: int) -> str:
    return Path(f"/proc/self/fd/{handle}").readlink().name


def test_progress_is_told(bench: Bench) -> None:
    """The first at once, the rest at most once a second, the last in any case.

    Proves TASK-034, GUEST-023.
    """
    lines = "".join(f'{{"n": {n}}}\n' for n in range(5))
    assert bench.outcome(bench.order(guests.say(lines))).reason is None
    told = [event.progress for event in bench.posted if isinstance(event, GuestProgressed)]
    assert told == [{"n": 0}, {"n": 4}]


def test_what_a_program_warns_of_is_in_the_log(monkeypatch: pytest.MonkeyPatch) -> None:
    """Each text once, whichever task says it (PROG-013)."""
    log, warned = Mock(), WarningLogger()
    monkeypatch.setattr("roost.proplet.adapters.logs.program_warnings.get_logger", lambda: log)
    for task, said in (("t:1", ["odd"]), ("t:2", ["odd", "slow", 3]), ("t:3", "odd")):
        warned.log(task, {"loss": 1, "warnings": said})
    told = [(each.kwargs["task"], each.kwargs["text"]) for each in log.warning.call_args_list]
    assert told == [("t:1", "odd"), ("t:2", "slow")]


def test_progress_goes_on_as_time_does() -> None:
    """A second later the next one is let through."""
    now = [0.0]
    told: list[dict[str, Any]] = []
    throttle = _Throttle(lambda: now[0], told.append)
    for at, n in ((0.0, 0), (0.5, 1), (0.9, 2), (1.0, 3), (1.5, 4), (2.5, 5)):
        now[0] = at
        throttle.offer({"n": n})
    throttle.flush()
    assert told == [{"n": 0}, {"n": 3}, {"n": 5}]


def test_a_stop_ends_the_run(bench: Bench) -> None:
    """Nothing comes of it: the core knows already."""
    effect = bench.order(guests.SLEEPS)
    stopping = StopGuest("t:1", 2)
    bench.on_post = lambda _event: threading.Timer(
        0.1, bench.executor.stop, args=(stopping,)
    ).start()
    assert list(bench.executor.execute(effect)) == []
    assert bench.executor.running == 0


def test_a_stop_before_the_run_holds(bench: Bench) -> None:
    """As after a restart, when both wait in the journal; other attempts are not meant."""
    effect = bench.order(guests.NOTHING)
    bench.executor.stop(StopGuest("t:1", 2))
    assert list(bench.executor.execute(effect)) == []
    bench.executor.stop(StopGuest("other", 2))
    later = Execute("t:1", 3, effect.spec, effect.until)
    assert len(list(bench.executor.execute(later))) == 1


def test_a_stop_frees_a_task_that_hangs_in_preparation(
    bench: Bench, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Its image may never come, and the thread that waits for it is wanted (TASK-018)."""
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


def test_a_preparation_that_is_put_off_begins_anew(
    bench: Bench, monkeypatch: pytest.MonkeyPatch
) -> None:
    """And a guest that runs already is left alone (TASK-039)."""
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


def test_remembered_stops_are_bounded(bench: Bench, monkeypatch: pytest.MonkeyPatch) -> None:
    """A stop for a run that had ended leaves little behind."""
    monkeypatch.setattr("roost.proplet.adapters.executor._MAX_PENDING_STOPS", 2)
    for n in range(5):
        bench.executor.stop(StopGuest(f"t{n}", 1))
    assert list(bench.executor._stopped) == [("t3", 1), ("t4", 1)]


def test_a_stop_while_compiling_ends_it(bench: Bench) -> None:
    """Nothing comes of it either."""
    bench.on_post = lambda _event: bench.executor.stop(StopGuest("t:1", 2))
    fresh = guests.build(guests.leave(77))
    assert list(bench.executor.execute(bench.order(fresh))) == []


def test_a_failure_of_the_device_is_an_outcome(
    bench: Bench, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A full disk fails the task; it does not stop the proplet."""

    def full(_self: Path, _content: bytes) -> int:
        raise OSError(28, "No space left on device")

    monkeypatch.setattr(Path, "write_bytes", full)
    effect = bench.order(guests.NOTHING, inputs=[{"name": "x", "text": "y"}])
    outcome = bench.outcome(effect)
    assert outcome.reason is FailureReason.INTERNAL
    assert "No space left" in outcome.message
    assert str(bench.folders.root) in outcome.message, "where to make room"


def test_a_run_again_finds_nothing_of_the_first(bench: Bench) -> None:
    """After a restart the same attempt begins from nothing: fresh inputs, fresh ``/out``."""
    assert bench.outcome(bench.order(guests.writes("old", "x"))).reason is None
    folder = bench.folders.attempt("t:1", 2)
    folder.inputs.mkdir(exist_ok=True)
    (folder.inputs / "old").write_text("x")
    missing = bench.order(guests.copies(4, "old"), inputs=[{"name": "new", "text": "x"}])
    assert bench.outcome(missing).exit_code == 41
    assert bench.outcome(bench.order(guests.writes("new", "x"))).reason is None
    assert [path.name for path in folder.out.iterdir()] == ["new"]


def test_inputs_go_with_the_end_of_the_run(bench: Bench) -> None:
    """Outputs stay until the deadline, which may be days; nobody reads inputs again (TASK-037)."""
    effect = bench.order(guests.copies(4, "x"), inputs=[{"name": "x", "text": "given"}])
    assert bench.outcome(effect).reason is None
    assert bench.stdout == "given"
    assert not bench.folders.attempt("t:1", 2).inputs.exists()


def test_a_service_may_print_as_much_as_it_likes(bench: Bench) -> None:
    """It would reach any limit some day, and be ended for it (TASK-170)."""
    wasm, limits = guests.amounts("stdout", 16, 1), {"stdout_mb": 1}
    assert bench.outcome(bench.order(wasm, limits=limits)).reason is FailureReason.STDOUT_LIMIT
    bench.posted.clear()
    assert bench.outcome(bench.order(wasm, limits=limits, restart="always")).reason is None
    assert bench.stdout == ""


def test_nobody_follows_a_task_that_reads_guarded_data(
    bench: Bench, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Who reads along would read the data (TASK-181)."""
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


def test_a_task_is_followed(bench: Bench) -> None:
    """While it runs (TASK-180)."""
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


def test_a_guest_is_not_running_while_it_is_compiled(bench: Bench) -> None:
    """Only the first run compiles it (GUEST-035)."""
    order = bench.order(guests.large(3200))
    assert bench.outcome(order).reason is bench.outcome(order).reason is None
    assert [*map(type, bench.posted)] == [GuestCompiling, GuestStarted, GuestStarted]


def test_a_guest_can_be_compiled_ahead_of_time(bench: Bench) -> None:
    """This one would trap if it ran (GUEST-036)."""
    wasm = guests.large(3200, "unreachable")
    assert bench.outcome(bench.order(wasm, env={"ROOST_COMPILE_ONLY": "1"})).reason is None
    assert bench.outcome(bench.order(wasm)).reason is FailureReason.TRAP
    assert [*map(type, bench.posted)] == [GuestCompiling, GuestStarted]
