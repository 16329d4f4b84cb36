"""A script's round in the test's own process."""

from collections.abc import Callable
from contextlib import suppress
from typing import Any

from roost.train.trainer import Trainer

from tests.train.device import ScriptTask


def trainer_for(task: ScriptTask, **environ: str) -> Trainer:
    """Return `fl` as a script sees it in a task."""
    return Trainer({**task.environ, "ROOST_KEPT": str(task.folder.parent), **environ})


def run_round(
    task: ScriptTask, model: Any, train: Callable[[Trainer], object], **options: Any
) -> ScriptTask:
    """Run a task, with `train` as the round's block."""
    fl = trainer_for(task)
    with suppress(SystemExit), fl.round(model, samples=1, **options):
        train(fl)
    return task
