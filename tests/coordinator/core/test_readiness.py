"""Experiments that ask before each round who is ready."""

from typing import Any

import pytest
from roost.coordinator.core.events import (
    EvaluationArrived,
    ExperimentStopRequested,
    OperatorLabelsReceived,
    PropletPresenceCleared,
)
from roost.protocol.round.messages import ExperimentStatus, RoundStatus
from roost.protocol.task.state import TaskStatus

from tests.coordinator.fleet import Fleet

BLOB_IMAGE_FIELDS = {"task_wasm_image": f"blob:operator/{'a' * 64}"}
SECURE_SUM_FIELDS: dict[str, Any] = {"update_type": "sum", "at_least": 3}


def test_each_round_invites_the_devices_online_at_its_start() -> None:
    """The participants and the quorum follow devices that come online or go offline (RULE-001)."""
    fleet = Fleet().connect_and_sync("a", "b")
    fleet.start_experiment()
    assert fleet.experiment("e").waits is False
    fleet.bring_online("c")
    fleet.train("e:0001")
    fleet.take_offline("a")
    fleet.train("e:0002")
    fleet.train("e:0003")
    assert [fleet.invited_names(f"e:000{n}") for n in (1, 2, 3)] == ["ab", "abc", "bc"]
    assert [start.k_of_n for start in fleet.starts.values()] == [2, 3, 2]
    assert fleet.experiment("e").state is ExperimentStatus.COMPLETED


def test_devices_are_selected_by_labels_or_names() -> None:
    """A selector never picks the test device for training (RULE-001)."""
    fleet = Fleet().connect_and_sync("a", "b", "lab", labels={"room": "attic"})
    fleet.bring_online("c")
    fleet.start_experiment(among={"labels": {"room": "attic"}}, test_on="lab")
    assert fleet.invited_names("e:0001") == "ab"
    named = Fleet().connect_and_sync("a", "b", "c")
    named.start_experiment(participants=("c", "never", "a"))
    assert named.invited_names("e:0001") == "ca"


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
        (
            BLOB_IMAGE_FIELDS,
            {"readers": {"train": {}}},
            {},
            "does not allow the image to read 'train'",
        ),
        ({"among": {"mount": "train"}}, {}, {}, "missing the dataset 'train'"),
        (SECURE_SUM_FIELDS, {}, {}, "does not support secure aggregation"),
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
    fleet = Fleet().connect_and_sync("a", "b", "gone", **fit)
    fleet.take_offline("gone")
    fleet.bring_online("c", **card)
    fleet.report_telemetry("c", **power)
    fleet.start_experiment(**{**order, "at_least": 3})
    assert fleet.message == f"waiting with 2 of 3 devices ready; {why}: c; offline: gone"
    told = len(fleet.published_on("fl/experiments/e/state"))
    fleet.advance_time(600.0)
    assert len(fleet.published_on("fl/experiments/e/state")) == told, "waiting on is no news"
    assert fleet.experiment("e").waits
    fleet.bring_online("c", **fit)
    fleet.report_telemetry("c")
    fleet.advance_time(5.0)
    assert (fleet.invited_names("e:0001"), fleet.message) == ("abc", "")


def test_battery_and_load_are_ignored_by_default() -> None:
    """Without conditions, a busy device with a low battery is still invited (RULE-002)."""
    fleet = Fleet().connect_and_sync("a", "b", task_prefixes=frozenset({"backup"}))
    fleet.report_telemetry("a", unplugged=True, busy=True, low=True)
    fleet.start_experiment()
    assert fleet.invited_names("e:0001") == "ab"


def test_restarted_coordinator_waits_for_all_device_states() -> None:
    """Otherwise the first presences would start a round before telemetry arrives (RULE-003)."""
    fleet = Fleet().connect_and_sync("a")
    fleet.start_experiment(on_power=True)
    fleet.advance_time(4.0)
    fleet.restart()
    fleet.connect()
    fleet.bring_online("a", "b", "c")
    fleet.advance_time(1.0)
    assert fleet.message == "waiting for the broker's list of devices"
    fleet.report_telemetry("a", unplugged=True)
    fleet.advance_time(5.0)
    assert fleet.invited_names("e:0001") == "bc"


