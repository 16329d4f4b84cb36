"""Schedules launch each planned time once, whatever happens to manager and clock."""

import json
from dataclasses import dataclass
from datetime import datetime
from typing import Any
from zoneinfo import ZoneInfo

import pytest
from hypothesis import given
from hypothesis import strategies as st
from roost.chassis.core import TimerFired
from roost.chassis.wall_time import STATE_KEY, ClockSteps
from roost.manager.core.handlers import schedules
from roost.manager.core.handlers.schedules import MAX_SCHEDULES, TIMER
from roost.manager.core.schedule_planning import MISFIRE_GRACE_S
from roost.protocol.task import cron

from tests.manager.world import IMAGE, World, bindings_of

MINUTE, HOUR, DAY = 60.0, 3600.0, 86_400.0
NIGHTLY_REQUEST: Any = {
    "cron": "0 3 * * *",
    "zone": "Europe/Berlin",
    "task": {"image": IMAGE, "proplet": "a"},
}
SCHEDULE_TOPIC = "tasks/schedules/job"


def moment(text: str) -> float:
    """Return a time as Unix seconds."""
    return datetime.fromisoformat(text).timestamp()


@dataclass
class ClockedWorld(World):
    """A manager with an adjustable wall clock.

    Attributes:
        shift: How far the wall clock is ahead of the manager's own.
    """

    shift: float = 0.0

    def handle(self, event: Any) -> None:
        """Let the core decide, and fire the timer with which it requests an immediate check."""
        self.states[STATE_KEY[0]] = {STATE_KEY[1]: ClockSteps(((0, self.shift),))}
        super().handle(event)
        if self.timers.get(TIMER) == self.at:
            del self.timers[TIMER]
            self.handle(TimerFired(self.at, TIMER))

    def set_clock(self, text: str) -> None:
        """Set the wall clock."""
        self.shift = moment(text) - self.at

    def schedule(self, **fields: Any) -> None:
        """Set a schedule."""
        self.receive(f"{SCHEDULE_TOPIC}/set", {**NIGHTLY_REQUEST, **fields})

    def runs(self) -> list[str]:
        """Return the ids of all tasks so far, without the schedule's name."""
        tasks = (*self.all("task").values(), *self.all("ended").values())
        return sorted(task.id.removeprefix("job:") for task in tasks)

    def job(self, name: str = "job") -> Any:
        """Return a schedule's published state."""
        return json.loads(self.retained[f"tasks/schedules/{name}/state"])


@pytest.fixture
def world() -> ClockedWorld:
    """Return a connected manager on Monday evening, with a proplet that is online."""
    return make_timed()


def make_timed() -> ClockedWorld:
    """Return such a manager."""
    made = ClockedWorld()
    made.restart()
    made.connect()
    made.set_clock("2026-01-05T20:00:00+01:00")
    made.presence("a")
    return made


def test_run_launches_on_time_and_state_shows_next_and_last_run(world: ClockedWorld) -> None:
    """A run starts at its planned time, and the schedule records its outcome (TASK-120)."""
    world.schedule()
    assert world.job()["next_run"] == "2026-01-06T03:00:00+01:00"
    world.wait(7 * HOUR - 1)
    assert world.runs() == []
    world.wait(2)
    assert world.runs() == ["20260106T0200Z"]
    assert world.job()["next_run"] == "2026-01-07T03:00:00+01:00"
    run = {"planned": "2026-01-06T03:00:00+01:00", "task_id": "job:20260106T0200Z"}
    assert world.job()["last_run"] == run
    assert world.state("job:20260106T0200Z")["launch"]["topic"] == f"{SCHEDULE_TOPIC}/set"
    world.presence("a")
    world.report("a", "job:20260106T0200Z", 1, "failed", reason="exit_code", exit_code=2)
    assert world.job()["last_run"] == {**run, "outcome": "failed", "reason": "exit_code"}


@pytest.mark.parametrize(
    "where",
    [
        {"proplet": "a", "selector": {}},
        {"proplets": "all", "selector": {"room": "lab"}},
        {"proplets": ["a", "b"], "selector": {}},
        {"selector": {}},
    ],
)
def test_schedule_state_shows_the_placement(world: ClockedWorld, where: dict[str, Any]) -> None:
    """A schedule's state repeats the proplet, group or selector of its task (TASK-120)."""
    world.schedule(task={"image": IMAGE, **where})
    job = world.job()
    assert {name: job[name] for name in ("proplet", "proplets", "selector") if name in job} == where


