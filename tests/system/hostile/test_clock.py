"""Clocks that are set forward and back by hours: deadlines make no nonsense."""

import json
from dataclasses import dataclass
from pathlib import Path

import pytest
from hypothesis import example, given
from hypothesis import strategies as st
from roost.chassis.clock import CLOCK_FILE, SAVE_INTERVAL_S, SteadyClock, boot_id, boot_time
from roost.chassis.wall_time import MAX_STEPS, NO_STEPS
from roost.coordinator.adapters.update_spool import UpdateSpool
from roost.protocol.round.messages import RoundComplete, RoundState
from roost.protocol.task.proplet_requests import StartTask
from roost.protocol.task.state import TaskState, TaskStatus

from tests.coordinator.world import World as Rounds
from tests.manager.world import World as Tasks
from tests.manager.world import make_world

HOUR = 3600.0
UPDATE = b'{"round_id":"r","base_model_uri":"fl/models/m_v0","num_samples":1,"update":{"w":[1]}}'


@dataclass
class Machine:
    """Time as a machine has it."""

    folder: Path
    wall: float = 1_000_000.0
    counted: float = 100.0
    run: str = "first run"

    def clock(self) -> SteadyClock:
        """Start a service."""
        return SteadyClock(
            self.folder, wall=lambda: self.wall, count=lambda: self.counted, boot=lambda: self.run
        )

    def wait(self, seconds: float) -> None:
        """Let time pass."""
        self.wall += seconds
        self.counted += seconds

    def restart(self, wall: float) -> None:
        """Start again with another date."""
        self.wall, self.counted, self.run = wall, 10.0, self.run + "'"


@pytest.fixture
def machine(tmp_path: Path) -> Machine:
    """Return a machine that has run for a while."""
    return Machine(tmp_path)


@pytest.mark.parametrize("jump", [-50 * 365 * 24 * HOUR, -HOUR, HOUR, 50 * 365 * 24 * HOUR])
def test_wall_clock_jump_does_not_affect_the_steady_clock(machine: Machine, jump: float) -> None:
    """WIRE-068."""
    clock = machine.clock()
    assert clock() == 1_000_000.0
    machine.wait(5)
    machine.wall += jump
    assert clock() == 1_000_005.0
    machine.wait(5)
    assert machine.clock()() == 1_000_010.0


@given(st.lists(st.tuples(st.sampled_from([0, 63, -HOUR, 1e9]), st.integers(0, 2)), max_size=8))
def test_events_keep_the_wall_time_at_which_they_happened(tmp_path_factory, history):
    """WIRE-068, across clock changes, restarts (1) and reboots (2)."""
    machine, expected = Machine(tmp_path_factory.mktemp("clock")), {}
    clock = machine.clock()
    for jump, restart in history:
        machine.wait(SAVE_INTERVAL_S)
        clock.steps()
        machine.wall += jump
        if restart == 2:
            machine.restart(machine.wall)
        if restart:
            clock = machine.clock()
        machine.wait(5)
        expected[clock()] = machine.wall
        assert {at: clock.steps().wall_time(at) for at in expected} == expected


def test_delay_between_readings_is_not_a_clock_step(machine):
    def slow_wall():
        machine.wait(delay)
        return machine.wall - delay

    delay = 0
    clock = SteadyClock(machine.folder, wall=slow_wall, count=lambda: machine.counted)
    delay = 5
    assert clock.steps() == NO_STEPS


def test_step_history_is_bounded():
    steps = NO_STEPS
    for number in range(1, 1001):
        steps = steps.with_lead(number, 1e9 + 2 * number)
    assert len(steps.steps) == MAX_STEPS
    assert (steps.wall_time(1), steps.wall_time(1000)) == (1e9 + 3, 1e9 + 3000)


def test_clock_starts_from_wall_time_after_a_reboot(machine: Machine) -> None:
    """WIRE-068."""
    machine.clock()
    machine.restart(wall=1_000_000.0 + HOUR)
    assert machine.clock()() == 1_000_000.0 + HOUR


def test_clock_resumes_from_saved_time_if_wall_time_is_earlier(machine: Machine) -> None:
    """A board without a real-time clock always boots in 1970 (WIRE-068)."""
    clock = machine.clock()
    machine.wait(SAVE_INTERVAL_S)
    latest = clock()
    machine.wait(5)
    assert clock() == latest + 5
    machine.restart(wall=30.0)
    again = machine.clock()
    assert again() == latest
    machine.wait(7)
    machine.wall = 2_000_000.0
    assert again() == latest + 7


