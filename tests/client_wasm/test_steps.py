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


def test_steps_override_epochs() -> None:
    """Six steps equal two epochs here (WORK-002)."""
    by_steps, by_epochs = train("6", epochs=7).update, train(epochs=2).update
    assert by_steps["update"] == by_epochs["update"]
    assert by_steps["metrics"] == {**by_epochs["metrics"], "steps": 6}


@pytest.mark.parametrize(("steps", "samples"), [(1, [10]), (5, [20, 25]), (7, [10, 25, 25])])
def test_step_limit_truncates_an_epoch_but_keeps_the_full_sample_count(
    steps: int, samples: list[int]
) -> None:
    """WORK-002."""
    outcome = train(str(steps))
    assert [each["num_samples"] for each in outcome.events] == samples
    assert outcome.update["num_samples"] == len(X)


def test_progress_lines_are_capped_for_many_epochs() -> None:
    """A fast device with few samples would fill its output."""
    events = train("30001", lr=1e-4).events
    assert len(events) <= 101
    assert events[-1]["epoch"] == events[-1]["epochs"] == 10001


def test_update_scale_multiplies_the_deltas() -> None:
    """WORK-003."""
    for base, plain, scaled in zip(
        LAYERS, train("2").layers, train("2", "2.5").layers, strict=True
    ):
        for name in ("weight", "bias"):
            start, one, more = (getattr(each, name) for each in (base, plain, scaled))
            np.testing.assert_allclose(more - start, 2.5 * (one - start), atol=1e-6)


def test_json_update_reports_the_step_count() -> None:
    model = json_model(random_layers((4, 3), 1)[0])
    assert run(Job(model, mount(X, Y), env={**IDS, "STEPS": "4"})).update["metrics"]["steps"] == 4


@pytest.mark.parametrize(
    ("steps", "scale", "culprit"),
    [("0", "", "STEPS"), ("1.5", "", "STEPS"), ("x", "", "STEPS"), ("3", "0", "UPDATE_SCALE")],
)
def test_invalid_steps_or_update_scale_is_named_in_the_error(
    steps: str, scale: str, culprit: str
) -> None:
    outcome = train(steps, scale)
    assert outcome.code != 0
    assert culprit in outcome.stderr


def test_steps_override_is_rejected_with_dp_sgd() -> None:
    """The override would change the privacy cost (WORK-007)."""
    dp_sgd = {"noise": 1, "rate": 0.1, "steps": 5, "clip": 1, "count_noise": 1}
    assert "STEPS would change" in train("3", dp_sgd=dp_sgd).stderr
