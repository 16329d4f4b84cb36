"""Experiments that ask before each round who is ready."""

from typing import Any

import pytest
from roost.coordinator.core.events import (
    EvaluationArrived,
    ExperimentStopRequested,
    PropletPresenceCleared,
)
from roost.protocol.round.messages import ExperimentStatus, RoundStatus
from roost.protocol.task.state import TaskStatus

from tests.coordinator.fleet import Fleet

BLOB = {"task_wasm_image": f"blob:operator/{'a' * 64}"}
SUM: dict[str, Any] = {"update_type": "sum", "at_least": 3}


def test_each_round_invites_the_devices_online_at_its_start() -> None:
    """RULE-001."""
    fleet = Fleet().wake("a", "b")
    fleet.begin()
    assert fleet.experiment("e").waits is False
    fleet.come("c")
    fleet.train("e:0001")
    fleet.leave("a")
    fleet.train("e:0002")
    fleet.train("e:0003")
    assert [fleet.asked(f"e:000{n}") for n in (1, 2, 3)] == ["ab", "abc", "bc"]
    assert [start.k_of_n for start in fleet.starts.values()] == [2, 3, 2]
    assert fleet.experiment("e").state is ExperimentStatus.COMPLETED


def test_devices_are_selected_by_labels_or_names() -> None:
    """A selector never picks the test device for training (RULE-001)."""
    fleet = Fleet().wake("a", "b", "lab", labels={"room": "attic"})
    fleet.come("c")
    fleet.begin(among={"labels": {"room": "attic"}}, test_on="lab")
    assert fleet.asked("e:0001") == "ab"
    named = Fleet().wake("a", "b", "c")
    named.begin(participants=("c", "never", "a"))
    assert named.asked("e:0001") == "ca"


@pytest.mark.parametrize(
    ("order", "card", "power", "why"),
    [
        ({}, {"asleep": True}, {}, "asleep"),
        ({}, {"draining": True}, {}, "drained"),
        ({}, {}, {"paused": True}, "paused"),
        ({}, {"runtimes": ("program",)}, {}, "cannot run the program"),
        (
            {},
            {"min_sum_devices": {"train": 3}},
            {},
            "requires secure aggregation over at least 3 devices",
        ),
        ({}, {"budgets": frozenset({"train"})}, {}, "requires differential privacy"),
        (BLOB, {"readers": {"train": {}}}, {}, "does not allow the image to read 'train'"),
        ({"among": {"mount": "train"}}, {}, {}, "missing the dataset 'train'"),
        (SUM, {}, {}, "does not support secure aggregation"),
        ({"on_power": True}, {}, {"unplugged": True}, "on battery"),
        ({"idle": True}, {}, {"busy": True}, "busy"),
        ({"idle": True}, {"task_prefixes": frozenset({"backup"})}, {}, "busy"),
        ({"choose": "fair"}, {}, {"hot": True}, "too hot or battery below 20%"),
    ],
)
def test_experiment_waits_for_enough_ready_devices_and_reports_why(
    order: dict[str, Any], card: dict[str, Any], power: dict[str, bool], why: str
) -> None:
    """The experiment's own tasks do not make a device busy (RULE-002, RULE-003)."""
    fit: dict[str, Any] = {"mounts": ("train",), "runtimes": ("sums",), "task_prefixes": {"e"}}
    fleet = Fleet().wake("a", "b", "gone", **fit)
    fleet.leave("gone")
    fleet.come("c", **card)
    fleet.feel("c", **power)
    fleet.begin(**{**order, "at_least": 3})
    assert fleet.message == f"waiting with 2 of 3 devices ready; {why}: c; offline: gone"
    told = len(fleet.told("fl/experiments/e/state"))
    fleet.pass_time(600.0)
    assert len(fleet.told("fl/experiments/e/state")) == told, "waiting on is no news"
    assert fleet.experiment("e").waits
    fleet.come("c", **fit)
    fleet.feel("c")
    fleet.pass_time(5.0)
    assert (fleet.asked("e:0001"), fleet.message) == ("abc", "")


def test_battery_and_load_are_ignored_by_default() -> None:
    """RULE-002."""
    fleet = Fleet().wake("a", "b", task_prefixes=frozenset({"backup"}))
    fleet.feel("a", unplugged=True, busy=True, low=True)
    fleet.begin()
    assert fleet.asked("e:0001") == "ab"


