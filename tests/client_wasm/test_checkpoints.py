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
def test_it_goes_on_and_ends_with_the_same_bytes(job: Job, env: dict[str, str]) -> None:
    """As one that was not killed, and as one that has no folder."""
    job = replace(job, env={**IDS, **env})
    whole, resumed = run(job), run(job)
    assert (epochs(whole), epochs(resumed)) == ([1, 2, 3, 4], [4])
    assert resumed.files == whole.files == run(replace(job, checkpoint=None)).files


def test_what_a_device_remembers_is_the_same_too(job: Job, tmp_path: Path) -> None:
    """With SCAFFOLD and the largest differences; a killed run leaves /keep as it found it."""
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
def test_another_trainings_checkpoint_is_not_taken(job: Job, other: dict[str, Any]) -> None:
    """Of another round, device, model, settings or data."""
    run(job)
    assert epochs(run(replace(job, **other))) == [1, 2, 3, 4]


def test_a_torn_checkpoint_is_not_taken(job: Job) -> None:
    """Whether it is cut short or has a wrong byte; the network is as it came."""
    assert job.checkpoint is not None
    whole, file = run(job), job.checkpoint / "training"
    saved = file.read_bytes()
    cut = [saved[:size] for size in (0, 20, 24, len(saved) // 2, len(saved) - 1)]
    wrong = [saved[:at] + bytes([saved[at] ^ 1]) + saved[at + 1 :] for at in (0, 8, 16, 24, 999)]
    for torn in (*cut, *wrong):
        file.write_bytes(torn)
        again = run(job)
        assert (epochs(again), again.files) == ([1, 2, 3, 4], whole.files)


def test_a_disk_that_refuses_costs_only_the_checkpoint(job: Job) -> None:
    """The training ends well."""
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
def test_short_and_private_trainings_write_nothing(job: Job, other: dict[str, Any]) -> None:
    """Cards wear out, and what a private one did before a kill is not used."""
    assert job.checkpoint is not None
    assert run(replace(job, **other)).code == 0
    assert not list(job.checkpoint.iterdir())
