"""Federated training for an existing script, in two added lines.

    import roost.train as fl

    with fl.round(model, samples=len(train_set)):
        fit(model, train_set)

Entering the block loads the round's parameters into the script's model, and leaving it submits the
update. Outside a proplet task, the script trains locally as if these lines were not there.
"""

from __future__ import annotations

import atexit
import os
import sys

from roost.train import metrics
from roost.train.datasets.label_statistics import class_shares
from roost.train.datasets.people import split_by_person
from roost.train.datasets.table_split import split_table
from roost.train.errors import (
    InvalidModelError,
    ModelMismatchError,
    NonFiniteError,
    TrainError,
    UsageError,
)
from roost.train.frameworks.model_loading import load
from roost.train.output.progress_output import ProgressStdout
from roost.train.process.debugging import set_up_debugging
from roost.train.project.project_sources import PROJECT_SOURCES
from roost.train.serving import serve
from roost.train.simulated.caching import cache
from roost.train.task_setup import begin_task
from roost.train.tasks import TaskSource
from roost.train.tracebacks import install_traceback_hooks
from roost.train.trainer import Trainer

__all__ = [
    "InvalidModelError",
    "ModelMismatchError",
    "NonFiniteError",
    "TrainError",
    "UsageError",
    "batches",
    "cache",
    "class_shares",
    "data_folder",
    "epochs",
    "evaluate",
    "has_test_set",
    "load",
    "log",
    "metrics",
    "partition",
    "private",
    "round",
    "round_number",
    "rounds",
    "schedule",
    "seed",
    "serve",
    "settings",
    "shard",
    "split_by_person",
    "split_table",
    "steps",
    "total_rounds",
    "version",
]


_trainer = Trainer(os.environ, begin_task)
atexit.register(_trainer.finish)
# Under `python -m roost.train`, this happens per task, once the script is known.
_is_launcher = sys.argv[0] == "-m" and __name__ in sys.orig_argv
if _trainer.is_in_task and not _is_launcher and not os.environ.get("ROOST_FORK_SERVER"):
    begin_task(TaskSource(os.environ).first())
if TaskSource(os.environ).is_debugged:
    set_up_debugging(TaskSource(os.environ).first())
elif _trainer.is_in_task:
    install_traceback_hooks()
    _printing = ProgressStdout(sys.stdout)
    _printing.capture_warnings()
    sys.stdout = _printing
    atexit.register(_printing.finish)
    if not _is_launcher and "ROOST_FORK_SERVER" not in os.environ:
        PROJECT_SOURCES.track_running_script(TaskSource(os.environ).first())
        _trainer.watch_setup_files()

round = _trainer.round  # noqa: A001 - called as fl.round
rounds = _trainer.rounds
evaluate = _trainer.evaluate
batches = _trainer.batches
epochs = _trainer.epochs
steps = _trainer.steps
log = _trainer.log
partition = _trainer.partition
private = _trainer.private
settings = _trainer.settings
shard = _trainer.shard
data_folder = _trainer.data_folder
has_test_set = _trainer.has_test_set
round_number = _trainer.round_number
schedule = _trainer.schedule
seed = _trainer.seed
total_rounds = _trainer.total_rounds
version = _trainer.version