@pytest.mark.parametrize(
    ("fields", "culprit"),
    [
        ({"cron": "61 * * * *"}, "'61 * * * *': bad minute; write minute (0-59)"),
        ({"cron": "0 0 30 2 *"}, "month 2 never has a day 30; choose another day"),
        ({"cron": "0 0 32 1 *"}, "bad day-of-month; write"),
        ({"cron": "0 0 * 13 *"}, "bad month; write"),
        ({"cron": "0 0 1 1 * *"}, "has 6 fields, not 5"),
        ({"cron": "* * */20 * 1L"}, "is not due within 50 years"),
        ({"zone": "Europe/Berln"}, "unknown time zone 'Europe/Berln'; use a name such as"),
        ({"task": {}}, "field 'image' is missing"),
        ({"task": {"image": IMAGE, "after": ["a"]}}, "cannot depend on other tasks"),
        ({"task": {**NIGHTLY_REQUEST["task"], "restart": "always"}},
         "have restart 'always'; launch it"),
        ({"task": {"image": IMAGE, "outputs": [{"file": "x", "topic": "tasks/launch"}]}},
         "is reserved for Roost"),
    ],
)  # fmt: skip
def test_invalid_schedule_is_rejected_and_the_previous_is_kept(
    world: ClockedWorld, fields: Any, culprit: str
) -> None:
    """An invalid replacement is explained and leaves the schedule unchanged (TASK-121)."""
    world.schedule()
    before = world.job()
    world.schedule(**fields)
    world.wait(1)
    assert culprit in world.workloads_state()["last_refusal"]
    assert world.job() == before


def test_identical_request_is_a_no_op_and_a_changed_cron_reschedules(world: ClockedWorld) -> None:
    """Setting a schedule again changes its next run only if the request differs (TASK-121)."""
    world.schedule()
    before = dict(world.states["schedule"])
    world.schedule()
    assert world.states["schedule"] == before
    world.schedule(cron="@hourly")
    assert world.job()["next_run"] == "2026-01-05T21:00:00+01:00"


def test_paused_schedule_neither_runs_nor_catches_up(world: ClockedWorld) -> None:
    """A pause survives an edit, and resuming plans the next future run (TASK-123)."""
    world.schedule(missed="once")
    for _ in range(2):
        world.receive(f"{SCHEDULE_TOPIC}/pause")
    world.schedule(missed="once", cron="0 4 * * *")
    world.wait(DAY)
    assert (world.job()["paused"], world.runs()) == (True, [])
    assert world.job()["paused_since"] == "2026-01-05T20:00:00+01:00"
    world.receive(f"{SCHEDULE_TOPIC}/pause", {"pause": False})
    assert "paused_since" not in world.job()
    assert world.job()["next_run"] == "2026-01-07T04:00:00+01:00"
    assert not world.job()["paused"]


def test_manual_run_is_idempotent_and_leaves_the_schedule_unchanged(world: ClockedWorld) -> None:
    """A repeated run request launches one task, even if the schedule is paused (TASK-127)."""
    world.schedule()
    world.receive(f"{SCHEDULE_TOPIC}/pause")
    before = world.job()
    for _ in range(2):
        world.receive(f"{SCHEDULE_TOPIC}/run", {"task_id": "now"})
    assert world.runs() == ["now"]
    world.presence("a")
    world.report("a", "now", 1, "succeeded")
    assert world.state("now")["state"] == "succeeded"
    assert world.job() == before
    world.receive("tasks/schedules/other/run", {"task_id": "then"})
    world.wait(1)
    assert "no schedule 'other'" in world.workloads_state()["last_refusal"]