@pytest.mark.parametrize(
    "content", ["", "{", "[]", '{"boot": "first run"}', '{"boot":1,"offset":"x"}']
)
def test_corrupt_clock_file_falls_back_to_wall_time(machine: Machine, content: str) -> None:
    """A power loss can truncate the file (WIRE-068)."""
    (machine.folder / CLOCK_FILE).write_text(content)
    assert machine.clock()() == machine.wall


def test_missing_boot_id_treats_every_start_as_a_reboot(machine: Machine) -> None:
    """WIRE-068."""
    machine.run = ""
    machine.clock()
    machine.wait(5)
    machine.wall -= HOUR
    assert machine.clock()() == 1_000_000.0, "not before the latest time that is remembered"


def test_clock_works_when_its_file_is_unwritable(machine: Machine) -> None:
    """WIRE-068."""
    machine.folder = machine.folder / "nowhere"
    clock = machine.clock()
    machine.wait(2 * SAVE_INTERVAL_S)
    assert clock() == 1_000_000.0 + 2 * SAVE_INTERVAL_S


def test_real_clock_is_monotonic_and_saves_the_boot_id(tmp_path: Path) -> None:
    """WIRE-068."""
    before = boot_time()
    clock = SteadyClock(tmp_path)
    first, second = clock(), clock()
    assert 0 <= second - first <= boot_time() - before
    assert json.loads((tmp_path / CLOCK_FILE).read_text())["boot"] == boot_id()


def test_spool_cleanup_uses_the_service_clock(tmp_path: Path) -> None:
    """The file system's clock may be off by hours (WIRE-068)."""
    numbers = iter(range(100))
    now = 1_000_000.0
    spool = UpdateSpool(tmp_path / "spool", lambda: str(next(numbers)), lambda: now)
    old = spool.store_update("old", "a", UPDATE)
    now += HOUR
    new = spool.store_update("new", "a", UPDATE)
    assert spool.path(new.spool).stat().st_mtime == now
    spool.clean_up((), before=now - 1)
    assert spool.path(new.spool).exists()
    assert not spool.path(old.spool).exists()


JUMPS = st.lists(
    st.tuples(
        st.sampled_from(["jump", "wait", "report", "presence", "update", "task", "restart"]),
        st.floats(-2 * HOUR, 2 * HOUR),
        st.sampled_from("abc"),
    ),
    max_size=25,
)


def _told(tasks: Tasks) -> None:
    for topic, payload in tasks.retained.items():
        if payload and topic.endswith("/state") and topic.startswith("tasks/"):
            TaskState.decode(payload)
    for message in tasks.take("/start"):
        StartTask.decode(message.payload)


@given(JUMPS)
@example([("wait", 3000.0, "a"), ("jump", -1.0, "a"), ("report", 0.0, "b")])
@example([("wait", 3000.0, "a"), ("jump", -1.0, "a"), ("report", 0.0, "a")])
def test_tasks_finish_despite_clock_jumps(steps: list[tuple[str, float, str]]) -> None:
    """WIRE-069."""
    tasks = make_world()
    for name in "abc":
        tasks.presence(name)
        tasks.launch(f"t-{name}", proplet=name, deadline_s=60)
    tasks.launch("anywhere", deadline_s=600)
    for kind, seconds, who in steps:
        match kind:
            case "jump":
                tasks.at = max(0.0, tasks.at + seconds)
            case "wait":
                tasks.wait(abs(seconds) / 100)
            case "report":
                tasks.report(who, f"t-{who}", 1, "running")
            case "presence":
                tasks.presence(who)
            case "restart":
                tasks.restart()
            case _:
                tasks.telemetry(who)
        _told(tasks)
    tasks.wait(2 * HOUR * (len(steps) + 1) + 600)
    _told(tasks)
    assert not tasks.all("task"), "those that have ended are kept elsewhere"


@given(JUMPS)
def test_rounds_finish_despite_clock_jumps(steps: list[tuple[str, float, str]]) -> None:
    """WIRE-069."""
    rounds = Rounds()
    rounds.open(k=3)
    for kind, seconds, who in steps:
        match kind:
            case "jump":
                rounds.now = max(0.0, rounds.now + seconds)
            case "wait":
                rounds.advance_time(abs(seconds) / 100)
            case "update":
                rounds.send_update(who)
            case "restart":
                rounds.disconnect()
                rounds.connect()
                rounds.index()
            case _:
                rounds.task(who, TaskStatus.RUNNING)
        RoundState.decode(rounds.published_on("fl/rounds/r/state")[-1])
    rounds.advance_time(2 * HOUR * (len(steps) + 1) + 600)
    assert rounds.round().status.final
    outcome = RoundComplete.decode(rounds.published_on("fl/rounds/r/complete")[-1])
    assert 0 <= outcome.duration_s <= 604_800
