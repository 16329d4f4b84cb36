"""The index and retention follow the coordinator's verdicts."""

import pytest
from roost.model_server.core.events import ExperimentStateReceived, RoundStateReceived
from roost.protocol.round.messages import MeasureOn
from roost.protocol.round.objective import BestScore, ExperimentResult, Population

from .world import CoreHarness

TOPIC = "fl/models/global_model_v{}".format


def announce(core, experiment, best, last, devices=2, base=None):
    population = Population(split="held_out", devices=devices, digest=str(devices))
    score = BestScore(topic=TOPIC(best), round=1, value=0.0, metrics={}, population=population)
    result = ExperimentResult(objective="min:mse", best=score, first_version=1, last_version=last)
    core.handle(ExperimentStateReceived(0.0, experiment, base, result=result))


def train(core, experiment, number, parent_mse):
    measured = {"mse": parent_mse, "num_samples": 10}
    core.submit(number, f"{number:064x}", f"{experiment}:{number:04d}", parent_evaluation=measured)


def best(core):
    return core.index.models["global_model"].best.version


def test_best_version_outlives_lower_means_and_a_single_site_baseline():
    """MODEL-022, MODEL-035."""
    core = CoreHarness(keep=2)
    core.fill(1)
    announce(core, "deleted", 0, 0)
    for number, mse in enumerate([9, 5, 1, 1, 7], start=1):
        train(core, "all", number, mse)
        announce(core, "all", 1, number - 1, base=TOPIC(number))
    assert (core.numbers(), best(core)) == ([0, 1, 4, 5], 1)
    announce(core, "all", 1, 5)
    for number in (6, 7, 8):
        train(core, "alone", number, 0.1)
        announce(core, "alone", 6, number, devices=1)
    assert (core.numbers(), best(core)) == ([0, 1, 6, 7, 8], 1)


def test_rollback_inherits_a_verdict_and_a_later_evaluation_replaces_it():
    """MODEL-022."""
    core = CoreHarness()
    core.fill(1)
    for number, mse in enumerate([9, 5, 1], start=1):
        train(core, "e", number, mse)
    announce(core, "e", 1, 3)
    core.submit(4, f"{2:064x}", "restored", parent=2)
    assert (best(core), core.index.models["global_model"].objective) == (1, "min:mse")
    measured = {"mse": 2, "num_samples": 10}
    core.handle(RoundStateReceived(0.0, "again", TOPIC(3), MeasureOn.HELD_OUT, measured))
    assert best(core) == 3


def test_configured_copy_replaces_its_source_as_the_best_version():
    """MODEL-022. Regression: the source won with an outdated score, and had no threshold."""
    core = CoreHarness()
    core.fill(1)
    for number, mse in enumerate([9, 1, 5], start=1):
        train(core, "e", number, mse)
    announce(core, "e", 1, 3)
    core.submit(4, f"{1:064x}", "configure-a", parent=1)
    assert best(core) == 4
    measured = {"mse": 3, "num_samples": 12}  # The devices have gained rows.
    core.handle(RoundStateReceived(0.0, "again", TOPIC(4), MeasureOn.HELD_OUT, measured))
    assert best(core) == 4
    core.submit(5, f"{5:064x}", "next", parent=4)
    core.handle(RoundStateReceived(0.0, "new", TOPIC(5), MeasureOn.HELD_OUT, measured | {"mse": 2}))
    assert best(core) == 5


def test_source_that_was_tested_after_it_was_configured_can_be_the_best_version():
    """MODEL-022."""
    core = CoreHarness()
    core.fill(1)
    for number, mse in enumerate([9, 1], start=1):
        train(core, "e", number, mse)
    announce(core, "e", 1, 2)
    core.submit(3, f"{1:064x}", "configure-a", parent=1)
    for number in (1, 2):
        measured = {"mse": number, "num_samples": 10}
        core.handle(
            RoundStateReceived(0.0, f"test{number}", TOPIC(number), MeasureOn.ALL, measured)
        )
    assert best(core) == 1


def evaluate(core, round_id, number, mse, samples):
    measured = {"mse": mse, "num_samples": samples}
    core.handle(RoundStateReceived(0.0, round_id, TOPIC(number), MeasureOn.HELD_OUT, measured))


def run_experiment(core, experiment, mse, counts, devices=2):
    """Publish and evaluate one version for each sample count. The first version is the best."""
    first = core.numbers()[-1] + 1
    for number, samples in enumerate(counts, start=first):
        round_id = f"{experiment}:{number:04d}"
        core.submit(number, f"{number:064x}", round_id)
        evaluate(core, f"{round_id}.evaluation", number, mse + number - first, samples)
    announce(core, experiment, first, core.numbers()[-1], devices)


def after_first_month():
    core = CoreHarness()
    core.fill(1)
    run_experiment(core, "january", 1, [360])
    return core


@pytest.mark.parametrize(
    ("counts", "expected"),
    [
        pytest.param([629], 2, id="appended rows"),
        pytest.param([361, 361], 2, id="one more row"),
        pytest.param([300, 300], 2, id="replaced rows"),
        pytest.param([629, 300, 629], 2, id="appended rows and a straggler"),
        pytest.param([620, 641, 633], 2, id="appended rows and noisy counts"),
        pytest.param([360, 360], 1, id="same rows"),
        pytest.param([200, 360, 200], 1, id="same rows and a straggler"),
        pytest.param([351, 372, 364], 1, id="same rows and noisy counts"),
        pytest.param([20], 1, id="too few rows"),
    ],
)
def test_earlier_experiment_competes_only_on_the_same_rows(counts, expected):
    """MODEL-022. Regression: a score on the first month's rows beat the retrained model."""
    core = after_first_month()
    run_experiment(core, "february", 5, counts)
    assert best(core) == expected


def test_experiment_whose_rows_grew_outdates_a_score_on_its_first_rows():
    """MODEL-022."""
    core = after_first_month()
    run_experiment(core, "nightly", 5, [360, 500, 629])
    announce(core, "nightly", 4, 4)
    assert best(core) == 4


def test_copies_and_later_evaluations_do_not_revive_an_outdated_score():
    """A copy is as old as its source, and an evaluated version keeps its experiment (MODEL-022)."""
    core = after_first_month()
    run_experiment(core, "february", 5, [629])
    core.submit(3, f"{1:064x}", "restored", parent=1)
    assert best(core) == 2
    evaluate(core, "later", 2, 5, 640)
    assert best(core) == 2
    core.submit(4, f"{2:064x}", "configure-a", parent=2)
    assert best(core) == 4


def test_earlier_version_competes_again_once_it_is_evaluated_on_the_new_rows():
    """MODEL-022."""
    core = after_first_month()
    run_experiment(core, "february", 5, [629])
    evaluate(core, "again", 1, 4, 629)
    assert best(core) == 1


def test_trial_on_fewer_devices_does_not_outdate_a_score():
    """MODEL-022."""
    core = after_first_month()
    run_experiment(core, "alone", 0.1, [200], devices=1)
    assert best(core) == 1
