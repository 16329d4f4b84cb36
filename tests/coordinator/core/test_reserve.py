"""A reserve takes part only when too few others answer."""

import json
from typing import Any

import pytest
from roost.protocol.round.messages import RoundStatus
from roost.protocol.task.state import TaskStatus

from tests.coordinator.fleet import Fleet
from tests.coordinator.world import sha

RESERVE = ("x", "y")


def opened(*away: str, **more: Any) -> Fleet:
    """Return a fleet with a round of 60 s that needs a, b and c."""
    fleet = Fleet().connect_and_sync(*"abcxy")
    fleet.take_offline(*away)
    fleet.start_round("r", "abc", 3, **{"reserve": RESERVE, **more})
    for who in "abc":
        fleet.task(who, TaskStatus.RUNNING)
    return fleet


def answer(fleet: Fleet, names: str) -> None:
    """Let participants of the round answer."""
    for who in names:
        fleet.send_update(who)


def test_reserve_is_not_invited_when_enough_devices_respond() -> None:
    """The outcome mentions no reserve if all participants deliver in time (RULE-010)."""
    fleet = opened()
    fleet.advance_time(29.0)
    assert fleet.state().must_answer == 1
    answer(fleet, "abc")
    assert (fleet.outcome().reserve, fleet.starts) == (None, {})
    assert list(fleet.outcome().verdicts) == list("abc")


def test_first_online_reserve_replaces_a_participant_offline_at_start() -> None:
    """The reserve is called at once, and the outcome records why (RULE-010, RULE-012)."""
    fleet = opened("c", "x")
    assert [(e.participants, e.reserve_for) for e in fleet.starts.values()] == [(("y",), "r")]
    assert (list(fleet.state().reserve or ()), fleet.state().must_answer) == (["y"], 2)
    answer(fleet, "ab")
    fleet.train("r.reserve1")
    outcome = fleet.outcome()
    assert (outcome.updates, outcome.staleness, outcome.traffic) == (3, {}, 3000)
    assert outcome.verdicts == {"a": "accepted", "b": "accepted", "c": "missing", "y": "accepted"}
    assert json.loads(outcome.encode())["reserve"] == {
        "y": {
            "why": "2 of 3 participants were able to respond",
            "after_s": 0,
            "launch": "r.reserve1",
        }
    }


@pytest.mark.parametrize(("after_s", "called_s"), [(None, 30.0), (7.0, 7.0)])
def test_reserve_is_invited_when_too_few_devices_respond_in_time(
    after_s: float | None, called_s: float
) -> None:
    """Reserves get the remaining time; unfinished tasks are cancelled at quorum (RULE-010)."""
    fleet = opened(reserve_after_s=after_s)
    answer(fleet, "a")
    fleet.advance_time(called_s - 0.1)
    assert not fleet.starts
    fleet.advance_time(10.0)
    assert [each.timeout_s for each in fleet.starts.values()] == [60 - called_s] * 2
    answer(fleet, "b")
    fleet.train("r.reserve2")
    called = fleet.outcome().reserve or {}
    assert called["y"].why == f"1 of 3 participants had responded after {called_s:g} s"
    assert fleet.published_on("tasks/r.reserve1:x/cancel")
    assert fleet.published_on("tasks/r:c/cancel")


def test_reserve_replaces_a_failed_participant_or_failed_reserve() -> None:
    """The round fails only when no reserve is left (RULE-010)."""
    fleet = opened()
    fleet.task("c", TaskStatus.FAILED, reason="trap")
    for number, who in enumerate(RESERVE, 1):
        fleet.advance_time(5.0)
        assert len(fleet.starts) == number
        digest = sha(fleet.published_on("fl/rounds/start")[-1].decode())
        fleet.task(who, TaskStatus.FAILED, f"r.reserve{number}", "exit_code", digest)
    fleet.advance_time(2.0)
    assert (fleet.outcome().reason, fleet.outcome().verdicts["y"]) == (
        "quorum_unreachable",
        "exit_code",
    )


def test_reserve_invitation_survives_a_coordinator_restart() -> None:
    """The request is resent unchanged until its task appears (RULE-011)."""
    fleet = Fleet(launches=False).connect_and_sync(*"abxy")
    fleet.start_round("r", "ab", 3, reserve=RESERVE)
    (first,) = fleet.published_on("fl/rounds/start")
    fleet.restart()
    fleet.launches = True
    fleet.connect_and_sync(*"abxy")
    fleet.advance_time(5.0)
    assert [e for e in fleet.published_on("fl/rounds/start") if b"reserve_for" in e] == [
        first,
        first,
    ]
    fleet.advance_time(10.0)
    answer(fleet, "ab")
    fleet.train("r.reserve1")
    assert list(fleet.outcome().reserve or ()) == ["x"]


