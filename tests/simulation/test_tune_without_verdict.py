"""Tuning with a coordinator from a release that publishes no verdict."""

from types import SimpleNamespace

from roost.simulation.tuning.runner import Tuner

from tests.dashboard import messages
from tests.dashboard.conftest import DashboardHarness
from tests.support.model_versions import version


def test_trial_is_ranked_by_the_held_out_metrics_in_the_index():
    scores = [{"loss": loss, "num_samples": 50} for loss in (0.5, 0.2, 0.3)]
    versions = (version(n, f"e:{n:04d}", evaluation=score) for n, score in enumerate(scores, 1))
    harness = DashboardHarness()
    harness.publish(
        *messages.experiment_with_curve("e", scores, "completed"), messages.index_with(*versions)
    )
    sharing = harness.watch.sharing
    tuner = SimpleNamespace(call=SimpleNamespace(connect=sharing.wire))
    result = Tuner._read_result(tuner, sharing.roost().experiments("e"))
    assert (result.objective, result.best.round, result.best.metrics) == ("min:loss", 2, scores[1])
