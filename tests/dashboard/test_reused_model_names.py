"""A model that reuses a deleted model's name shares no metrics with it."""

from tests.support.model_versions import version

from . import messages


def test_curves_of_a_model_and_of_its_deleted_predecessor_stay_apart(harness):
    old = [{"accuracy": score, "num_samples": 100} for score in (0.7, 0.8, 0.9)]
    harness.publish(*messages.experiment_with_curve("old", old, "completed"))
    for number, score in enumerate(old, 1):
        outcome = messages.round_outcome(
            f"old:{number:04d}",
            base_model=messages.model(number - 1),
            base_evaluation=score,
            model_topic=messages.model(number),
            model_digest="f" * 64,
        )
        harness.publish(outcome)
    experiment = harness.watch.sharing.roost().experiments("old")
    rows = experiment.rows()
    new = version(1, "new:0001", evaluation={"accuracy": 0.1}, test={"accuracy": 0.2})
    harness.publish(
        messages.index_with(version(0), new, version(2, "new:0002", metrics={"loss": 1}))
    )
    assert experiment.rows() == rows
    curve = harness.get("models/m/curve")
    assert (curve["rounds"], curve["accuracy"]) == ([1, 2], [0.1, None])
