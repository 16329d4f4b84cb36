"""Experiments whose rounds begin by the clock."""

from typing import Any

import pytest
from roost.protocol.task import cron
from roost.protocol.task.state import TaskStatus

from tests.coordinator.fleet import Fleet

MINUTE_S, HOUR_S = 60.0, 3600.0


def nightly_fleet(now: str = "2026-01-10T01:00+01:00", **more: Any) -> Fleet:
    """Return a fleet of two with an experiment that has a round each night at two in Berlin."""
    fleet = Fleet().connect_and_sync("a", "b")
    fleet.set_clock(now)
    fleet.start_experiment(**{"cron": "0 2 * * *", "zone": "Europe/Berlin", **more})
    return fleet


def set_wall_clock(fleet: Fleet, time: str) -> None:
    """Set the wall clock, and let the coordinator notice."""
    fleet.set_clock(time)
    fleet.advance_time(MINUTE_S)


def test_single_round_starts_at_each_scheduled_time() -> None:
    """The state shows the next scheduled time, and no round starts before it (RULE-007)."""
    fleet = nightly_fleet()
    assert fleet.message == "waiting until 2026-01-10T02:00:00+01:00"
    fleet.advance_time(HOUR_S - 1)
    assert not fleet.starts
    fleet.advance_time(1.0)
    assert (fleet.experiment("e").next_round_at, fleet.message) == (None, "")
    fleet.train("e:0001")
    fleet.advance_time(10 * MINUTE_S)
    state = fleet.experiment("e")
    assert (state.next_round_at, state.time_left_s) == ("2026-01-11T02:00:00+01:00", None)
    assert list(fleet.starts) == ["e:0001"]


def test_first_published_state_includes_the_next_round_time() -> None:
    """`--detach` shows only the first state (RULE-007)."""
    fleet = Fleet().connect_and_sync("a", "b")
    fleet.start_experiment(experiment_id="before", at_least=None)
    fleet.set_clock("2026-01-10T01:00+00:00")
    fleet.start_experiment(cron="0 2 * * *")
    (told,) = fleet.published_on("fl/experiments/e/state")
    assert b'"next_round_at":"2026-01-10T02:00:00+00:00"' in told


def test_scheduled_time_before_the_request_is_skipped() -> None:
    """An experiment that starts ten minutes after its time waits for the next day (RULE-007)."""
    assert (
        nightly_fleet("2026-01-10T02:10+01:00").message == "waiting until 2026-01-11T02:00:00+01:00"
    )


def test_daylight_saving_neither_skips_nor_repeats_a_round() -> None:
    """Half past two is missing in spring, and comes twice in autumn (RULE-007)."""
    spring = nightly_fleet("2026-03-29T01:00+01:00", cron="30 2 * * *")
    assert spring.message == "waiting until 2026-03-29T03:00:00+02:00"
    autumn = nightly_fleet("2026-10-25T02:29+02:00", cron="30 2 * * *")
    autumn.advance_time(MINUTE_S)
    autumn.train("e:0001")
    set_wall_clock(autumn, "2026-10-25T02:30+01:00")
    assert autumn.message == "waiting until 2026-10-26T02:30:00+01:00"


@pytest.mark.parametrize(("back_at", "rounds"), [("10T02:50", 1), ("10T03:10", 0), ("14T12:00", 0)])
def test_round_missed_during_downtime_runs_only_within_an_hour(back_at: str, rounds: int) -> None:
    """A round that is over an hour late is skipped, and the message reports it (RULE-008)."""
    fleet = nightly_fleet()
    fleet.restart()
    fleet.connect_and_sync("a", "b")
    set_wall_clock(fleet, f"2026-01-{back_at}+01:00")
    assert len(fleet.starts) == rounds
    assert rounds or "round at 2026-01-10T02:00:00+01:00: the coordinator was" in fleet.message


@pytest.mark.parametrize(("within_s", "rounds"), [(None, 0), (4 * HOUR_S, 1)])
def test_scheduled_round_waits_for_devices_up_to_within_s(
    within_s: float | None, rounds: int
) -> None:
    """A nightly round must not start at noon (RULE-008)."""
    fleet = nightly_fleet(on_power=True, within_s=within_s)
    fleet.report_telemetry("b", unplugged=True)
    set_wall_clock(fleet, "2026-01-10T02:00+01:00")
    assert fleet.message == "waiting with 1 of 2 devices ready; on battery: b"
    set_wall_clock(fleet, "2026-01-10T04:00+01:00")
    fleet.report_telemetry("b")
    fleet.advance_time(MINUTE_S)
    assert len(fleet.starts) == rounds
    assert rounds or fleet.message == (
        "waiting until 2026-01-11T02:00:00+01:00; skipped the round at 2026-01-10T02:00:00+01:00: "
        "it was waiting "
        "with 1 of 2 devices ready; on battery: b"
    )


