"""A script takes as many steps as its round gives it."""

from collections.abc import Callable
from pathlib import Path

import numpy as np
import pytest
from roost.train.errors import UsageError
from roost.train.trainer import Trainer

from .device import ScriptTask

LOADER = (1.0, 10.0, 100.0)


def train(folder: Path, take: Callable[[Trainer], object], **env: str) -> ScriptTask:
    """Add what the script takes to a parameter, and to something that is only measured."""
    model = {"w": np.ones(2, np.float32), "seen": np.ones(1, np.float32)}
    given = ScriptTask(
        folder / "task", {name: each.copy() for name, each in model.items()}, env=env
    )
    fl = Trainer({**given.environ, "ROOST_KEPT": str(folder)})
    with fl.round(model, samples=3, non_trainable="seen"):
        taken = take(fl)
        for array in model.values():
            array += np.sum(taken)  # noqa: PLW2901 - in place
    return given


def test_batches_cycle_until_the_assigned_steps_are_done(tmp_path: Path) -> None:
    """WORK-002."""
    given = train(tmp_path, lambda fl: [*fl.batches(LOADER, epochs=9)], STEPS="5")
    assert given.updated_tensors()["w"][0] == 1 + 122
    assert given.update().metrics["steps"] == 5


def test_script_defaults_apply_without_assigned_steps(tmp_path: Path) -> None:
    given = train(tmp_path, lambda fl: [*fl.batches(LOADER, epochs=2), fl.steps(7)], STEPS="")
    assert given.updated_tensors()["w"][0] == 1 + 222 + 7
    assert "steps" not in given.update().metrics
    assert (list(Trainer({}).batches(LOADER)), Trainer({}).steps(7)) == (list(LOADER), 7)


def test_exhausted_loader_stops_early_and_reports_the_actual_steps(tmp_path: Path) -> None:
    given = train(tmp_path, lambda fl: [*fl.batches(iter(LOADER))], STEPS="5")
    assert given.update().metrics["steps"] == 3


def test_update_scale_applies_only_to_trainable_tensors(tmp_path: Path) -> None:
    """WORK-003."""
    new = train(tmp_path, lambda fl: fl.steps(7), STEPS="4", UPDATE_SCALE="2.5").updated_tensors()
    assert (new["w"][0], new["seen"][0]) == (1 + 10, 1 + 4)


def test_ignoring_assigned_steps_warns_or_fails_with_secure_aggregation(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """The coordinator cannot detect the mistake in a secure sum (WORK-006)."""
    given = train(tmp_path, lambda _: 4, STEPS="9", UPDATE_SCALE="3")
    assert given.updated_tensors()["w"][0] == 1 + 4
    assert "steps" not in given.update().metrics
    assert "fl.batches(loader)" in "".join(capsys.readouterr())
    with pytest.raises(UsageError, match="9 steps"):
        train(tmp_path, lambda _: 4, STEPS="9", UPDATE_TYPE="sum")