def test_restarted_coordinator_waits_for_all_device_states() -> None:
    """Otherwise the first presences would start a round before telemetry arrives (RULE-003)."""
    fleet = Fleet().wake("a")
    fleet.begin(on_power=True)
    fleet.pass_time(4.0)
    fleet.restart()
    fleet.connect()
    fleet.come("a", "b", "c")
    fleet.pass_time(1.0)
    assert fleet.message == "waiting for the broker's list of devices"
    fleet.feel("a", unplugged=True)
    fleet.pass_time(5.0)
    assert fleet.asked("e:0001") == "bc"


def test_waiting_time_is_excluded_from_the_remaining_time_estimate() -> None:
    """RULE-003."""
    fleet = Fleet().wake("a", "b")
    fleet.begin(rounds=4)
    fleet.leave("b")
    fleet.pass_time(10.0)
    fleet.train("e:0001")
    assert fleet.experiment("e").time_left_s is None
    fleet.pass_time(1000.0)
    fleet.come("b")
    fleet.pass_time(15.0)
    fleet.train("e:0002")
    fleet.pass_time(12.0)
    fleet.train("e:0003")
    assert fleet.experiment("e").time_left_s == 10.0


def test_stop_or_time_limit_ends_a_waiting_experiment() -> None:
    """RULE-003."""
    fleet = Fleet().wake("a")
    fleet.begin()
    fleet.happen(ExperimentStopRequested(fleet.now, "e", "enough"))
    assert (fleet.experiment("e").state, fleet.experiment("e").waits) == ("stopped", None)
    for rounds, state in ((0, "failed"), (1, "completed")):
        fleet = Fleet().wake("a", "b")
        fleet.leave(*["b"][rounds:])
        fleet.begin(until={"seconds": 60})
        fleet.leave("b")
        if rounds:
            fleet.train("e:0001")
        fleet.pass_time(65.0)
        assert fleet.experiment("e").state == state
        assert fleet.message.startswith("reached the time limit of 60 s while waiting with 1 of 2")


def test_participants_are_sampled_from_the_ready_devices() -> None:
    """RULE-004."""
    fleet = Fleet().wake(*"abcd")
    fleet.begin(at_least=4, participants_per_round=2, k_of_n=2, choose="fair")
    fleet.train("e:0001")
    assert sorted(fleet.asked("e:0001") + fleet.asked("e:0002")) == list("abcd")
    drawn = Fleet().wake(*"abcd")
    drawn.begin(participants_per_round=3, k_of_n=1)
    assert (len(drawn.asked("e:0001")), drawn.starts["e:0001"].k_of_n) == (3, 1)


def test_straggler_counts_as_ready_but_is_not_reinvited() -> None:
    """The experiment waits if only stragglers remain (RULE-004)."""
    fleet = Fleet().wake(*"abc")
    fleet.begin(at_least=3, k_of_n=1, max_staleness=2)
    fleet.train("e:0001", "a")
    assert fleet.asked("e:0002") == "a"
    fleet.leave("a")
    fleet.train("e:0002", "a")
    assert fleet.message == "waiting with 0 of 3 devices ready; offline: a; still training: b, c"
    fleet.come("d")
    fleet.pass_time(5.0)
    fleet.train("e:0001", "b")
    assert (fleet.asked("e:0003"), fleet.outcome("e:0003").staleness) == ("d", {"b": 2})


def test_all_ready_devices_are_invited_to_evaluate() -> None:
    """The evaluation does not wait for a device that went offline (RULE-004)."""
    fleet = Fleet().wake(*"abc")
    fleet.begin(participants_per_round=2, k_of_n=2, evaluate_every=1)
    fleet.leave("c")
    fleet.train("e:0001")
    assert fleet.asked("e:0001.evaluation") == "abc"
    for who in "ab":
        found = {"accuracy": 0.5, "num_samples": 9}
        fleet.happen(EvaluationArrived(fleet.now, "e:0001.evaluation", who, found))
    fleet.pass_time(4.0)
    assert fleet.asked("e:0002") == "ab"


