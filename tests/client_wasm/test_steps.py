"""The guest takes as many steps as its task says."""

from typing import Any

import numpy as np
import pytest

from .runner import IDS, Job, Run, json_model, mount, random_layers, run, safetensors_model

X = np.random.default_rng(1).standard_normal((25, 4)).astype(np.float32)
Y = np.arange(25) % 3
LAYERS = random_layers((4, 5, 3), 1)


def train(steps: str = "", scale: str = "", **hyperparams: Any) -> Run:
    """Train on three batches an epoch."""
    env = {**IDS, "STEPS": steps, "UPDATE_SCALE": scale}
    given = {"batch_size": 10, "momentum": 0.5, **hyperparams}
    return run(Job(safetensors_model(LAYERS), mount(X, Y), given, env=env))


def test_steps_stand_in_the_place_of_epochs() -> None:
    """Six steps are two epochs, byte for byte, whatever `epochs` says (WORK-002)."""
    by_steps, by_epochs = train("6", epochs=7).update, train(epochs=2).update
    assert by_steps["update"] == by_epochs["update"]
    assert by_steps["metrics"] == {**by_epochs["metrics"], "steps": 6}


@pytest.mark.parametrize(("steps", "samples"), [(1, [10]), (5, [20, 25]), (7, [10, 25, 25])])
def test_an_epoch_is_cut_short(steps: int, samples: list[int]) -> None:
    """The update weighs as much as all samples, however few were taken (WORK-002)."""
    outcome = train(str(steps))
    assert [each["num_samples"] for each in outcome.events] == samples
    assert outcome.update["num_samples"] == len(X)


def test_many_epochs_print_few_lines() -> None:
    """A fast device with few samples would fill its output."""
    events = train("30001", lr=1e-4).events
    assert len(events) <= 101
    assert events[-1]["epoch"] == events[-1]["epochs"] == 10001


def test_what_changed_is_multiplied() -> None:
    """By `UPDATE_SCALE` (WORK-003)."""
    for base, plain, scaled in zip(
        LAYERS, train("2").layers, train("2", "2.5").layers, strict=True
    ):
        for name in ("weight", "bias"):
            start, one, more = (getattr(each, name) for each in (base, plain, scaled))
            np.testing.assert_allclose(more - start, 2.5 * (one - start), atol=1e-6)


def test_an_update_as_json_tells_its_steps() -> None:
    """As one of a safetensors model does."""
    model = json_model(random_layers((4, 3), 1)[0])
    assert run(Job(model, mount(X, Y), env={**IDS, "STEPS": "4"})).update["metrics"]["steps"] == 4


@pytest.mark.parametrize(
    ("steps", "scale", "culprit"),
    [("0", "", "STEPS"), ("1.5", "", "STEPS"), ("x", "", "STEPS"), ("3", "0", "UPDATE_SCALE")],
)
def test_bad_numbers_are_named(steps: str, scale: str, culprit: str) -> None:
    """None of them is taken for another."""
    outcome = train(steps, scale)
    assert outcome.code != 0
    assert culprit in outcome.stderr


def test_steps_do_not_go_with_noise() -> None:
    """They would change what is spent (WORK-007)."""
    dp_sgd = {"noise": 1, "rate": 0.1, "steps": 5, "clip": 1, "count_noise": 1}
    assert "STEPS would change" in train("3", dp_sgd=dp_sgd).stderr
