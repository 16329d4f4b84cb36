"""Services: a proplet starts them again by itself, and they block nobody."""

import json
from dataclasses import replace
from typing import Any

import pytest
from roost.agent.events import GuestEnded, StartRequested, StopRequested, TaskScheduled
from roost.agent.task import HeldTask, Phase
from roost.chassis.core import Connected, Started, TimerFired
from roost.chassis.effects import Publish, SetTimer
from roost.proplet.core.effects import Execute, StopGuest
from roost.proplet.core.events import DataMountsReported
from roost.proplet.core.handle import MAX_SERVICES, PropletCore
from roost.proplet.core.service_restarts import MAX_BACKOFF_S, MAX_BROKER_BACKOFF_S
from roost.protocol.task.outcome import AttemptOutcome
from roost.protocol.task.presence import Presence, PresenceStatus
from roost.protocol.task.proplet_requests import StopReason
from roost.protocol.task.report import FailureReason, Usage
from roost.protocol.task.request import Restart, TaskInput, TaskSpec, TaskStream
from roost.protocol.task.timeouts import TOMBSTONE_S

JOB = TaskSpec(image="program:job")
SERVICE = JOB.model_copy(update={"restart": Restart.ALWAYS})
CRASH = AttemptOutcome(
    FailureReason.EXIT_CODE, "it ended with exit code 3", usage=Usage(wall_s=0.5)
)
YEAR_S = 365 * 86_400.0


class ServiceHarness:
    """A proplet's core with one slot, its states, timers and runs."""

    def __init__(self) -> None:
        card = Presence(proplet_id="p", status=PresenceStatus.ONLINE, boot_id="b")
        self.core, self.at = PropletCore(card, slots=1), 1000.0
        self.states: dict[tuple[str, str], Any] = {}
        self.timers: dict[str, float] = {}
        self.runs: list[str] = []
        self.killed: list[str] = []
        self.said: list[Any] = []

    def get(self, kind: str, id_: str, /) -> Any:
        """Return a state."""
        return self.states.get((kind, id_))

    def all(self, kind: str, /) -> dict[str, Any]:
        """Return all states of a kind."""
        return {id_: state for (each, id_), state in self.states.items() if each == kind}

    def handle(self, event: Any) -> None:
        """Let the core decide, and do it."""
        decision = self.core.handle(event, self)
        self.states |= decision.puts
        self.states = {key: state for key, state in self.states.items() if state is not None}
        for effect in decision.effects:
            if isinstance(effect, SetTimer):
                self.timers[effect.key] = effect.at
            elif isinstance(effect, Execute):
                self.runs.append(effect.task_id)
            elif isinstance(effect, StopGuest):
                self.killed.append(effect.task_id)
            elif isinstance(effect, Publish) and effect.topic.endswith("/report"):
                self.said.append(json.loads(effect.payload))

    def start(self, task_id: str, spec: TaskSpec) -> None:
        """Let the manager start a task."""
        self.handle(StartRequested(self.at, task_id, 1, 60.0, spec))

    def end(self, task_id: str, outcome: AttemptOutcome = CRASH) -> float:
        """Let a program end, wait until it runs again, and return how long that took."""
        self.handle(GuestEnded(self.at, task_id, 1, outcome))
        before, self.at = self.at, self.timers.pop(f"retry/{task_id}")
        self.handle(TimerFired(self.at, f"retry/{task_id}"))
        return self.at - before


@pytest.fixture
def board() -> ServiceHarness:
    """Return a board that runs one service, and has never met a broker."""
    made = ServiceHarness()
    made.handle(Started(made.at))
    made.start("s", SERVICE)
    return made


def test_service_restarts_with_exponential_backoff_reset_by_a_long_run(
    board: ServiceHarness,
) -> None:
    """TASK-170."""
    pauses = [board.end("s") for _ in range(11)]
    assert pauses[:4] == [1.0, 2.0, 4.0, 8.0]
    assert pauses[-1] == MAX_BACKOFF_S
    assert board.runs == ["s"] * 12
    assert board.end("s", replace(CRASH, usage=Usage(wall_s=61.0))) == 1.0
    assert board.end("s", AttemptOutcome(FailureReason.IMAGE_UNAVAILABLE, "away")) == 2.0


@pytest.mark.parametrize(
    ("outcome", "pause_s"), [(AttemptOutcome(FailureReason.DATA_REFUSED, "no"), 0), (CRASH, 1)]
)
def test_changed_terms_end_the_backoff_of_a_refused_service_only(
    board: ServiceHarness, outcome: AttemptOutcome, pause_s: float
) -> None:
    """GUEST-117."""
    board.handle(GuestEnded(board.at, "s", 1, outcome))
    board.handle(DataMountsReported(board.at, ("attic",)))
    assert board.timers["retry/s"] == board.at + pause_s


