"""Results that the training guest withholds when an owner admitted it only for some purposes."""

import json
from dataclasses import replace

import numpy as np
import pytest
from roost.chassis.installed_purposes import load_purposes
from roost.client_wasm import AUC, TRAINING
from roost.protocol.task.owner_policy import PRIVATE_CAUSE_FILE

from .runner import IDS, Job, mount, npy, random_layers, run, safetensors_model
from .test_summaries import patients
from .test_tables import imported, model_for, schema_for

REFUSED = 77
X = np.random.default_rng(0).standard_normal((40, 3)).astype("f4")
Y = np.arange(40) % 2
JOB = Job(safetensors_model(random_layers((3, 2), 1)), mount(X, Y))


def current(*names):
    return ",".join(f"{name}:{load_purposes()[name].level}" for name in names)


def run_for(purposes, job=JOB, env=(), **changes):
    return run(replace(job, env={**IDS, "ROOST_PURPOSES": purposes, **dict(env)}, **changes))


def assert_needs(purpose, outcome):
    assert (outcome.code, outcome.stdout, outcome.files) == (REFUSED, b"", {})
    assert outcome.stderr.endswith(f"[needs {purpose}]\n")


def test_purposes_do_not_change_an_update():
    assert run_for(current(TRAINING)).files == run_for("training:1").files == run(JOB).files


@pytest.mark.parametrize("purposes", ["", "auc:1", "retraining:9", "training:0", "training"])
def test_training_needs_its_purpose(purposes):
    """GUEST-141."""
    assert_needs(TRAINING, run_for(purposes))


@pytest.mark.parametrize("mode", ["train", "evaluate"])
def test_an_auc_histogram_needs_its_own_purpose(mode):
    """GUEST-141."""
    job = replace(JOB, argv=[mode], hyperparams={"auc": True, "holdout": 0.25})
    assert_needs(AUC, run_for(current(TRAINING), job))
    assert run_for(current(AUC, TRAINING), job).files == run(job).files


@pytest.mark.parametrize("mode", ["train", "describe", "columns", "survey"])
def test_the_level_of_the_first_release_does_not_cover_tables(tmp_path, mode):
    """GUEST-141."""
    files = imported(tmp_path, patients())
    job = Job(model_for(schema_for(files), random_layers([3, 2], 1)), files, argv=[mode])
    assert_needs(TRAINING, run_for("training:1", job))
    assert run_for("training:2", job).code == 0


def test_no_purpose_covers_predictions_for_the_samples_of_a_dataset():
    """GUEST-086."""
    job = replace(JOB, files={"train/predict.npy": npy(X)}, argv=["predict"])
    refused = run_for(current(TRAINING, AUC), job)
    assert (refused.code, refused.files, run(job).code) == (REFUSED, {}, 0)


def test_the_scores_of_fewer_than_five_people_stay_on_the_device():
    """GUEST-141."""
    purposes, few = current(TRAINING), replace(JOB, hyperparams={"holdout": 0.1})
    assert run(few).update["metrics"]["base"]["num_samples"] == 4
    assert "base" not in run_for(purposes, few).update["metrics"]
    assert "base" in run_for(purposes, hyperparams={"holdout": 0.125}).update["metrics"]
    nothing = [{"event": "evaluated", "num_samples": 0}]
    assert run_for(purposes, few, argv=["evaluate", "held_out"]).events == nothing
    four_people = {**JOB.files, "train/subjects.npy": npy(np.arange(40, dtype="u4") // 10)}
    assert run_for(purposes, files=four_people, argv=["evaluate"]).events == nothing


def test_a_round_cannot_shrink_to_one_sample():
    """GUEST-141."""
    purposes, job = current(TRAINING), replace(JOB, hyperparams={"batch_size": 1})
    refused = run_for(purposes, job, {"STEPS": "1"})
    assert (refused.code, refused.stdout, refused.files) == (2, b"", {})
    longer = run_for(purposes, job, {"STEPS": "41"})
    assert [event["num_samples"] for event in longer.events] == [40]


def test_only_the_owner_sees_the_value_that_caused_a_failure(tmp_path):
    """GUEST-142."""
    files = imported(tmp_path, patients("51234,asthma,ill"))
    schema = schema_for(files)
    narrow = replace(schema, inputs=(replace(schema.inputs[0], scale=1e-35), schema.inputs[1]))
    failed = run(Job(model_for(narrow, random_layers([3, 2], 1)), files))
    assert "has a value of age that is out of the model's range" in failed.stderr
    assert "51234" not in failed.stderr + json.dumps(failed.events)
    assert b"row 0 has 51234" in failed.files[PRIVATE_CAUSE_FILE]
