"""Many tasks: run slots, presence, the connection."""

import json
from dataclasses import replace
from typing import Any

import pytest
from roost.agent.effects import Discard, SendOutputs
from roost.agent.events import (
    GuestEnded,
    GuestStarted,
    OutputsDelayed,
    ResendRequested,
    StartRequested,
    StopRequested,
)
from roost.agent.task import Phase
from roost.chassis.core import (
    NOTHING,
    Connected,
    DeadLettered,
    Decision,
    Disconnected,
    Started,
    TimerFired,
)
from roost.chassis.effects import ClearTimer, Note, Publish, SetTimer
from roost.chassis.runner.states import EntityStates
from roost.proplet.core import handle
from roost.proplet.core.effects import Execute, PutOff, StopGuest, Sweep
from roost.proplet.core.events import (
    AllowedProgramsReported,
    DataMountsReported,
    GuestCompiling,
    MarkedOffline,
    TaskPreparationDeferred,
)
from roost.proplet.core.handle import PropletCore
from roost.proplet.core.migrations import TASK
from roost.proplet.core.terms_announcement import TermsAnnouncement
from roost.protocol.task.outcome import AttemptOutcome
from roost.protocol.task.presence import Presence, PresenceStatus
from roost.protocol.task.proplet_requests import StopReason
from roost.protocol.task.request import TaskOutput, TaskSpec

from tests.agent.world import World as TaskWorld

CARD = Presence(proplet_id="p1", status=PresenceStatus.ONLINE, boot_id="boot", labels={"a": "b"})
PLAIN = TaskSpec(image="blob:a/" + "0" * 64)
SPEC = PLAIN.model_copy(update={"outputs": (TaskOutput(file="f", topic="to"),)})
DONE = AttemptOutcome(None, exit_code=0)


class World(TaskWorld):
    """A proplet's core with its states."""

    def phases(self) -> dict[str, Phase]:
        """Return the phase of each held task."""
        return {task_id: held.phase for task_id, held in self.all(TASK).items()}


def world(slots: int = 1, *, connected: bool = True) -> World:
    """Return a newly started proplet."""
    made = World(PropletCore(CARD, slots))
    made.do(Started(0.0))
    made.do(DataMountsReported(0.0, ("attic",)))
    if connected:
        made.do(Connected(0.0, 1))
    return made


def start(
    task_id: str, attempt: int = 1, at: float = 1.0, spec: TaskSpec = PLAIN
) -> StartRequested:
    """Return a start request."""
    return StartRequested(at, task_id, attempt, 60.0, spec)


def published(decision: Decision, end: str) -> list[dict[str, Any]]:
    """Return the payloads published on topics with an ending."""
    messages = [effect for effect in decision.effects if isinstance(effect, Publish)]
    return [json.loads(each.payload) for each in messages if each.topic.endswith(end)]


def of(decision: Decision, *kinds: type) -> list[Any]:
    """Return the effects of some kinds."""
    return [effect for effect in decision.effects if isinstance(effect, kinds)]


def test_nothing_is_published_while_disconnected() -> None:
    """Reports and presence would pile up in memory."""
    made = world(connected=False)
    decision = made.do(start("t1"))
    assert of(decision, Publish) == []
    assert of(decision, Execute) != []


def test_presence_is_published_on_every_connection() -> None:
    """A restarted broker may have lost the retained presence (TASK-023)."""
    made = world(connected=False)
    made.do(start("t1"))
    for generation in (1, 2):
        decision = made.do(Connected(2.0, generation))
        [message] = [each for each in of(decision, Publish) if each.topic.endswith("presence")]
        assert message.retain
        assert not message.durable
        card = Presence.decode(message.payload)
        assert card.model_copy(update={"mounts": (), "running": ()}) == CARD
        assert card.mounts == ("attic",)
        assert [(task.task_id, task.attempt) for task in card.running] == [("t1", 1)]


def tasks_in(decision: Decision) -> list[list[str]]:
    """Return the tasks that each published presence lists."""
    cards = published(decision, "presence")
    return [[task["task_id"] for task in card["running"]] for card in cards]


def test_presence_is_republished_only_when_tasks_or_mounts_change() -> None:
    """A task stays listed until its final report is recorded (TASK-023)."""
    made = world()
    began = made.do(start("t1"))
    assert tasks_in(began) == []
    assert SetTimer("presence", 1.5, durable=False) in began.effects
    assert tasks_in(made.do(TimerFired(1.5, "presence"))) == [["t1"]]
    made.do(GuestEnded(2.0, "t1", 1, DONE))
    assert tasks_in(made.do(TimerFired(2.5, "presence"))) == []  # still listed: nothing new
    made.do(StopRequested(3.0, "t1", 1, StopReason.RECORDED))
    [card] = published(made.do(DataMountsReported(3.1, ("attic", "cellar"))), "presence")
    assert (card["mounts"], card["running"]) == (["attic", "cellar"], [])
    assert tasks_in(made.do(TimerFired(3.5, "presence"))) == []


