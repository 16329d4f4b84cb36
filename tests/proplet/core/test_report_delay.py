"""A short task sends one status report before its outcome (TASK-034)."""

from roost.agent.effects import SendOutputs
from roost.agent.events import GuestEnded, GuestProgressed, GuestStarted, StartRequested
from roost.agent.requests import _start as decode_start
from roost.chassis.core import Connected, Decision, Disconnected, Started, TimerFired
from roost.chassis.effects import ClearTimer, Publish, SetTimer
from roost.proplet.core.events import DrainRequested
from roost.proplet.core.handle import PropletCore
from roost.protocol.task.proplet_requests import StartTask
from roost.protocol.task.request import Restart, TaskSpec

from tests.proplet.core.test_core import CARD, DONE, PLAIN, SPEC, World, of, published

TIMER = "report/t1"


def start(task_id: str, spec: TaskSpec = PLAIN, *, may_delay: bool | None = True) -> StartRequested:
    """Return a decoded start request that, by default, permits a delay."""
    request = StartTask(attempt=1, remaining_s=60, task=spec, may_delay_reports=may_delay)
    return decode_start(request.encode(), 1.0, task_id, "p1")


def connected() -> World:
    """Return a connected proplet."""
    proplet = World(PropletCore(CARD, 1))
    proplet.do(Started(0.0))
    proplet.do(Connected(0.0, 1))
    return proplet


def statuses(decision: Decision) -> list[str]:
    """Return the status of each published report."""
    return [report["status"] for report in published(decision, "report")]


def test_short_task_reports_running_and_then_its_outcome() -> None:
    """The manager still publishes the state `running` (TASK-034)."""
    proplet = connected()
    assert statuses(proplet.do(start("t1"))) == []
    assert statuses(proplet.do(GuestStarted(1.01, "t1", 1))) == []
    ended = proplet.do(GuestEnded(1.02, "t1", 1, DONE))
    assert statuses(ended) == ["running", "succeeded"]
    assert ClearTimer(TIMER) in ended.effects


def test_held_progress_precedes_the_outputs() -> None:
    """A consumer reads warnings from the progress, and may finish when the outputs arrive."""
    proplet = connected()
    proplet.do(start("t1", spec=SPEC))
    proplet.do(GuestStarted(1.01, "t1", 1))
    assert statuses(proplet.do(GuestProgressed(1.02, "t1", 1, {"step": 1}))) == []
    ended = proplet.do(GuestEnded(1.03, "t1", 1, DONE))
    report, outputs = of(ended, Publish, SendOutputs)
    assert report.ahead
    assert isinstance(outputs, SendOutputs)
    assert published(ended, "report")[0]["progress"] == {"step": 1}


def test_progress_is_never_replaced() -> None:
    """Only the first report may have the program's warnings (TASK-034)."""
    proplet = connected()
    proplet.do(start("t1"))
    proplet.do(GuestProgressed(1.01, "t1", 1, {"step": 1}))
    reports = published(proplet.do(GuestProgressed(1.02, "t1", 1, {"step": 2})), "report")
    assert [report["progress"] for report in reports] == [{"step": 1}, {"step": 2}]


def test_longer_task_reports_its_status_after_the_delay() -> None:
    """Later reports are sent at once (TASK-034)."""
    proplet = connected()
    assert SetTimer(TIMER, 1.25, durable=False) in proplet.do(start("t1")).effects
    assert statuses(proplet.do(TimerFired(1.25, TIMER))) == ["accepted"]
    assert statuses(proplet.do(GuestStarted(1.3, "t1", 1))) == ["running"]


def test_service_is_accepted_at_once() -> None:
    """A service is never short (TASK-034)."""
    service = PLAIN.model_copy(update={"restart": Restart.ALWAYS})
    assert statuses(connected().do(start("t1", spec=service))) == ["accepted"]


def test_held_report_precedes_a_drain() -> None:
    """Otherwise the manager would reclaim a task that the proplet still runs (TASK-034)."""
    proplet = connected()
    proplet.do(start("t1"))
    messages = of(proplet.do(DrainRequested(1.1, drain=True)), Publish)
    assert [message.topic.rpartition("/")[2] for message in messages] == ["report", "presence"]


def test_held_progress_survives_a_disconnect() -> None:
    """The session queues the report, which would be dropped later (TASK-034)."""
    proplet = connected()
    proplet.do(start("t1"))
    proplet.do(GuestProgressed(1.02, "t1", 1, {"step": 1}))
    assert statuses(proplet.do(Disconnected(1.1))) == ["progress"]


def test_acceptance_waits_for_the_commit() -> None:
    """A repeated start may be in the same batch as the first one, which is not stored yet."""
    proplet = connected()
    proplet.do(start("t1"))
    repeated = proplet.do(start("t1"))
    assert statuses(repeated) == ["accepted", "accepted"]
    assert not any(message.ahead for message in of(repeated, Publish))


def test_start_without_permission_is_accepted_at_once() -> None:
    """The manager may need the answer before it sends the next start (TASK-264)."""
    assert statuses(connected().do(start("t1", may_delay=None))) == ["accepted"]


def test_stale_timer_changes_nothing() -> None:
    """No report is held after a restart."""
    assert connected().do(TimerFired(1.25, TIMER)).effects == ()