def test_missing_presence_after_a_restart_does_not_trigger_the_reserve() -> None:
    """A killed broker loses presences, and devices soon publish them again (RULE-005)."""
    fleet = opened()
    fleet.restart()
    fleet.connect_and_sync(*"abxy")
    fleet.advance_time(20.0)
    assert not fleet.round().reserve_calls


def test_round_waits_for_reserve_presence_before_failing() -> None:
    """After a restart, a task failure may arrive before any presence (RULE-011)."""
    fleet = opened()
    fleet.restart()
    fleet.task("c", TaskStatus.FAILED, reason="trap")
    fleet.advance_time(10.0)
    fleet.connect_and_sync(*"abcxy")
    fleet.advance_time(2.0)
    assert (fleet.round().status, fleet.invited_names("r.reserve1")) == (RoundStatus.OPEN, "x")


def test_reserve_fills_experiment_rounds_up_to_at_least() -> None:
    """A round never consists of reserves alone (RULE-013)."""
    fleet = Fleet().connect_and_sync(*"axy")
    fleet.start_experiment(reserve=RESERVE)
    assert (fleet.invited_names("e:0001"), fleet.invited_names("e:0001.reserve1")) == ("a", "x")
    fleet.bring_online("b")
    fleet.train("e:0001")
    fleet.train("e:0001.reserve1")
    fleet.take_offline("a", "b")
    fleet.train("e:0002")
    assert [bool(fleet.outcome(f"e:000{n}").reserve) for n in (1, 2)] == [True, False]
    assert fleet.message == "waiting with 0 of 2 devices ready; offline: a, b"


def test_reserve_that_cannot_train_does_not_count_as_ready() -> None:
    """Otherwise the round would fail and end the experiment (RULE-013)."""
    fleet = Fleet().connect_and_sync("x")
    fleet.bring_online("a", mounts=("train",))
    fleet.start_experiment(reserve=RESERVE, among={"mount": "train"})
    assert fleet.message == (
        "waiting with 1 of 2 devices ready; in reserve, missing the dataset 'train': x; "
        "in reserve, offline: y"
    )


def test_reserve_is_assigned_steps_when_work_s_is_set() -> None:
    """Full epochs could take arbitrarily long (RULE-011)."""
    fleet = Fleet().connect_and_sync(*"axy")
    fleet.start_experiment(reserve=RESERVE, work_s=10.0)
    steps = fleet.starts["e:0001"].steps or {}
    assert fleet.starts["e:0001.reserve1"].steps == {"x": steps["a"]}
    assert fleet.participants("e:0001")["x"].steps == steps["a"]


def test_round_skips_stragglers_once_the_reserve_responds() -> None:
    """After `reserve_after_s`, a reserve's update completes the experiment's round (RULE-013)."""
    fleet = Fleet().connect_and_sync(*"abcxy")
    fleet.start_experiment(reserve=RESERVE, reserve_after_s=10.0)
    fleet.train("e:0001", "a")
    fleet.advance_time(10.0)
    fleet.train("e:0001.reserve1")
    assert fleet.outcome("e:0001").updates == 2


def test_reserve_update_never_carries_over_to_a_later_round() -> None:
    """A late reserve's task is cancelled, even in an asynchronous experiment (RULE-013)."""
    fleet = Fleet().connect_and_sync(*"abcxy")
    fleet.start_experiment(reserve=RESERVE, reserve_after_s=10.0, k_of_n=2, max_staleness=3)
    fleet.train("e:0001", "a")
    fleet.advance_time(10.0)
    fleet.train("e:0001", "b")
    assert fleet.outcome("e:0001").verdicts["x"] == "missing"
    assert fleet.invited("e:0002") == ("a", "b", "c")
    assert fleet.published_on("tasks/e:0001.reserve1:x/cancel")


@pytest.mark.parametrize(
    ("order", "why"),
    [
        ({"update_type": "sum"}, "secure aggregation with a reserve"),
        ({"reserve": ("x", "a")}, "a is listed more than once"),
        ({"reserve_after_s": 60.0}, "the round times out after 60 s"),
        ({"reserve": None, "reserve_after_s": 1.0}, "requires a reserve"),
        ({"round_id": "r" * 60}, "too long for a reserve"),
    ],
)
def test_invalid_reserve_is_rejected_at_round_start(order: dict[str, Any], why: str) -> None:
    """A reserve that conflicts with the round's other options fails with the reason (RULE-014)."""
    fleet = Fleet().connect_and_sync(*"abcxy")
    fleet.start_round(who="abc", k=3, **{"reserve": RESERVE, **order})
    assert why in (fleet.outcome(order.get("round_id", "r")).message or "")