def test_short_task_does_not_trigger_a_presence_update() -> None:
    """Updates are delayed by 0.5 s, and later changes do not extend the delay (TASK-023)."""
    made = world()
    made.do(start("short"))
    made.do(GuestEnded(1.1, "short", 1, DONE))
    recorded = made.do(StopRequested(1.2, "short", 1, StopReason.RECORDED))
    assert ClearTimer("presence") in recorded.effects
    assert SetTimer("presence", 1.75, durable=False) in made.do(start("long", at=1.25)).effects
    assert of(made.do(start("next", at=1.5)), SetTimer) == [SetTimer("deadline/next", 61.5)]
    assert tasks_in(made.do(TimerFired(1.75, "presence"))) == [["long", "next"]]


def test_presence_lists_allowed_programs_and_runtimes() -> None:
    """TASK-110."""
    made = world()
    found = AllowedProgramsReported(1.0, ("digits",), ("wasm", "program"))
    [card] = published(made.do(found), "presence")
    assert (card["programs"], card["runtimes"]) == (["digits"], ["wasm", "program"])
    assert published(made.do(found), "presence") == []


def test_presence_lists_guarded_mounts() -> None:
    """GUEST-050."""
    made = world()
    [card] = published(
        made.do(DataMountsReported(1.0, ("attic",), TermsAnnouncement(("attic",)))), "presence"
    )
    assert card["guarded"] == ["attic"]
    [card] = published(made.do(Connected(2.0, 2)), "presence")
    assert card["guarded"] == ["attic"]
    [card] = published(made.do(DataMountsReported(3.0, ("attic",))), "presence")
    assert card.get("guarded", []) == []


def test_presence_lists_sum_only_mounts_and_their_minimums() -> None:
    """SUM-035."""
    found = DataMountsReported(
        1.0, ("attic",), TermsAnnouncement(("attic",), {"attic": 5}, {"attic": {"program:x": 5}})
    )
    [card] = published(world().do(found), "presence")
    assert card["readers"] == {"attic": {"program:x": 5}}
    assert card["sums_of"] == {"attic": 5}


def test_late_last_will_triggers_an_online_presence_while_connected() -> None:
    """TASK-028."""
    made = world()
    made.do(start("t1"))
    for at in (2.0, 3.0):
        [card] = published(made.do(MarkedOffline(at)), "presence")
        assert (card["status"], len(card["running"])) == ("online", 1)
    made.do(Disconnected(4.0))
    assert published(made.do(MarkedOffline(5.0)), "presence") == []


def test_startup_sweep_keeps_held_tasks_but_not_tombstones() -> None:
    """TASK-037, TASK-080."""
    before = world(slots=1)
    for task_id in ("recorded", "ended"):
        before.do(start(task_id))
        before.do(GuestEnded(1.0, task_id, 1, DONE))
    before.do(StopRequested(1.0, "recorded", 1, StopReason.RECORDED))
    before.do(start("t1", attempt=2))
    before.do(start("t2"))
    before.do(StopRequested(1.0, "t3", 1, StopReason.CANCELLED))
    assert set(before.phases().values()) >= {Phase.RECORDED, Phase.ENDED, Phase.STOPPED}
    decision = World(PropletCore(CARD, 1), before.kinds).do(Started(2.0))
    assert of(decision, Sweep) == [Sweep((("recorded", 1), ("ended", 1), ("t1", 2), ("t2", 1)))]


def test_queued_task_does_not_start_at_its_deadline() -> None:
    """TASK-033."""
    made = world(slots=1)
    for name in ("runs", "waits"):
        made.do(start(name))
    decision = made.do(TimerFired(61.0, "deadline/runs"))
    assert of(decision, Execute) == []
    [report] = published(made.do(TimerFired(61.0, "deadline/waits")), "/waits/report")
    assert report["reason"] == "time_limit"
    assert "while the task was queued" in report["message"]


def test_tasks_beyond_the_slot_count_queue_in_arrival_order() -> None:
    """TASK-038."""
    made = world(slots=2)
    for name in ("t1", "t2", "t3", "t4"):
        made.do(start(name))
    queued = Phase.QUEUED
    assert [name for name, phase in made.phases().items() if phase is queued] == ["t3", "t4"]
    decision = made.do(GuestEnded(2.0, "t2", 1, DONE))
    assert [effect.task_id for effect in of(decision, Execute)] == ["t3"]
    decision = made.do(StopRequested(3.0, "t1", 1, StopReason.CANCELLED))
    assert [effect.task_id for effect in of(decision, StopGuest)] == ["t1"]
    assert [effect.task_id for effect in of(decision, Execute)] == ["t4"]
    assert made.phases()["t2"] is Phase.ENDED


