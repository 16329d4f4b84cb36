"""A training that was killed goes on from its checkpoint, and ends with the same bytes."""

import shutil
from dataclasses import replace
from pathlib import Path
from typing import Any

import numpy as np
import pytest

from .runner import IDS, Job, Run, mount, random_layers, run, safetensors_model

RNG = np.random.default_rng(1)
X, Y = RNG.normal(size=(230, 5)).astype(np.float32), RNG.integers(0, 3, 230)
MODEL, OTHER = (safetensors_model(random_layers((5, 7, 3), seed)) for seed in (1, 2))
SETTINGS = {"epochs": 4, "momentum": 0.9, "proximal_mu": 0.1, "checkpoint_s": 0}


@pytest.fixture
def job(tmp_path: Path) -> Job:
    """Return a training whose checkpoint after the third of four epochs stays in its folder."""
    (tmp_path / "checkpoint").mkdir()
    return Job(MODEL, mount(X, Y), SETTINGS, checkpoint=tmp_path / "checkpoint")


def epochs(done: Run) -> list[int]:
    """Return those that a run trained."""
    assert done.code == 0, done.stderr
    return [each["epoch"] for each in done.events]


@pytest.mark.parametrize(
    "env", [{}, {"UPDATE_TYPE": "I8"}, {"UPDATE_TYPE": "sum"}, {"STEPS": "24", "UPDATE_SCALE": "2"}]
)
def test_resumed_training_gives_byte_identical_output(job: Job, env: dict[str, str]) -> None:
    job = replace(job, env={**IDS, **env})
    whole, resumed = run(job), run(job)
    assert (epochs(whole), epochs(resumed)) == ([1, 2, 3, 4], [4])
    assert resumed.files == whole.files == run(replace(job, checkpoint=None)).files


def test_resumed_training_gives_identical_scaffold_and_topk_state(job: Job, tmp_path: Path) -> None:
    """A killed run leaves /keep unchanged."""
    keep, again = tmp_path / "keep", tmp_path / "again"
    keep.mkdir()
    env = {**IDS, "UPDATE_TYPE": "topk:0.2"}
    job = replace(job, hyperparams={**SETTINGS, "scaffold": 1}, env=env, keep=keep)
    run(job)
    job = replace(job, model=OTHER, env={**env, "MODEL_URI": "fl/models/global_model_v1"})
    shutil.copytree(keep, again)
    whole, resumed = run(job), run(replace(job, keep=again))
    assert (epochs(resumed), resumed.files) == ([4], whole.files)
    assert all(each.read_bytes() == (again / each.name).read_bytes() for each in keep.iterdir())
    shutil.rmtree(keep)
    keep.mkdir()
    assert epochs(run(job)) == [1, 2, 3, 4]  # its steps are corrected otherwise now


@pytest.mark.parametrize(
    "other",
    [
        {"env": {**IDS, "ROUND_ID": "r-2"}},
        {"env": {**IDS, "PROPLET_ID": "p-2"}},
        {"env": {**IDS, "STEPS": "28"}},
        {"model": OTHER},
        {"hyperparams": {**SETTINGS, "lr": 0.2}},
        {"files": mount(np.concatenate([X[:-1], X[:1]]), Y)},
        {"files": mount(X, np.roll(Y, 1))},
    ],
)
def test_checkpoint_of_a_different_job_is_ignored(job: Job, other: dict[str, Any]) -> None:
    run(job)
    assert epochs(run(replace(job, **other))) == [1, 2, 3, 4]


def test_truncated_or_corrupt_checkpoint_is_ignored(job: Job) -> None:
    assert job.checkpoint is not None
    whole, file = run(job), job.checkpoint / "training"
    saved = file.read_bytes()
    cut = [saved[:size] for size in (0, 20, 24, len(saved) // 2, len(saved) - 1)]
    wrong = [saved[:at] + bytes([saved[at] ^ 1]) + saved[at + 1 :] for at in (0, 8, 16, 24, 999)]
    for torn in (*cut, *wrong):
        file.write_bytes(torn)
        again = run(job)
        assert (epochs(again), again.files) == ([1, 2, 3, 4], whole.files)


def test_checkpoint_write_failure_does_not_fail_training(job: Job) -> None:
    assert job.checkpoint is not None
    (job.checkpoint / "training/in-the-way").mkdir(parents=True)
    assert epochs(run(job)) == [1, 2, 3, 4]
    assert [each.name for each in job.checkpoint.iterdir()] == ["training"]


DP_SGD = {"noise": 1, "rate": 0.1, "steps": 30, "clip": 1, "count_noise": 5}


@pytest.mark.parametrize(
    "other",
    [
        {"hyperparams": {"epochs": 50}},
        {"hyperparams": {"epochs": 1, "checkpoint_s": 0}},
        {
            "hyperparams": {"epochs": 4, "checkpoint_s": 0, "dp_sgd": DP_SGD},
            "input": "private_model",
        },
    ],
)
def test_short_and_dp_sgd_runs_write_no_checkpoint(job: Job, other: dict[str, Any]) -> None:
    """Writes wear out SD cards, and DP-SGD never reuses the work of a killed run."""
    assert job.checkpoint is not None
    assert run(replace(job, **other)).code == 0
    assert not list(job.checkpoint.iterdir())
