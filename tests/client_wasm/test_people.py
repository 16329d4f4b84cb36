"""The training guest on tables with an id: splits, thresholds and DP-SGD count people."""

import json
from dataclasses import replace

import numpy as np
import pytest
from roost.client_wasm.reference import Layer
from roost.tables.schemas.column_statistics import schema_for_devices

from .runner import Job, mount, npy, run, safetensors_model
from .test_summaries import ask
from .test_tables import imported, model_for, schema_for

LITTLE_NOISE = {"noise": 0.01, "rate": 1, "steps": 1, "clip": 10, "count_noise": 0.01}


def zeros(inputs):
    return (Layer(np.zeros((2, inputs)), np.zeros(2)),)


def one_hot_job(features, people, **hyperparams):
    """Return a job in which weight `n` moves only if a row with the feature `n` is trained on."""
    x = np.eye(max(features) + 1, dtype=np.float32)[features]
    files = mount(x, np.ones(len(x), np.int64))
    files["train/subjects.npy"] = npy(np.asarray(people, "<u4"))
    name = "private_model" if "dp_sgd" in hyperparams else "model"
    return Job(safetensors_model(zeros(x.shape[1])), files, hyperparams, input=name)


def patients(*extra):
    lines = [f"{n},{40 + n % 9}.5,{'ab'[n % 2]},{['ill', 'well'][n // 2 % 2]}" for n in range(40)]
    return "\n".join(["id,age,diagnosis,kind", *lines, *extra, ""])


# The noise is proportional to the clipping norm, and no gradient here has a norm above 1.
@pytest.mark.parametrize(
    "private", [{}, {"dp_sgd": {**LITTLE_NOISE, "steps": 100, "clip": 1.1}, "lr": 0.01}]
)
def test_holdout_split_keeps_the_rows_of_a_person_together(private):
    """TABLE-016, DP-016."""
    job = one_hot_job(np.arange(180), np.arange(180) // 3 * 2, holdout=0.3, **private)
    weights = run(job).layers[0].weight[1].reshape(60, 3)

    if private:  # Noise blurs single weights, but not their sums.
        sums = weights.sum(axis=1) / weights.sum(axis=1).max()
        assert ((sums > 0.75) | (sums < 0.2)).all()
        assert 8 <= (sums < 0.2).sum() <= 30
    else:
        trained = weights > 0
        assert (trained.all(axis=1) == trained.any(axis=1)).all()
        assert trained.all(axis=1).sum() == 42


def test_a_step_takes_one_random_row_of_each_person():
    """DP-016: a person with 200 rows moves the model as far as a person with one."""
    features = [0] + [1, 2] * 100 + [3]
    dp_sgd = {**LITTLE_NOISE, "steps": 400, "clip": 1.1}
    done = run(one_hot_job(features, [0] + [1] * 200 + [2], dp_sgd=dp_sgd, holdout=0, lr=1e-5))
    weights = done.layers[0].weight[1]
    assert done.update["num_samples"] == 3
    assert weights[1] + weights[2] == pytest.approx(weights[0], rel=0.02)
    assert weights[1] == pytest.approx(weights[0] / 2, rel=0.3)


@pytest.mark.parametrize("steps", [0, 1])
def test_a_private_evaluation_counts_each_person_once(steps):
    """DP-016."""
    people = [*range(99)] + [99] * 900
    job = one_hot_job([0] * 999, people, dp_sgd={**LITTLE_NOISE, "steps": steps})
    files = {**job.files, "train/y.npy": npy(np.array([0] * 99 + [1] * 900))}
    metrics = json.loads(run(replace(job, files=files, argv=["evaluate"])).files["metrics.json"])
    assert metrics["num_samples"] == 100
    assert metrics.get("positive_label_share", 0.01) == pytest.approx(0.01, abs=0.005)
    assert ("positive_label_share" in metrics) == (steps > 0)


@pytest.mark.parametrize("people", [[0, 1, 0], [0, 1]])
def test_invalid_subjects_are_rejected(people):
    """TABLE-008."""
    done = run(one_hot_job([0, 1, 2], people))
    assert (done.code, "subjects.npy must hold one uint32" in done.stderr) == (2, True)


@pytest.mark.parametrize("query", ["describe", "columns"])
@pytest.mark.parametrize("count", [4, 5])
def test_the_category_threshold_counts_people(tmp_path, query, count):
    """TABLE-011."""
    extra = [f"x{n},50,{word},ill" for word in ("kuru", "Kuru", "kuru") for n in range(count)]
    assert (b"kuru" in ask(imported(tmp_path, patients(*extra), id="id"), query)) == (count == 5)


def test_many_rows_of_one_person_do_not_change_a_private_summary(tmp_path):
    """TABLE-011, TABLE-014."""
    before = ask(imported(tmp_path / "a", patients(), id="id"), "rounded-columns")
    extra = ["x,48.5,kuru,relapsed"] * 300
    assert ask(imported(tmp_path / "b", patients(*extra), id="id"), "rounded-columns") == before


def test_a_column_of_few_people_has_no_rounded_statistics(tmp_path):
    """TABLE-014."""
    lines = (f"{n // 5},{n if n < 20 else ''},{n / 3}\n" for n in range(40))
    files = imported(tmp_path, "id,dose,kind\n" + "".join(lines), id="id")
    summary = json.loads(ask(files, "rounded-columns"))
    assert (summary["inputs"][0]["count"], summary["output"]["count"]) == (0, 8)


def test_the_rare_class_of_one_person_is_skipped(tmp_path):
    """The remaining rows stay associated with the same people."""
    schema = schema_for(imported(tmp_path / "a", patients(), id="id"))
    files = imported(tmp_path / "b", patients(*["0,50,a,relapsed"] * 30), id="id")
    assert json.loads(ask(files, "private-check", schema_for_devices(schema)))["fits"]
    hyperparams = {"dp_sgd": LITTLE_NOISE, "holdout": 0}
    job = Job(model_for(schema, zeros(3)), files, hyperparams, input="private_model")
    assert run(job).update["num_samples"] == 40


def test_a_model_without_a_schema_trains_on_a_plain_table_with_an_id(tmp_path):
    files = imported(tmp_path, "id,a,kind\n1,0.5,0\n2,1.5,1\n1,2.5,0\n", id="id")
    job = Job(safetensors_model(zeros(1)), files)
    assert run(job).update["num_samples"] == 3
    files = imported(tmp_path, "id,a,kind\n1,red,0\n2,green,1\n1,red,0\n", id="id")
    assert run(replace(job, files=files)).code == 2


def test_a_table_that_lost_its_subjects_is_rejected(tmp_path):
    files = imported(tmp_path, patients(), id="id")
    del files["train/subjects.npy"]
    assert "no subjects.npy" in run(Job(model_for(schema_for(files), zeros(3)), files)).stderr


@pytest.mark.parametrize("mode", ["train", "evaluate", "describe", "columns"])
def test_a_table_without_a_label_cannot_be_trained_on(tmp_path, mode):
    """TABLE-002."""
    done = run(Job(safetensors_model(zeros(1)), imported(tmp_path, patients(), None), argv=[mode]))
    assert done.code == 2
    assert "has no label" in done.stderr
    assert "--label COLUMN" in done.stderr
