"""What is told of experiments that keep their rule, and of a round's reserve."""

from roost.protocol.round.messages import MAX_PARTICIPANTS, ReserveCall

from .conftest import DashboardHarness
from .messages import experiment, open_round_state, presence, round_outcome, round_task

CALL = ReserveCall(why="1 of 2 participants could answer", after_s=12.0, launch="r.reserve1")


def test_experiment_reports_readiness_settings_and_wait_reason(harness: DashboardHarness) -> None:
    """The warning about unguarded data is based on the last round's devices."""
    among = {"labels": {"room": "attic"}}
    order = {"participants": [], "among": among, "k_of_n": MAX_PARTICIPANTS, "at_least": 3}
    order |= {"on_power": True}
    why = "waits with 1 of 3 devices ready; offline: q"
    harness.publish(presence("p", mounts=("train",)), round_task("e:0001", "p", "succeeded"))
    harness.publish(experiment("e", done=1, order=order, waits=True, message=why))
    found = harness.get("experiments/e")
    assert found["far"] == f"round 2 of 10 {why}"
    assert found["settings"] == {
        "Devices": "all ready devices with room=attic",
        "Ready devices needed": "3",
        "Only devices on power": "yes",
        "Updates needed": "all",
    }
    assert "Any program" in found["leaves"]["caution"]


def test_the_task_of_a_reserve_belongs_to_its_round(harness: DashboardHarness) -> None:
    """A separate start request launches the task; the offline device raises no alert."""
    harness.publish(presence("p"), presence("q", "offline"), presence("x"))
    harness.publish(
        open_round_state("r", k_of_n=2, needed=1, participants=2), round_task("r", "q", "queued")
    )
    assert not [e for e in harness.get("now")["needs_a_hand"] if e["id"] == "q"]
    harness.publish(
        open_round_state("r", reserve={"x": CALL}), round_task("r.reserve1", "x", "succeeded")
    )
    assert harness.get("tasks/r.reserve1:x")["round_id"] == "r"
    assert [e["round_id"] for e in harness.get("rounds", proplet="x")["items"]] == ["r"]
    assert harness.get("rounds/r")["reserve_told"] == [
        f"reserve x was invited after 12 s: {CALL.why}"
    ]
    harness.publish(round_outcome("r", reserve={"x": CALL}, verdicts={"x": "accepted"}))
    assert harness.get("rounds/r")["reserve_told"][0].startswith("reserve x took part")
    lanes = {e["proplet"]: e for e in harness.get("rounds/r/timeline")["devices"]}
    assert lanes["x"]["bars"][-1]["state"] == "sent"