def test_a_clock_that_is_set_back_repeats_no_round() -> None:
    """A large correction resets the schedule, and an unset clock is not trusted (RULE-009)."""
    fleet = nightly_fleet()
    set_wall_clock(fleet, "2026-01-10T02:00+01:00")
    fleet.train("e:0001")
    set_wall_clock(fleet, "2026-01-10T01:59:30+01:00")
    assert fleet.message == "waiting until 2026-01-11T02:00:00+01:00"
    set_wall_clock(fleet, "1970-01-02T00:00+00:00")
    assert "clock to be set" in fleet.message
    set_wall_clock(fleet, "2025-06-01T12:00+02:00")
    assert fleet.message == "waiting until 2025-06-02T02:00:00+02:00"


def test_unavailable_time_zone_is_reported(monkeypatch: pytest.MonkeyPatch) -> None:
    """A system update may remove a zone; the experiment waits until it is back (RULE-009)."""
    fleet = nightly_fleet()

    def unknown(name: str) -> None:
        raise ValueError(name)

    monkeypatch.setattr(cron, "ZoneInfo", unknown)
    fleet.advance_time(MINUTE_S)
    assert fleet.message.startswith(
        "waiting on an invalid schedule: unknown time zone 'Europe/Berlin'"
    )


def run_night(fleet, day, outcome):
    """Run the round of a night in January: it trains, its tasks crash, or it times out."""
    set_wall_clock(fleet, f"2026-01-{day}T02:00+01:00")
    round_id = fleet.experiment("e").current_round
    if outcome == "trains":
        fleet.train(round_id)
    for device in "ab" if outcome == "crashes" else ():
        fleet.task(device, TaskStatus.FAILED, round_id, reason="exit_code")
    fleet.advance_time(10 * MINUTE_S)


@pytest.mark.parametrize("failure", ["crashes", "times out"])
@pytest.mark.parametrize("more", [{}, {"max_staleness": 2}])
def test_a_schedule_continues_after_a_failed_round(failure, more):
    """The next round trains the last good version, even after a restart (RULE-015)."""
    fleet = nightly_fleet(**more)
    run_night(fleet, 10, "trains")
    run_night(fleet, 11, failure)
    state = fleet.experiment("e")
    assert (state.state, state.rounds_completed, state.rounds_failed) == ("running", 1, 1)
    assert fleet.message.startswith("waiting until 2026-01-12T02:00:00+01:00; round e:0002: failed")
    fleet.restart()
    fleet.connect_and_sync("a", "b")
    run_night(fleet, 12, "trains")
    assert fleet.starts["e:0003"].model_uri == "fl/models/global_model_v1"
    state = fleet.experiment("e")
    assert (state.state, state.rounds_completed) == ("completed", 2)
    assert state.message == "1 of 3 rounds failed"


@pytest.mark.parametrize(
    ("nights", "status"),
    [
        (("crashes", "crashes"), "failed"),
        (("trains", "crashes"), "completed"),
        (("crashes", "trains"), "completed"),
    ],
)
def test_failed_scheduled_rounds_count_toward_the_total(nights, status):
    """A private run's noise was calibrated for that number of rounds (RULE-015)."""
    fleet = nightly_fleet(rounds=2)
    for day, outcome in enumerate(nights, 10):
        run_night(fleet, day, outcome)
    set_wall_clock(fleet, "2026-01-12T02:00+01:00")
    assert (fleet.experiment("e").state, list(fleet.starts)) == (status, ["e:0001", "e:0002"])
    assert "failed" in fleet.message


@pytest.mark.parametrize("reconnects", [True, False])
def test_round_that_is_due_at_a_restart_waits_for_devices_to_reconnect(reconnects: bool) -> None:
    """The round waits briefly, then starts with the devices that are online (RULE-003)."""
    fleet = nightly_fleet(at_least=1, k_of_n=1)
    fleet.advance_time(HOUR_S - 1)
    fleet.restart()
    fleet.take_offline("b")
    fleet.connect_and_sync("a")
    fleet.advance_time(25)
    assert fleet.message == "waiting for devices to reconnect: b"
    if reconnects:
        fleet.bring_online("b")
    fleet.advance_time(15)
    assert fleet.starts["e:0001"].participants == (("a", "b") if reconnects else ("a",))


def test_round_id_that_another_request_used_costs_one_scheduled_round() -> None:
    """The scheduled round counts as failed, and the experiment uses the next id (RULE-007)."""
    fleet = nightly_fleet(rounds=3)
    fleet.start_round("e:0001", ("a", "b"), 1)
    fleet.send_update("a", "e:0001")
    fleet.advance_time(10 * MINUTE_S)
    state = fleet.experiment("e")
    assert (state.state, state.rounds_failed, state.current_round) == ("running", 1, "e:0002")
