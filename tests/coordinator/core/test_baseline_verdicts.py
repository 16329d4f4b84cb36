"""The comparison with training alone admits doubt (EXP-055)."""

import numpy as np
import pytest
from roost.client.results.record import ExperimentRecord
from roost.client.results.summary import describe_effects
from roost.protocol.round.pooled_metrics import PooledValues, effective_samples
from roost.protocol.round.result_table import LOCAL_BASELINE

from .test_pooling import run_experiment as run_pooled
from .test_pooling import values
from .test_result_table import run_rounds, scores, sites, start_experiment


def compare(seed, alone, federated, samples, scale=1):
    """Run five rounds in which every score is a new draw, which favors the best version most."""
    rng = np.random.default_rng(seed)

    def reply(start, _device):
        is_alone = bool(getattr(start, "local_hyperparams", None))
        correct = rng.binomial(samples, alone if is_alone else federated)
        score = {"accuracy": scale * correct / samples, "num_samples": samples}
        return {**score, LOCAL_BASELINE: 1} if is_alone else score

    world = run_rounds(start_experiment(local_baselines=True, rounds=5), reply)
    return ExperimentRecord(
        state=world.experiment("e"), scores=scores(world), sites=sites(world).values()
    )


@pytest.mark.parametrize("scale", [1, 100], ids=["fraction", "percentage"])
def test_random_labels_show_no_clear_difference(scale):
    texts = [" ".join(describe_effects(compare(seed, 0.5, 0.5, 40, scale))) for seed in range(20)]
    unclear = [text for text in texts if "better" not in text and "worse" not in text]
    assert len(unclear) >= 18
    assert "no clear difference from training alone on 2 of 2 devices: a, b." in unclear[0]


@pytest.mark.parametrize(
    ("alone", "federated", "word"), [(0.8, 0.9, "better"), (0.9, 0.7, "worse")]
)
def test_a_real_difference_is_found(alone, federated, word):
    records = [compare(seed, alone, federated, 300) for seed in range(10)]
    assert {record.sites[0].overall_verdict for record in records} == {word}
    assert next(describe_effects(records[0])).endswith(
        f"is {word} than training alone (600 held-out samples)."
    )


def test_the_table_shows_the_verdict_and_the_sign_is_still_available():
    record = compare(0, 0.5, 0.5, 40)
    assert [row["federation"] for row in record.site_rows()] == ["unclear", "unclear"]
    assert "better" in {site.effect for site in record.sites}


def test_a_score_of_a_rare_class_is_as_uncertain_as_its_count():
    """The same difference in F1 is clear with 80 positives, but not with 4."""
    verdicts = []
    for positives in (4, 80):

        def reply(version, _device, positives=positives):
            hits = (0.9 if version else 0.5) * 2 * positives
            return {}, {"f1": values("ratio", hits, 2 * positives)}

        world = run_pooled(reply, objective="max:f1", local_baselines=True)
        verdicts.append(sites(world)["a"].verdict)
        assert {name for score in scores(world) for name in score.metrics} <= {"f1", "loss"}
    assert verdicts == ["unclear", "better"]


@pytest.mark.parametrize(
    ("score", "expected"),
    [("auc", 19), ("recall_0", 95), ("recall_1", 5), ("f1", 19), ("rmse", None), ("none", None)],
)
def test_the_effective_sample_size_follows_the_rarest_class(score, expected):
    counts, histogram = np.array([[1.0, 1.0], [190.0, 10.0]]), np.zeros((2, 3, 4))
    histogram[:, 0, 0] = counts[1]
    pooled = {
        "auc": PooledValues.of("auc", histogram),
        "recall": PooledValues.of("ratio", counts),
        "f1": PooledValues.of("macro", counts),
        "rmse": PooledValues.of("root", counts[:, 0]),
    }
    assert effective_samples(pooled, score) == pytest.approx(expected)