def test_task_waiting_for_its_image_frees_its_slot() -> None:
    """Regression: an unresponsive registry blocked every slot until the deadlines (TASK-039)."""
    made = world()
    made.do(start("hangs"))
    assert of(made.do(start("works")), Execute) == []
    decision = made.do(TimerFired(6.0, "retry/hangs"))
    assert [effect.task_id for effect in of(decision, Execute)] == ["works"]
    assert made.phases()["hangs"] is Phase.PREPARING
    for said in (decision, made.do(Connected(6.5, 2))):  # it may not have been heard
        reports = [each for each in published(said, "tasks/hangs/report") if "preparing" in each]
        assert "on their way" in reports[0]["message"]
    made.do(GuestStarted(7.0, "hangs", 1))
    assert made.phases()["hangs"] is Phase.RUNNING
    made.do(GuestEnded(8.0, "works", 1, DONE))
    assert of(made.do(start("last")), Execute) == []
    stopped = made.do(StopRequested(9.0, "hangs", 1, StopReason.CANCELLED))
    assert of(stopped, StopGuest) == [StopGuest("hangs", 1)]


def test_stalled_downloads_use_bounded_threads_and_do_not_block_other_tasks() -> None:
    """Regression: each took a thread, and any beyond 32 kept their slots (TASK-039)."""
    made, timers, threads, now = world(), dict[str, float](), set[str](), 1.0
    orders = [start(f"hangs-{number}") for number in range(200)] + [start("works")]
    coming: list[Any] = list(reversed(orders))
    while made.phases().get("works") is not Phase.RUNNING:
        event = coming.pop() if coming else None
        if event is None:
            key = min(timers, key=timers.__getitem__)
            now = timers.pop(key)
            event = TimerFired(now, key)
        for effect in made.do(event).effects:
            match effect:
                case SetTimer(key, at):
                    timers[key] = at
                case Execute(task_id):
                    threads.add(task_id)
                case PutOff(task_id, attempt):
                    threads.remove(task_id)
                    coming.append(TaskPreparationDeferred(now, task_id, attempt))
        assert len(threads) <= handle.MAX_PREPARING + 1
    assert now < 20.0


def test_task_prepared_just_before_deferral_runs_once() -> None:
    """TASK-039."""
    made = World(PropletCore(CARD, 1, max_preparing=0))
    decisions = [made.do(Started(0.0)), made.do(start("t"))]
    decisions += [made.do(TimerFired(at, "retry/t")) for at in (3.0, 10.0, 20.0)]
    decisions += [made.do(GuestStarted(30.0, "t", 1)), made.do(GuestEnded(31.0, "t", 1, DONE))]
    assert [len(of(each, PutOff)) for each in decisions] == [0, 0, 1, 0, 0, 0, 0]
    assert [len(of(each, Execute)) for each in decisions] == [0, 1, 0, 0, 0, 0, 0]
    assert made.phases() == {"t": Phase.ENDED}


def test_task_holds_its_slot_while_sending_outputs() -> None:
    """This limits how many outputs are in memory at the same time."""
    made = world()
    made.do(start("t1", spec=SPEC))
    made.do(start("t2"))
    decision = made.do(GuestEnded(2.0, "t1", 1, DONE))
    assert of(decision, SendOutputs) != []
    assert of(decision, Execute) == []


def test_reconnect_resends_unacknowledged_reports_and_delayed_outputs() -> None:
    """TASK-036."""
    made = world(slots=3)
    made.do(start("ended"))
    made.do(GuestEnded(2.0, "ended", 1, DONE))
    for name in ("sending", "delayed"):
        made.do(start(name, spec=SPEC))
        made.do(GuestEnded(2.0, name, 1, DONE))
    made.do(OutputsDelayed(3.0, "delayed", 1))
    made.do(Disconnected(4.0))
    silent = made.do(TimerFired(5.0, "retry/ended"))
    assert of(silent, Publish) == []
    decision = made.do(Connected(6.0, 2))
    assert [report["status"] for report in published(decision, "/ended/report")] == ["succeeded"]
    assert [effect.task_id for effect in of(decision, SendOutputs)] == ["delayed"]


def test_timers_resolve_task_ids_with_colons_and_dots() -> None:
    made = world()
    made.do(start("a:b.c", spec=SPEC))
    made.do(GuestEnded(2.0, "a:b.c", 1, DONE))
    made.do(OutputsDelayed(2.0, "a:b.c", 1))
    assert of(made.do(TimerFired(4.0, "retry/a:b.c")), SendOutputs) != []
    decision = made.do(TimerFired(61.0, "deadline/a:b.c"))
    assert made.phases() == {}
    assert of(decision, Discard) == [Discard("a:b.c", 2)]