def test_waiting_time_is_excluded_from_the_remaining_time_estimate() -> None:
    """A long wait for a device does not lengthen the estimated round time (RULE-003)."""
    fleet = Fleet().connect_and_sync("a", "b")
    fleet.start_experiment(rounds=4)
    fleet.take_offline("b")
    fleet.advance_time(10.0)
    fleet.train("e:0001")
    assert fleet.experiment("e").time_left_s is None
    fleet.advance_time(1000.0)
    fleet.bring_online("b")
    fleet.advance_time(15.0)
    fleet.train("e:0002")
    fleet.advance_time(12.0)
    fleet.train("e:0003")
    assert fleet.experiment("e").time_left_s == 10.0


def test_stop_or_time_limit_ends_a_waiting_experiment() -> None:
    """A time limit fails a waiting experiment only if no round has completed (RULE-003)."""
    fleet = Fleet().connect_and_sync("a")
    fleet.start_experiment()
    fleet.handle(ExperimentStopRequested(fleet.now, "e", "enough"))
    assert (fleet.experiment("e").state, fleet.experiment("e").waits) == ("stopped", None)
    for rounds, state in ((0, "failed"), (1, "completed")):
        fleet = Fleet().connect_and_sync("a", "b")
        fleet.take_offline(*["b"][rounds:])
        fleet.start_experiment(until={"seconds": 60})
        fleet.take_offline("b")
        if rounds:
            fleet.train("e:0001")
        fleet.advance_time(65.0)
        assert fleet.experiment("e").state == state
        assert fleet.message.startswith("reached the time limit of 60 s while waiting with 1 of 2")


def test_participants_are_sampled_from_the_ready_devices() -> None:
    """`participants_per_round` limits a round to a sample, fair or uniform (RULE-004)."""
    fleet = Fleet().connect_and_sync(*"abcd")
    fleet.start_experiment(at_least=4, participants_per_round=2, k_of_n=2, choose="fair")
    fleet.train("e:0001")
    assert sorted(fleet.invited_names("e:0001") + fleet.invited_names("e:0002")) == list("abcd")
    drawn = Fleet().connect_and_sync(*"abcd")
    drawn.start_experiment(participants_per_round=3, k_of_n=1)
    assert (len(drawn.invited_names("e:0001")), drawn.starts["e:0001"].k_of_n) == (3, 1)


def test_straggler_counts_as_ready_but_is_not_reinvited() -> None:
    """The experiment waits if only stragglers remain (RULE-004)."""
    fleet = Fleet().connect_and_sync(*"abc")
    fleet.start_experiment(at_least=3, k_of_n=1, max_staleness=2)
    fleet.train("e:0001", "a")
    assert fleet.invited_names("e:0002") == "a"
    fleet.take_offline("a")
    fleet.train("e:0002", "a")
    assert fleet.message == "waiting with 0 of 3 devices ready; offline: a; still training: b, c"
    fleet.bring_online("d")
    fleet.advance_time(5.0)
    fleet.train("e:0001", "b")
    assert (fleet.invited_names("e:0003"), fleet.outcome("e:0003").staleness) == ("d", {"b": 2})


def test_all_ready_devices_are_invited_to_evaluate() -> None:
    """The evaluation does not wait for a device that went offline (RULE-004)."""
    fleet = Fleet().connect_and_sync(*"abc")
    fleet.start_experiment(participants_per_round=2, k_of_n=2, evaluate_every=1)
    fleet.take_offline("c")
    fleet.train("e:0001")
    assert fleet.invited_names("e:0001.evaluation") == "abc"
    for who in "ab":
        found = {"accuracy": 0.5, "num_samples": 9}
        fleet.handle(EvaluationArrived(fleet.now, "e:0001.evaluation", who, found))
    fleet.advance_time(4.0)
    assert fleet.invited_names("e:0002") == "ab"


