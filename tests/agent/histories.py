"""A state machine that checks a task agent's invariants under any order of events.

A small world around a core: a manager that starts, repeats, replaces and stops attempts, a
device that carries effects out at its leisure, a clock, a connection that breaks, and a process
that is killed. Histories are realistic: requests are those of a manager, only started runs can
end, and what a killed process had not carried out, the next one does.
"""

import json
from dataclasses import dataclass, field
from typing import Any

import hypothesis.strategies as st
from hypothesis.stateful import RuleBasedStateMachine, initialize, invariant, precondition, rule
from roost.agent.effects import Discard, SendOutputs
from roost.agent.events import (
    OutputsDelayed,
    OutputsSent,
    ResendRequested,
    StartRequested,
    StopRequested,
)
from roost.agent.task import HeldTask, Phase, task_key
from roost.chassis.core import Connected, Disconnected, Started, TimerFired
from roost.chassis.effects import ClearTimer, Publish, SetTimer
from roost.ios_bridge.core.effects import Prepare
from roost.proplet.core.effects import Execute, PutOff, StopGuest, Sweep
from roost.proplet.core.events import TaskPreparationDeferred
from roost.protocol.task.outcome import AttemptOutcome
from roost.protocol.task.proplet_requests import StopReason
from roost.protocol.task.report import FailureReason
from roost.protocol.task.request import TaskSpec
from roost.protocol.task.timeouts import TOMBSTONE_S

from .agents import PLAIN, SPEC
from .world import World

TASKS = ("a", "b", "c", "d")
TASK_DEADLINE_S = 100.0
FAILED = AttemptOutcome(FailureReason.TRAP, "trap")
DONE = AttemptOutcome(None, exit_code=0)
Key = tuple[str, int]


@dataclass
class Attempt:
    """The manager's view of an attempt.

    Attributes:
        spec: The task's specification.
        deadline: When its time is over.
        stopped: Whether a stop was requested.
        final: The final statuses that were reported.
    """

    spec: TaskSpec
    deadline: float
    stopped: bool = False
    final: set[str] = field(default_factory=set)