def test_removing_a_schedule_clears_its_state_and_timer(world: ClockedWorld) -> None:
    """A removed schedule leaves nothing behind, and a second removal is rejected (TASK-123)."""
    world.schedule()
    world.wait(7 * HOUR + 1)
    world.presence("a")
    world.receive(f"{SCHEDULE_TOPIC}/remove")
    assert world.retained[f"{SCHEDULE_TOPIC}/state"] == b""
    world.report("a", "job:20260106T0200Z", 1, "succeeded")
    world.wait(2 * DAY)
    assert "schedules" not in world.timers
    world.receive(f"{SCHEDULE_TOPIC}/remove")
    world.wait(1)
    assert "no schedule 'job'" in world.workloads_state()["last_refusal"]


@pytest.mark.parametrize("event", ["set", "run"])
def test_restart_around_the_due_time_launches_exactly_once(world: ClockedWorld, event: str) -> None:
    """A restart just before or after a run neither loses nor repeats that run (TASK-122)."""
    world.schedule()
    world.wait(7 * HOUR - 1 if event == "set" else 7 * HOUR + 1)
    world.at += 100
    world.restart()
    world.connect()
    world.wait(HOUR)
    assert world.runs() == ["20260106T0200Z"]


@given(st.lists(st.tuples(st.floats(0, 4000), st.floats(0, MISFIRE_GRACE_S - 1)), max_size=8))
def test_short_outages_neither_lose_nor_duplicate_runs(spells: list[tuple[float, float]]) -> None:
    """An hourly schedule runs once per hour despite outages within the grace period (TASK-122)."""
    world = make_timed()
    world.schedule(cron="@hourly")
    for up_s, down_s in spells:
        world.wait(up_s)
        world.at += down_s
        world.restart()
        world.connect()
    first = moment("2026-01-05T20:00:00+01:00")
    hours = int((world.at + world.shift - first) // HOUR)
    assert world.runs() == [cron.format_id_timestamp(first + (n + 1) * HOUR) for n in range(hours)]


@pytest.mark.parametrize(("missed", "runs"), [("skip", []), ("once", ["20260106T0200Z"])])
def test_runs_missed_during_downtime_follow_the_missed_policy(
    world: ClockedWorld, missed: str, runs: list[str]
) -> None:
    """After days of downtime, `skip` launches nothing and `once` launches one run (TASK-124)."""
    world.schedule(missed=missed)
    world.at += 3 * DAY
    world.restart()
    world.connect()
    world.wait(1)
    assert world.runs() == runs
    assert world.job()["next_run"] == "2026-01-09T03:00:00+01:00"
    skipped = world.job().get("last_skipped", {})
    assert ("was not running" in skipped.get("reason", "")) == (missed == "skip")


def test_only_the_latest_run_missed_within_the_grace_period_launches(world: ClockedWorld) -> None:
    """A schedule that missed several minutes catches up with a single run (TASK-124)."""
    world.schedule(cron="* * * * *")
    world.at += MISFIRE_GRACE_S - 10
    world.restart()
    assert world.runs() == ["20260105T1904Z"]


def test_run_is_skipped_while_the_previous_run_is_active(world: ClockedWorld) -> None:
    """Runs never overlap, and the state names the task that caused a skip (TASK-125)."""
    world.schedule(cron="*/5 * * * *", task={"image": IMAGE, "proplet": "a", "deadline_s": 700.0})
    for minutes, runs in ((11, ["20260105T1905Z"]), (10, ["20260105T1905Z", "20260105T1920Z"])):
        for _ in range(minutes * 6):
            world.telemetry("a")
            world.wait(10)
        assert world.runs() == runs
        assert "task 'job:20260105T1905Z', had not ended" in world.job()["last_skipped"]["reason"]


def test_queued_run_is_not_replaced_by_the_next_run(world: ClockedWorld) -> None:
    """A newer run would go to the end of the queue (TASK-125)."""
    world.schedule(cron="*/5 * * * *", task={"image": IMAGE, "deadline_s": 3000.0})
    world.wait(11 * MINUTE)
    assert world.runs() == ["20260105T1905Z"]


@pytest.mark.parametrize("drained", [False, True])
def test_offline_or_draining_device_does_not_block_the_next_run(
    world: ClockedWorld, *, drained: bool
) -> None:
    """Regression: one offline device held every group run open until its deadline (TASK-125)."""
    task = {"image": IMAGE, "proplets": ["a", "off"], "deadline_s": 3000.0}
    world.schedule(cron="*/5 * * * *", task=task)
    first, second = "job:20260105T1905Z", "job:20260105T1910Z"
    for _ in range(11 * 6):
        world.telemetry("a")
        if drained:
            world.presence("off", draining=True)
        world.wait(10)
        if f"tasks/{first}:a/state" in world.retained:
            world.report("a", f"{first}:a", 1, "succeeded")
    assert world.state(first)["state"] == "failed"
    assert world.state(f"{first}:off")["message"] == (
        "its device was still offline or draining when the next run was due"
    )
    assert world.state(f"{second}:off")["state"] == "queued"
    assert world.state(f"{second}:a")["state"] == "dispatched"
    assert "last_skipped" not in world.job()


def test_run_expiring_at_the_next_due_time_causes_no_skip(world: ClockedWorld) -> None:
    """A run whose deadline is the next due time does not block the next run (TASK-125)."""
    world.schedule(cron="*/5 * * * *", task={"image": IMAGE, "proplet": "away"})
    for _ in range(8):
        world.wait(2 * MINUTE)
        world.shift += 0.01
    assert world.runs() == ["20260105T1905Z", "20260105T1910Z", "20260105T1915Z"]
    assert "last_skipped" not in world.job()


def test_forward_clock_jump_reschedules_within_a_minute(world: ClockedWorld) -> None:
    """When the clock jumps a month ahead, the runs in between are not launched (TASK-126)."""
    world.schedule()
    world.set_clock("2026-02-05T20:00:00+01:00")
    world.wait(61)
    assert world.runs() == []
    assert world.job()["next_run"] == "2026-02-06T03:00:00+01:00"


def test_backward_clock_jump_does_not_repeat_a_daily_run(world: ClockedWorld) -> None:
    """A run that has happened is not repeated when the clock passes its time again (TASK-126)."""
    world.schedule()
    world.wait(7 * HOUR + 1)
    world.set_clock("2026-01-06T02:30:00+01:00")
    world.wait(HOUR)
    assert world.runs() == ["20260106T0200Z"]
    assert world.job()["next_run"] == "2026-01-07T03:00:00+01:00"


def test_runs_resume_after_correcting_a_clock_that_was_years_ahead(world: ClockedWorld) -> None:
    """A run recorded in the future does not block runs at the corrected time (TASK-126)."""
    world.set_clock("2036-01-05T20:00:00+01:00")
    world.schedule()
    world.wait(8 * HOUR)
    world.set_clock("2026-01-06T04:00:00+01:00")
    world.wait(DAY)
    assert world.runs() == ["20260107T0200Z", "20360106T0200Z"]


def test_frequent_schedule_continues_after_a_backward_clock_jump(world: ClockedWorld) -> None:
    """A five-minute schedule repeats a planned time under a task id with a suffix (TASK-126)."""
    world.schedule(cron="*/5 * * * *")
    world.wait(5 * MINUTE)
    world.report("a", "job:20260105T1905Z", 1, "succeeded")
    world.set_clock("2026-01-05T20:00:00+01:00")
    world.wait(5 * MINUTE)
    assert world.runs() == ["20260105T1905Z", "20260105T1905Z-2"]


def test_unset_clock_suspends_runs_and_is_reported(world: ClockedWorld) -> None:
    """While the clock shows 1970, nothing runs and the schedule has a problem (TASK-126)."""
    world.schedule(missed="once")
    world.set_clock("1970-01-01T01:00:00+00:00")
    world.restart()
    world.connect()
    world.wait(HOUR)
    assert "before 2025; runs wait until it is set" in world.job()["problem"]
    world.set_clock("2026-01-05T21:00:00+01:00")
    world.wait(61)
    assert "problem" not in world.job()
    assert (world.job()["next_run"], world.runs()) == ("2026-01-06T03:00:00+01:00", [])


def test_daylight_saving_changes_neither_lose_nor_duplicate_runs(world: ClockedWorld) -> None:
    """A daily run happens once in both nights, and a half-hourly run continues (TASK-120)."""
    world.schedule(cron="30 2 * * *")
    for night, runs in (("2026-03-29", 1), ("2026-10-25", 2)):
        world.set_clock(f"{night}T00:00:00+00:00")
        world.wait(12 * HOUR)
        assert len(world.runs()) == runs
    assert world.runs() == ["20260329T0100Z", "20261025T0030Z"]
    world.schedule(cron="*/30 * * * *")
    world.set_clock("2026-10-25T00:10:00+00:00")
    world.wait(2 * HOUR)
    assert world.runs()[2:] == [
        "20261025T0030Z-2",
        "20261025T0100Z",
        "20261025T0130Z",
        "20261025T0200Z",
    ]


def test_daily_run_is_not_due_again_in_the_repeated_dst_hour() -> None:
    """During the second 02:10 of the night, the next 02:30 run is the next day's (TASK-120)."""
    second = moment("2026-10-25T02:10:00+01:00")
    due = cron.next_run_after("30 2 * * *", "Europe/Berlin", second)
    assert due == moment("2026-10-26T02:30:00+01:00")


def test_missing_time_zone_stops_only_the_affected_schedule(
    world: ClockedWorld, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A schedule whose zone disappears reports a problem, and others do not (TASK-120)."""
    world.schedule()
    world.wait(8 * HOUR)
    world.receive("tasks/schedules/other/set", {**NIGHTLY_REQUEST, "zone": "UTC"})
    monkeypatch.setattr("roost.protocol.task.cron.ZoneInfo", _only_utc)
    world.restart()
    world.connect()
    assert "unknown time zone 'Europe/Berlin'" in world.job()["problem"]
    assert world.job()["last_run"]["planned"] == "2026-01-06T02:00:00+00:00"
    assert "problem" not in world.job("other")


def _only_utc(name: str) -> ZoneInfo:
    if name != "UTC":
        raise ValueError(name)
    return ZoneInfo(name)


def test_schedule_beyond_the_limit_is_rejected(world: ClockedWorld) -> None:
    """At the maximum number of schedules, a new one is not stored (TASK-121)."""
    world.schedule()
    known = world.states["schedule"]["job"]
    world.states["schedule"].update({f"s{i}": known for i in range(MAX_SCHEDULES - 1)})
    world.receive("tasks/schedules/more/set", NIGHTLY_REQUEST)
    world.wait(1)
    assert "more" not in world.states["schedule"]
    assert "remove one to set 'more'" in world.workloads_state()["last_refusal"]


NIGHTLY_BINDING = """\
[[schedule]]
name = "{name}"
cron = "0 3 * * *"
zone = "Europe/Berlin"
[schedule.task]
image = "program:backup"
proplet = "a"
outputs = [{{ file = "f", topic = "backups/{{proplet}}" }}]
"""


def test_reload_syncs_file_schedules_and_keeps_schedules_set_by_message(
    world: ClockedWorld,
) -> None:
    """A reload adds, resets and removes only the schedules that files define (BIND-030)."""
    world.schedule()
    world.load(bindings_of(NIGHTLY_BINDING.format(name="one"), NIGHTLY_BINDING.format(name="two")))
    assert world.job("one")["next_run"] == "2026-01-06T03:00:00+01:00"
    world.receive("tasks/schedules/two/pause", {})
    world.load(bindings_of(NIGHTLY_BINDING.format(name="two")))
    assert world.retained.get("tasks/schedules/one/state", b"") == b""
    assert world.job("two")["paused"], "what has not changed stays as it is"
    world.receive("tasks/schedules/two/set", {**NIGHTLY_REQUEST, "cron": "@hourly"})
    world.load(bindings_of(NIGHTLY_BINDING.format(name="two")))
    assert world.job("two")["cron"] == "0 3 * * *"
    world.load(bindings_of(""))
    assert set(world.all("schedule")) == {"job"}


def test_file_schedule_beyond_the_limit_is_rejected_and_logged(
    world: ClockedWorld, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A file's schedule does not displace an existing one when the limit is reached (BIND-030)."""
    monkeypatch.setattr(schedules, "MAX_SCHEDULES", 1)
    world.schedule()
    world.load(bindings_of(NIGHTLY_BINDING.format(name="one")))
    assert set(world.all("schedule")) == {"job"}
    assert world.logged_reasons("schedule.refused") == ["schedule_invalid"]
