"""What is told at the address of one version, and of one device."""

from roost.protocol.phone.messages import BridgeCard, BridgeStatus
from roost.protocol.phone.topics import CARD
from roost.protocol.round.privacy import Spent
from roost.protocol.round.topics import MODEL_INDEX
from roost.protocol.task.privacy_budgets import Budget
from roost.protocol.task.report import Usage
from roost.protocol.task.request import PrivateSum, TaskOutput
from roost.protocol.task.state import Durations
from roost.protocol.task.topics import PRESENCE

from tests.support.model_versions import version

from .conftest import DashboardHarness
from .messages import (
    experiment,
    experiment_with_curve,
    index_with,
    model,
    presence,
    retained_message,
    round_outcome,
    round_task,
    task,
    telemetry,
)

PLAIN = {"outputs": (TaskOutput(file="update", topic="u"),), "usage": Usage(out_bytes=10_112)}
MASKED = {"outputs": (TaskOutput(file="total", topic="t", sum=PrivateSum(at_least=5)),)}


def test_version_details_report_origin_and_ancestors(harness: DashboardHarness) -> None:
    """The ancestry includes versions that are no longer stored."""
    good = {"accuracy": 0.93, "num_samples": 142}
    kept = (
        version(0, "first"),
        version(3, "e:0003", parent=2),
        version(5, "rollback:x", parent=3),
        version(6, "alone", parent=5),
        version(7, "f:0001", parent=6, evaluation=good),
        version(9, "lost", parent=8),
    )
    verdicts = {"pi-10": "accepted", "pi-9": "accepted", "late": "missing"}
    made = {"base_model": model(6), "model_topic": model(7), "updates": 2, "samples": 1295}
    harness.publish(
        *experiment_with_curve("e", [{}] * 4),
        index_with(*kept),
        round_outcome("f:0001", verdicts=verdicts, **made),
    )
    found = harness.get("models/m/versions/7/about")
    assert found["made"] == "Produced by round 1 of f from 1,295 samples on 2 devices."
    assert found["quality"] == "93.0% accuracy on 142 samples that no device trains on"
    assert (found["devices"], found["is_best"]) == (["pi-9", "pi-10"], True)
    assert [each["text"] for each in found["ancestors"]] == [
        "version 6, from round alone",
        "version 5, a rollback to version 3",
        "versions 1 to 3, from experiment e",
        "version 0, the initial version",
    ]
    others = {n: harness.get(f"models/m/versions/{n}/about") for n in (0, 5, 9)}
    assert [each["made"][:24] for each in others.values()] == [
        "Published directly, not ",
        "A rollback to version 3,",
        "Produced by round lost.",
    ]
    assert others[9]["ancestors"][0]["text"] == "version 8, of unknown origin"
    harness.publish(retained_message(MODEL_INDEX, None))
    assert harness.call("GET", "/api/v1/models/m/versions/7/about").status_code == 404


def test_device_history_lists_round_results_newest_first(harness: DashboardHarness) -> None:
    harness.publish(presence("p"), task("other", "succeeded", proplet="p"), round_task("now", "p"))
    assert harness.get("proplets/p/history")["summary"].startswith("Not selected for any round")
    for name, status, verdict, reason in (
        ("r1", "cancelled", "missing: it still trained", None),
        ("r2", "succeeded", "wrong_shape", None),
        ("r3", "failed", "exit_code", "exit_code"),
        ("r4", "failed", "data_refused", "data_refused"),
        ("r5", "succeeded", "accepted", None),
    ):
        harness.time += 1
        spent = Durations(dispatched_s=0.2, running_s=1.034)
        harness.publish(round_task(name, "p", status, reason=reason, durations=spent))
        harness.publish(round_outcome(name, verdicts={"p": verdict}))
    found = harness.get("proplets/p/history")
    assert [each["text"] for each in found["rounds"]] == [
        "participated",
        "denies this task access to its data",
        "failed: exit_code",
        "was rejected: wrong_shape",
        "had not finished when the round closed",
    ]
    assert found["summary"] == (
        "Participated in 1 of the last 5 rounds it was selected for; median duration 1.2 s."
    )


def test_device_history_is_bounded_and_removed_with_the_device(harness: DashboardHarness) -> None:
    harness.publish(presence("p"))
    for step in range(500):
        harness.time += 10
        harness.publish(telemetry("p", load=float(step)))
    harness.publish(presence("p", "offline"))
    found = harness.get("proplets/p/history")
    assert found["events"] == [
        {"at": 6000.0, "text": "is offline"},
        {"at": 1000.0, "text": "is ready for work"},
    ]
    assert (len(found["load"]), found["load"][-1]) == (60, [5990.0, 498.0])
    harness.publish(retained_message(PRESENCE, None, proplet_id="p"))
    assert harness.call("GET", "/api/v1/proplets/p/history").status_code == 404