def test_offline_device_is_dropped_after_a_grace_period() -> None:
    """A proplet that only restarts stays in the round (RULE-005)."""
    fleet = Fleet().connect_and_sync(*"abcd")
    fleet.start_experiment()
    fleet.train("e:0001", "a", "b")
    fleet.advance_time(1.0)
    fleet.take_offline("c", "d")
    fleet.advance_time(10.0)
    fleet.bring_online("c")
    fleet.advance_time(10.0)
    assert fleet.published_on("tasks/e:0001:d/cancel")
    assert not fleet.published_on("tasks/e:0001:c/cancel")
    fleet.train("e:0001", "c")
    fleet.advance_time(2.0)
    outcome = fleet.outcome("e:0001")
    assert (outcome.updates, outcome.verdicts["d"].partition(":")[0]) == (3, "left")


def test_round_waits_until_timeout_for_a_required_offline_device() -> None:
    """If the round needs an offline device, the experiment fails at the timeout (RULE-005)."""
    fleet = Fleet().connect_and_sync(*"ab")
    fleet.start_experiment(timeout_s=100.0)
    fleet.train("e:0001", "a")
    fleet.take_offline("b")
    fleet.advance_time(99.0)
    assert fleet.round("e:0001").status is RoundStatus.OPEN
    fleet.advance_time(1.0)
    assert fleet.experiment("e").state is ExperimentStatus.FAILED


def test_draining_device_is_awaited_only_if_its_task_is_running() -> None:
    """A draining device without a task is given up, but one with a task is not (RULE-005)."""
    fleet = Fleet().connect_and_sync(*"abcd")
    fleet.start_experiment()
    fleet.task("c", TaskStatus.RUNNING, "e:0001")
    fleet.bring_online("c", "d", draining=True)
    fleet.advance_time(2.0)
    assert list(fleet.state("e:0001").failed) == ["d"]


def test_failed_device_does_not_end_the_experiment() -> None:
    """A device that an operator removed is not invited again (RULE-005)."""
    fleet = Fleet().connect_and_sync(*"abc")
    fleet.start_experiment()
    fleet.task("c", TaskStatus.FAILED, "e:0001", "exit_code")
    fleet.handle(PropletPresenceCleared(fleet.now, "c"))
    fleet.train("e:0001", "a", "b")
    fleet.advance_time(2.0)
    assert fleet.invited_names("e:0002") == "ab"


def test_secure_sum_cancels_only_unfinished_tasks_of_offline_devices() -> None:
    """An offline device whose masked input was delivered keeps its task (RULE-005)."""
    fleet = Fleet().connect_and_sync(*"abcde", runtimes=("sums",))
    fleet.start_experiment(**SECURE_SUM_FIELDS)
    fleet.task("d", TaskStatus.SUCCEEDED, "e:0001")
    fleet.take_offline("d", "e")
    fleet.advance_time(20.0)
    assert [bool(fleet.published_on(f"tasks/e:0001:{who}/cancel")) for who in "de"] == [False, True]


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
    """Contradictory selectors, quorums or schedules fail with the reason (RULE-006)."""
    fleet = Fleet().connect_and_sync("a", "b")
    fleet.start_experiment(**order)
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


def test_a_selector_matches_the_operators_labels() -> None:
    """An operator's labels override a device's labels until they are cleared (TASK-401)."""
    fleet = Fleet().connect_and_sync("a", "b", labels={"room": "attic"})
    fleet.handle(OperatorLabelsReceived(fleet.now, "a", {"room": "cellar"}))
    fleet.handle(OperatorLabelsReceived(fleet.now, "c", {"room": "attic"}))
    fleet.bring_online("c")
    fleet.start_experiment(among={"labels": {"room": "attic"}})
    fleet.handle(OperatorLabelsReceived(fleet.now, "a", {}))
    fleet.train("e:0001")
    assert [fleet.invited_names(f"e:000{n}") for n in (1, 2)] == ["bc", "abc"]