def test_event_for_an_unknown_task_writes_no_state() -> None:
    made = world()
    assert made.do(ResendRequested(1.0, "unknown")).puts == {}
    assert made.do(TimerFired(1.0, "retry/unknown")).puts == {}


def test_start_beyond_the_held_task_limit_fails(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(handle, "MAX_HELD_TASKS", 2)
    made = world()
    made.do(start("t1"))
    made.do(start("t2"))
    decision = made.do(start("t3"))
    [report] = published(decision, "/t3/report")
    assert report["status"] == "failed"
    assert "holds 2 tasks" in report["message"]
    assert [note.reason for note in of(decision, Note)] == ["full"]
    assert set(made.phases()) == {"t1", "t2"}
    assert published(made.do(start("t2", attempt=2)), "/t2/report")[0]["status"] == "accepted"


def test_full_proplet_evicts_its_oldest_finished_task(monkeypatch: pytest.MonkeyPatch) -> None:
    """A newer task keeps its outputs, even if its deadline is nearer (TASK-240)."""
    monkeypatch.setattr(handle, "MAX_HELD_TASKS", 3)
    made = world(slots=3)
    for number in (1, 2, 3):
        made.do(replace(start(f"t{number}", at=float(number)), remaining_s=1000.0 / number))
    for task_id in ("t3", "t2"):
        made.do(GuestEnded(4.0, task_id, 1, DONE))
        made.do(StopRequested(5.0, task_id, 1, StopReason.RECORDED))
    decision = made.do(start("t4", at=6.0))
    assert set(made.phases()) == {"t1", "t3", "t4"}
    assert of(decision, Discard) == [Discard("t2", 2)]
    assert ClearTimer("deadline/t2") in decision.effects
    made.do(StopRequested(7.0, "never-started", 1, StopReason.CANCELLED))  # Exceeds the limit.
    made.do(start("t5", at=8.0))
    assert set(made.phases()) == {"t1", "t4", "t5"}


def test_presence_lists_the_memory_limits_that_the_owner_set() -> None:
    """A requester can then reject work that cannot fit (PROG-024)."""
    decision = world().do(AllowedProgramsReported(1.0, ("a", "b"), (), (("a", 500),)))
    assert published(decision, "/presence")[0]["program_memory_mb"] == {"a": 500}


def test_dead_lettered_event_changes_nothing() -> None:
    """WIRE-030."""
    assert PropletCore(CARD, slots=1).handle(DeadLettered(1.0, "why"), EntityStates()) == NOTHING


def test_events_do_not_scan_finished_tasks() -> None:
    """Regression: 4,000 finished tasks made each new task six times slower."""
    made = world()
    made.do(start("over"))
    made.do(GuestEnded(2.0, "over", 1, DONE))
    made.do(StopRequested(3.0, "over", 1, StopReason.RECORDED))
    made.kinds[TASK]["over"] = object()  # has nothing to look at
    made.do(start("next"))
    made.do(GuestEnded(4.0, "next", 1, DONE))
    assert made.get(TASK, "next").phase is Phase.ENDED


@pytest.mark.parametrize("slow_download", [False, True])
def test_compiling_is_reported_and_takes_a_run_slot(slow_download: bool) -> None:
    """Compilation must not be mistaken for a slow download (GUEST-035)."""
    made = world()
    made.do(start("t"))
    if slow_download:
        made.do(TimerFired(6.0, "retry/t"))
    decision = made.do(GuestCompiling(7.0, "t", 1))
    [report] = published(decision, "tasks/t/report")
    assert (report["status"], report["message"]) == ("accepted", "compiling its image")
    assert of(decision, ClearTimer) == [ClearTimer("retry/t")]
    assert of(made.do(start("next")), Execute) == []


def test_repeated_start_reports_running_only_after_the_guest_has_started():
    """TASK-031: after `running`, the manager would not replace a refused guest (TASK-113)."""
    one = world()

    def repeat_start(attempt):
        return [report["status"] for report in published(one.do(start("t", attempt)), "report")]

    for attempt in (1, 2):
        one.do(start("t", attempt))
        assert repeat_start(attempt) == ["accepted"]
        one.do(GuestStarted(1.0, "t", attempt - 1))
        one.do(GuestCompiling(1.0, "t", attempt))
        assert repeat_start(attempt) == ["accepted"]
        one.do(GuestStarted(1.0, "t", attempt))
        assert repeat_start(attempt) == ["running"]
    one.do(GuestEnded(2.0, "t", 2, DONE))
    assert repeat_start(2) == ["succeeded"]
    assert not one.all("started")