def test_egress_summary_reflects_data_the_device_has_sent(harness: DashboardHarness) -> None:
    """Secure aggregation does not undo earlier plain updates."""

    def said() -> str:
        return str(harness.get("proplets/p/history")["leaves"])

    harness.publish(presence("p"))
    assert "It has no data" in said()
    harness.publish(presence("p", mounts=("train", "wards"), guarded=("wards",)))
    assert "parameters (none so far)" in said()
    assert "Any program launched here can read “train” and send it elsewhere, unless" in said()
    harness.publish(round_task("r1", "p", "succeeded", **MASKED))
    assert "secure aggregation over at least 5 devices" in said()
    assert "Model updates: new" not in said()
    harness.publish(*(round_task(name, "p", "succeeded", **PLAIN) for name in ("r0", "r0.last")))
    harness.publish(task("t", "succeeded", proplet="p", stdout_tail="7"))
    for words in ("(in 1 round, recently 10 KB each)", "logs of 1 other task", "everything else"):
        assert words in said()


def test_egress_summary_reports_required_secure_sums_and_unencrypted_phones(
    harness: DashboardHarness,
) -> None:
    harness.publish(presence("p", mounts=("wards",), guarded=("wards",), sums_of={"wards": 7}))
    found = harness.get("proplets/p/history")["leaves"]
    assert found["leaves"][:2] == [
        "Masked values for secure aggregation over at least 7 devices",
        "The fact that it participated, and when",
    ]
    assert "table" not in str(found)
    harness.publish(presence("anna", labels={"kind": "phone"}, mounts=("train",)))
    for url, is_open in (("http://192.0.2.1:8443", True), ("https://192.0.2.1:8443", False)):
        harness.publish(
            retained_message(CARD, BridgeCard(status=BridgeStatus.ONLINE, boot_id="b", url=url))
        )
        found = harness.get("proplets/anna/history")["leaves"]
        assert ("anyone on its network" in found["readers"]) == is_open


def test_egress_summary_under_a_budget_rounds_epsilon_up_and_omits_progress(
    harness: DashboardHarness,
) -> None:
    budget = Budget(epsilon=3.0, delta=1e-5, spent=1.201)
    harness.publish(presence("p", mounts=("wards",), guarded=("wards",), budgets={"wards": budget}))
    said = str(harness.get("proplets/p/history")["leaves"])
    assert (
        "“wards”, only values with noise added to obscure individual rows: epsilon 1.21 of 3"
        in said
    )
    assert "Progress reports" not in said


def test_experiment_egress_summary_follows_the_update_type(harness: DashboardHarness) -> None:
    harness.publish(
        experiment("e", done=1, order={}), round_task("e:0001", "p", "succeeded", **PLAIN)
    )
    found = harness.get("experiments/e")["leaves"]
    assert found["stays"] == ["Every row of the dataset “train”"]
    assert "new parameters (10 KB per round)" in found["leaves"][0]
    assert found["readers"].startswith("Anyone who operates this Roost")
    harness.publish(experiment("e", order={"update_type": "sum"}))
    found = harness.get("experiments/e")["leaves"]
    assert found["leaves"][0] == "Masked values for secure aggregation over at least 3 devices"
    assert "can still isolate" in found["readers"]


def test_epsilon_is_reported_for_experiment_round_curve_and_version(
    harness: DashboardHarness,
) -> None:
    spent = Spent(epsilon=2.401, delta=1e-5, gaussian=())
    order = {"hyperparams": {"dp_sgd": {"epsilon": 3}}}
    harness.publish(experiment("e", done=1, order=order, privacy=spent))
    harness.publish(round_outcome("e:0001", model_topic=model(2), privacy=spent))
    harness.publish(index_with(version(0), version(2, "e:0001", parent=0, privacy=spent)))
    for path in ("experiments/e", "rounds/e:0001", "models/m/versions/2/about"):
        assert harness.get(path)["epsilon"] == 2.401
    assert harness.get("experiments/e/curve")["epsilon"] == [2.401]
    assert harness.get("models/m/versions/0/about")["promise"] is None
    found = harness.get("experiments/e")["leaves"]
    assert "all with noise" in found["leaves"][0]
    assert found["caution"].startswith(harness.get("models/m/versions/2/about")["promise"])
    assert found["caution"].startswith("With epsilon 2.41")