class Histories(RuleBasedStateMachine):
    """The environment of one agent, with a rule for each possible event.

    Attributes:
        device: The device's name within the agent, or empty if the agent has only one.
        slots: The maximum number of concurrent tasks.
        busy: The phases of tasks that run.
    """

    device = ""
    slots = 1
    busy: tuple[Phase, ...] = ()

    def new_world(self) -> World:
        """Return the agent's core, which has not started yet."""
        raise NotImplementedError

    def wake(self) -> None:
        """Send the events that a device reports at startup and periodically."""
        raise NotImplementedError

    def is_connected(self) -> bool:
        """Whether the broker is there."""
        raise NotImplementedError

    def end_run(self, effect: Any, outcome: AttemptOutcome) -> None:
        """Let a guest begin and end."""
        raise NotImplementedError

    @initialize()
    def begin(self) -> None:
        """Start the process."""
        self.now = 1000.0
        self.world = self.new_world()
        self.timers: dict[str, float] = {}
        self.attempts: dict[Key, Attempt] = {}
        self.begun: list[Any] = []
        self.ever_begun: set[Key] = set()
        self.sending: list[SendOutputs] = []
        self.sent: set[Key] = set()
        self.put_off: set[Key] = set()
        self.unprepared: list[Key] = []
        self.late: set[Key] = set()  # what gave its slot up, and got one from the executor later
        self.files: set[Key] = set()
        self.presence: dict[str, Any] | None = None
        self.generation = 0
        self.do(Started(self.now))
        self.wake()

    def tasks(self) -> dict[str, HeldTask]:
        """Return what the agent holds."""
        return {held.task_id: held for held in self.world.all("task").values()}

    def held(self, task_id: str) -> HeldTask:
        """Return one task that the agent holds."""
        found: HeldTask = self.world.get("task", task_key(self.device, task_id))
        return found

    def do(self, event: Any) -> None:
        """Handle an event and record its effects."""
        self.react(event)
        while self.unprepared:
            key = self.unprepared.pop()
            self.mark_run_ended(key)
            self.put_off.add(key)  # it may begin anew
            self.react(TaskPreparationDeferred(self.now, *key))

    def react(self, event: Any) -> None:
        """Handle one event."""
        effects = self.world.do(event).effects
        self.unprepared += [
            (each.task_id, each.attempt) for each in effects if isinstance(each, PutOff)
        ]
        for effect in effects:
            match effect:
                case SetTimer(key, at):
                    self.timers[key] = at
                case ClearTimer(key):
                    self.timers.pop(key, None)
                case Publish():
                    self.receive(effect)
                case Execute() | Prepare():
                    self.begin_run(effect)
                case SendOutputs(task_id, attempt):
                    assert "failed" not in self.attempts[task_id, attempt].final
                    under_way = [(each.task_id, each.attempt) for each in self.sending]
                    assert (task_id, attempt) not in under_way, "sent twice at once"
                    self.sending.append(effect)
                case StopGuest(task_id, attempt):
                    self.mark_run_ended((task_id, attempt))
                case Discard(task_id, below):
                    self.files = {key for key in self.files if key[0] != task_id or key[1] >= below}
                case Sweep(keep):
                    self.files &= set(keep)

    def mark_run_ended(self, key: Key) -> None:
        """Record that a guest is no longer running."""
        self.begun = [run for run in self.begun if (run.task_id, run.attempt) != key]

    def begin_run(self, effect: Any) -> None:
        """Check that no attempt runs twice, after its stop request or past its deadline."""
        key = (effect.task_id, effect.attempt)
        assert key not in self.ever_begun - self.put_off, "run twice"
        assert not self.attempts[key].stopped, "run after its stop"
        assert effect.until == self.attempts[key].deadline
        assert effect.until > self.now
        later = [attempt for task, attempt in self.attempts if task == effect.task_id]
        assert effect.attempt == max(later), "an old attempt runs"
        self.ever_begun.add(key)
        self.files.add(key)
        self.begun.append(effect)

    def receive(self, message: Publish) -> None:
        """Receive reports in order and store the presence, as the manager does."""
        assert self.is_connected(), "said without a broker"
        if message.topic.endswith("/presence"):
            self.presence = json.loads(message.payload)
        if not message.topic.endswith("/report"):
            return
        report = json.loads(message.payload)
        key = (message.topic.split("/")[3], report["attempt"])
        attempt = self.attempts[key]
        if report["status"] not in ("succeeded", "failed"):
            assert not attempt.final, "news after the end"
            return
        attempt.final.add(report["status"])
        assert len(attempt.final) == 1, "two different ends"
        if report["status"] == "succeeded" and attempt.spec.outputs:
            assert key in self.sent, "success before its outputs were there"

    def newest(self, task_id: str) -> int:
        """Return the number of the newest attempt; 0: none."""
        return max((attempt for task, attempt in self.attempts if task == task_id), default=0)

    @rule(task_id=st.sampled_from(TASKS), spec=st.sampled_from([PLAIN, SPEC]))
    def start(self, task_id: str, spec: TaskSpec) -> None:
        """The manager starts a new attempt."""
        attempt = self.newest(task_id) + 1
        self.attempts[task_id, attempt] = Attempt(spec, self.now + TASK_DEADLINE_S)
        self.do(
            StartRequested(self.now, task_id, attempt, TASK_DEADLINE_S, spec, device=self.device)
        )
        held = self.held(task_id)
        assert (held.attempt, held.phase.is_listed) == (attempt, True), "a new attempt is not held"

    @precondition(lambda self: self.attempts)
    @rule(data=st.data())
    def start_again(self, data: st.DataObject) -> None:
        """A start comes twice, or late."""
        (task_id, attempt), known = data.draw(st.sampled_from(list(self.attempts.items())))
        remaining_s = max(0.0, known.deadline - self.now)
        again = (task_id, attempt, remaining_s, known.spec)
        self.do(StartRequested(self.now, *again, device=self.device))

    @rule(
        task_id=st.sampled_from(TASKS),
        reason=st.sampled_from([StopReason.CANCELLED, StopReason.STALE, StopReason.EXPIRED]),
        ahead=st.booleans(),
    )
    def stop(self, task_id: str, reason: StopReason, *, ahead: bool) -> None:
        """The manager stops the newest attempt; the stop may overtake the start."""
        attempt = self.newest(task_id) + ahead
        if (task_id, attempt) not in self.attempts:
            self.attempts[task_id, attempt] = Attempt(SPEC, self.now + TASK_DEADLINE_S)
        for (task, number), known in self.attempts.items():
            known.stopped = known.stopped or (task == task_id and number <= attempt)
        self.do(StopRequested(self.now, task_id, attempt, reason, device=self.device))

    @precondition(lambda self: self.attempts)
    @rule(data=st.data())
    def record(self, data: st.DataObject) -> None:
        """The manager answers a final report."""
        ended = [key for key, known in self.attempts.items() if known.final]
        if ended:
            task_id, attempt = data.draw(st.sampled_from(ended))
            self.acknowledge_report(task_id, attempt)

    def acknowledge_report(self, task_id: str, attempt: int) -> None:
        """Acknowledge a final report."""
        self.do(StopRequested(self.now, task_id, attempt, StopReason.RECORDED, device=self.device))

    @rule()
    def resend(self) -> None:
        """Someone missed all outputs, and asks twice (TASK-037)."""
        for task_id in TASKS * 2:
            self.do(ResendRequested(self.now, task_id, device=self.device))

    @precondition(lambda self: self.begun)
    @rule(data=st.data(), outcome=st.sampled_from([DONE, DONE, FAILED]))
    def end_a_run(self, data: st.DataObject, outcome: AttemptOutcome) -> None:
        """A guest begins and ends."""
        effect = data.draw(st.sampled_from(self.begun))
        self.begun.remove(effect)
        self.end_run(effect, outcome)

    @precondition(lambda self: self.sending)
    @rule(how=st.sampled_from(["sent", "sent", "delayed", "refused"]))
    def send(self, how: str) -> None:
        """Outputs are sent, or not."""
        effect = self.sending.pop(0)
        key = (effect.task_id, effect.attempt)
        if how == "delayed":
            self.do(OutputsDelayed(self.now, *key, device=self.device))
            return
        if how == "sent":
            self.sent.add(key)
        refused = None if how == "sent" else FAILED
        self.do(OutputsSent(self.now, *key, refused, device=self.device))

    @rule(seconds=st.sampled_from([0.5, 3.0, 40.0, 101.0, TOMBSTONE_S]))
    def wait(self, seconds: float) -> None:
        """Time passes; timers fire in order."""
        end = self.now + seconds
        while self.timers and min(self.timers.values()) <= end:
            key = min(self.timers, key=lambda name: (self.timers[name], name))
            self.now = max(self.now, self.timers.pop(key))
            self.do(TimerFired(self.now, key))
        self.now = end
        self.wake()

    @rule()
    def reconnect(self) -> None:
        """The connection breaks, or comes back."""
        if self.is_connected():
            self.do(Disconnected(self.now))
            self.presence = None
        else:
            self.generation += 1
            self.do(Connected(self.now, self.generation))

    @rule()
    def kill(self) -> None:
        """The process is killed, and starts again with what is on its disk (TASK-080)."""
        self.world.drop_volatile_state()
        self.presence = None
        self.do(Started(self.now))
        self.wake()

    @invariant()
    def slots_are_kept_and_used(self) -> None:
        """No more than the slots run, and nobody waits for a free one."""
        busy = [each for each in self.tasks().values() if each.phase in self.busy]
        in_time = [each for each in busy if (each.task_id, each.attempt) not in self.late]
        assert len(in_time) <= self.slots
        waits = any(
            each.phase is Phase.QUEUED and not each.resting for each in self.tasks().values()
        )
        assert len(busy) >= self.slots or not waits

    @invariant()
    def only_current_attempts_run(self) -> None:
        """Check that every running guest is the current attempt of its task."""
        running = {
            (task_id, task.attempt)
            for task_id, task in self.tasks().items()
            if task.phase in {*self.busy, Phase.PREPARING} - {Phase.SENDING}
        }
        assert {(run.task_id, run.attempt) for run in self.begun} == running

    @invariant()
    def presence_is_accurate(self) -> None:
        """Check that the presence lists, or is about to list, exactly the unfinished attempts."""
        over = (Phase.RECORDED, Phase.STOPPED)
        waiting = {task_id for task_id, task in self.tasks().items() if task.phase not in over}
        if self.is_connected():
            assert self.presence is not None
            listed = {task["task_id"] for task in self.presence["running"]}
            assert listed == waiting or "presence" in self.timers

    @invariant()
    def held_tasks_have_timers(self) -> None:
        """Each held task has its deadline's timer; an unanswered report has its own."""
        for key, task in self.world.all("task").items():
            assert self.timers[f"deadline/{key}"] == task.deadline
            if task.phase is Phase.ENDED:
                assert f"retry/{key}" in self.timers

    @invariant()
    def only_resendable_files_remain(self) -> None:
        """Check that the disk holds exactly the files that can be resent."""
        held = self.tasks()
        alive = {(task_id, task.attempt) for task_id, task in held.items() if task.spec}
        assert self.files <= alive
        ran = {key for key in alive if held[key[0]].phase is not Phase.QUEUED}
        assert ran <= self.files

    def teardown(self) -> None:
        """Check that without further faults, every attempt finishes, is reported and is removed."""
        if not self.is_connected():
            self.reconnect()
        running = {key for key, task in self.tasks().items() if task.phase.is_listed}
        told = {(key, self.held(key).attempt) for key in running}
        near = {
            (key, held.attempt)
            for key, held in self.tasks().items()
            if held.phase is Phase.SENDING and held.tries < 3 and held.deadline > self.now + 30
        }
        for turn in range(100):
            for effect in list(self.begun):
                self.begun.remove(effect)
                self.end_run(effect, DONE)
            while self.sending:
                self.send("sent")
            if turn == 0:
                self.resend()
            for task_id, attempt in told:
                if self.attempts[task_id, attempt].final:
                    self.acknowledge_report(task_id, attempt)
            self.wait(3.0)
        assert all(self.attempts[key].final for key in told)
        assert all(self.attempts[key].final == {"succeeded"} for key in near)
        self.wait(TOMBSTONE_S)
        self.wait(TOMBSTONE_S)
        assert self.world.all("task") == {}
        assert self.files == set()
        assert self.timers == {}