def test_a_service_without_its_local_broker_retries_soon(board: ServiceHarness) -> None:
    """STREAM-028."""
    outage = AttemptOutcome(FailureReason.INPUT_UNAVAILABLE, "cannot connect to the local broker")
    assert max(board.end("s", outage) for _ in range(11)) == MAX_BROKER_BACKOFF_S


def test_restarted_service_reports_running_with_its_last_exit_reason(board: ServiceHarness) -> None:
    """TASK-170."""
    board.handle(Connected(board.at, 1))
    board.end("s")
    board.end("s", AttemptOutcome(None))
    assert {each["status"] for each in board.said} == {"running"}
    assert [each["service"]["pause_s"] for each in board.said] == [1, 2]
    first, second = (each["message"] for each in board.said)
    assert first == "restarted 1 s after its last exit: exit_code: it ended with exit code 3"
    assert second.endswith("2 s after its last exit: it ended with exit code 0")


def test_service_has_no_deadline(board: ServiceHarness) -> None:
    """TASK-171."""
    assert board.timers["deadline/s"] > board.at + 50 * YEAR_S


def test_a_service_takes_no_slot(board: ServiceHarness) -> None:
    """TASK-172."""
    for name in ("job-1", "job-2"):
        board.start(name, JOB)
    board.start("t", SERVICE)
    assert board.runs == ["s", "job-1", "t"]


@pytest.mark.parametrize("resting", [False, True])
def test_cancel_stops_a_service_while_running_or_in_backoff(
    board: ServiceHarness, *, resting: bool
) -> None:
    """TASK-170."""
    if resting:
        board.handle(GuestEnded(board.at, "s", 1, CRASH))
    board.handle(StopRequested(board.at, "s", 1, StopReason.CANCELLED))
    board.handle(TimerFired(board.at + 1, "retry/s"))
    board.handle(TaskScheduled(board.at + 1, "s"))
    held = board.get("task", "s")
    assert isinstance(held, HeldTask)
    assert (held.phase, board.runs) == (Phase.STOPPED, ["s"])
    assert board.killed == ([] if resting else ["s"])
    assert board.timers["deadline/s"] == board.at + TOMBSTONE_S, "it is not remembered for ever"


def test_service_limit_rejects_new_services_but_not_new_attempts_or_tasks(
    board: ServiceHarness,
) -> None:
    """Regression: about 40 services took all threads, blocking runs and cancellations.

    TASK-172.
    """
    for number in range(1, MAX_SERVICES):
        board.handle(StartRequested(board.at, f"s{number}", 1, 60.0, SERVICE))
    board.said.clear()
    board.handle(StartRequested(board.at, "one-more", 1, 60.0, SERVICE))
    assert "already runs 64 services; cancel one first" in str(board.said)
    assert board.get("task", "one-more") is None
    board.handle(StartRequested(board.at, "s1", 2, 60.0, SERVICE))
    board.handle(StartRequested(board.at, "job", 1, 60.0, JOB))
    assert board.runs[-2:] == ["s1", "job"]


def test_a_refusal_names_its_code_once(board: ServiceHarness) -> None:
    board.end("s", AttemptOutcome(FailureReason.DATA_REFUSED, "data_refused (209): no broker"))
    assert board.get("task", "s").said.endswith("last exit: data_refused: no broker")


def test_replaced_version_is_stopped_only_after_the_next_inputs_arrive(
    board: ServiceHarness,
) -> None:
    """TASK-313."""

    def awaited(event):
        effects = board.core.handle(event, board).effects
        board.handle(event)
        return [effect.next_inputs for effect in effects if isinstance(effect, StopGuest)]

    digest = "a" * 64
    spec = SERVICE.model_copy(update={"inputs": (TaskInput(name="c", blob=f"manager/{digest}"),)})
    assert awaited(StartRequested(board.at, "s", 2, 60.0, spec)) == [(digest,)]
    assert awaited(Started(board.at)) == [(digest,)]
    assert awaited(StopRequested(board.at, "s", 2, StopReason.CANCELLED)) == [()]


@pytest.mark.parametrize(
    ("attempt", "reason", "ends"),
    [
        (1, StopReason.CANCELLED, True),
        (1, StopReason.STALE, False),
        (0, StopReason.CANCELLED, False),
    ],
)
def test_only_removal_ends_a_local_session_even_during_a_backoff(
    board: ServiceHarness, attempt: int, reason: StopReason, ends: bool
) -> None:
    """STREAM-027."""
    stream = TaskStream(topics=("$local/in",), to="$local/out")
    board.start("meter", SERVICE.model_copy(update={"stream": stream}))
    board.handle(GuestEnded(board.at, "meter", 1, CRASH))
    effects = board.core.handle(StopRequested(board.at, "meter", attempt, reason), board).effects
    assert (StopGuest("meter", attempt, ends_session=True) in effects) == ends