def test_offline_device_is_dropped_after_a_grace_period() -> None:
    """A proplet that only restarts stays in the round (RULE-005)."""
    fleet = Fleet().wake(*"abcd")
    fleet.begin()
    fleet.train("e:0001", "a", "b")
    fleet.pass_time(1.0)
    fleet.leave("c", "d")
    fleet.pass_time(10.0)
    fleet.come("c")
    fleet.pass_time(10.0)
    assert fleet.told("tasks/e:0001:d/cancel")
    assert not fleet.told("tasks/e:0001:c/cancel")
    fleet.train("e:0001", "c")
    fleet.pass_time(2.0)
    outcome = fleet.outcome("e:0001")
    assert (outcome.updates, outcome.verdicts["d"].partition(":")[0]) == (3, "left")


def test_round_waits_until_timeout_for_a_required_offline_device() -> None:
    """RULE-005."""
    fleet = Fleet().wake(*"ab")
    fleet.begin(timeout_s=100.0)
    fleet.train("e:0001", "a")
    fleet.leave("b")
    fleet.pass_time(99.0)
    assert fleet.round("e:0001").status is RoundStatus.OPEN
    fleet.pass_time(1.0)
    assert fleet.experiment("e").state is ExperimentStatus.FAILED


def test_draining_device_is_awaited_only_if_its_task_is_running() -> None:
    """RULE-005."""
    fleet = Fleet().wake(*"abcd")
    fleet.begin()
    fleet.task("c", TaskStatus.RUNNING, "e:0001")
    fleet.come("c", "d", draining=True)
    fleet.pass_time(2.0)
    assert list(fleet.state("e:0001").failed) == ["d"]


def test_failed_device_does_not_end_the_experiment() -> None:
    """A device that an operator removed is not invited again (RULE-005)."""
    fleet = Fleet().wake(*"abc")
    fleet.begin()
    fleet.task("c", TaskStatus.FAILED, "e:0001", "exit_code")
    fleet.happen(PropletPresenceCleared(fleet.now, "c"))
    fleet.train("e:0001", "a", "b")
    fleet.pass_time(2.0)
    assert fleet.asked("e:0002") == "ab"


def test_secure_sum_cancels_only_unfinished_tasks_of_offline_devices() -> None:
    """RULE-005."""
    fleet = Fleet().wake(*"abcde", runtimes=("sums",))
    fleet.begin(**SUM)
    fleet.task("d", TaskStatus.SUCCEEDED, "e:0001")
    fleet.leave("d", "e")
    fleet.pass_time(20.0)
    assert [bool(fleet.told(f"tasks/e:0001:{who}/cancel")) for who in "de"] == [False, True]


@pytest.mark.parametrize(
    ("order", "why"),
    [
        ({"at_least": None}, "among requires at_least"),
        ({"participants": ("a",), "among": {}}, "among or participants, not both"),
        ({"participants": ("a",)}, "at_least is 2, but the request lists only 1"),
        ({"update_type": "sum"}, "at_least must be at least 3 with secure aggregation, got 2"),
        ({"update_type": "sum", "sum_of": 4}, "raise at_least to 4"),
        (
            {"update_type": "sum", "at_least": 3, "participants_per_round": 2, "k_of_n": 2},
            "raise participants_per_round to 3",
        ),
        ({"min_updates": 3}, "min_updates must be at most at_least (2), got 3"),
        ({"strategy": "multikrum"}, "updates, but the round may end with 2"),
        ({"test_on": "a", "reserve": ("a",)}, "a has the test set"),
        ({"cron": "at two"}, "has 2 fields"),
        ({"cron": "@daily", "zone": "Mars"}, "unknown time zone 'Mars'"),
        ({"zone": "UTC"}, "set cron too"),
    ],
)
def test_invalid_readiness_options_fail_the_experiment(order: dict[str, Any], why: str) -> None:
    """RULE-006."""
    fleet = Fleet().wake("a", "b")
    fleet.begin(**order)
    assert fleet.experiment("e").state is ExperimentStatus.FAILED
    assert why in fleet.message


@pytest.mark.parametrize(
    ("who", "fix"), [("a", "add 2 devices"), ("ab", "add a device"), ("abc", "raise k_of_n to 3")]
)
def test_secure_aggregation_with_too_few_devices_suggests_a_fix(who: str, fix: str) -> None:
    """Raising k_of_n helps only if there are enough participants."""
    fleet = Fleet()
    fleet.open("r", who, min(2, len(who)), update_type="sum")
    assert fix in str(fleet.outcome().message)
