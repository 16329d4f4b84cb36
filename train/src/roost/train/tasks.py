"""The tasks that the proplet gives to this process: one, or several if it stays loaded.

The environment describes the first task. Each later one arrives as a line on an inherited socket
(``ROOST_CONTROL``). Without ``ROOST_TASK``, there is no task and the script runs standalone.
"""

from __future__ import annotations

import json
import os
import re
import socket
import subprocess
import sys
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, replace
from functools import cached_property
from pathlib import Path
from typing import Any

from roost.train.errors import TrainError, UsageError
from roost.train.evaluation import MAX_POOLED_VALUES
from roost.train.privacy import DP_SGD, DpSgdSettings
from roost.train.ranks import is_under_torchrun
from roost.train.seeds import seed_of
from roost.train.steps import StepBudget
from roost.train.weights.ancestry import Ancestry
from roost.train.weights.model_files import read_metadata

DIAGNOSED_VARIABLE = "ROOST_DIAGNOSED"
"""Set in a simulation whose earlier tasks have already checked the script for common mistakes."""
_SUM_VALUES = "roost.sum_values"
LOCAL_BASELINE = "roost.local_baseline"
"""The hyperparameter that requests a step of a local baseline, and the metric that confirms it."""
_RELAYED_ROUND = re.compile(r"above:(.+):\d+")
"""The id of a round that a child site runs for its parent's round."""


@dataclass(frozen=True)
class LocalStep:
    """One step of a local baseline.

    Attributes:
        previous: The round that produced the local model, or 0 to start from the base model.
        round: The round to repeat alone, or 0 to only evaluate.
        steps: That round's step budget, or 0 if it had none.
    """

    previous: int
    round: int
    steps: int

    @property
    def earlier_rounds(self) -> int:
        """The number of the experiment's rounds that precede this step."""
        return self.round - 1 if self.round else self.previous


def experiment_of(round_id: str) -> str:
    """Return the id of a round's experiment, or the round's own id if it is standalone."""
    return round_id.partition(":")[0]


@dataclass(frozen=True)
class Task:
    """One task that the proplet gives to a training script.

    Attributes:
        args: Its arguments.
        env: Its environment variables, as set by the workload binding.
        inputs: The folder with the base model.
        outputs: The folder for the update.
        data: The folder with the device's private data, one subfolder per mount.
        checkpoint: A folder that survives a kill or a retry, if the device provides one.
    """

    args: tuple[str, ...]
    env: Mapping[str, str]
    inputs: Path
    outputs: Path
    data: Path | None = None
    checkpoint: Path | None = None

    @classmethod
    def read(
        cls, file: str, inputs: str, outputs: str, data: str | None, checkpoint: str | None = None
    ) -> Task:
        """Read the file that describes a task."""
        spec = json.loads(Path(file).read_text(encoding="utf-8"))
        return cls(
            tuple(spec.get("args") or ()),
            dict(spec.get("env") or {}),
            Path(inputs),
            Path(outputs),
            Path(data) if data else None,
            Path(checkpoint) if checkpoint else None,
        )

    @property
    def base(self) -> Path | None:
        """The base model's file; None if the task is to create the initial model.

        Raises:
            UsageError: If a private round did not deliver the model as ``private_model``.
        """
        file = self.inputs / ("model" if self.privacy is None else "private_model")
        if file.exists():
            return file
        # Stored: 0.1.0
        if self.privacy is not None and not self.wants_initial_model:
            raise UsageError(
                "the manager's federated-learning.toml is from an earlier release; replace it "
                "with the current one and run `roost workload reload`"
            )
        return None

    @property
    def wants_initial_model(self) -> bool:
        """Whether the task requests version 0 of a model rather than a round."""
        return "ROUND_ID" not in self.env

    @cached_property
    def privacy(self) -> DpSgdSettings | None:
        """The round's differential privacy parameters; None if it is not private."""
        return DpSgdSettings.of(self.settings[DP_SGD]) if DP_SGD in self.settings else None

    @cached_property
    def steps(self) -> StepBudget:
        """The step budget that the round gives to this device, if any."""
        step = self.local_step
        return StepBudget({"STEPS": str(step.steps or "")} if step else self.env)

    @cached_property
    def local_step(self) -> LocalStep | None:
        """The step of a local baseline that the task requests; None for any other task."""
        if self.args[:1] != ("evaluate",) or not (step := self._hyperparams.get(LOCAL_BASELINE)):
            return None
        if self.privacy is not None or self.env.get("UPDATE_TYPE") == "sum":
            raise UsageError("a local baseline cannot use dp_sgd or secure aggregation")
        return LocalStep(*(int(step[name]) for name in ("previous", "round", "steps")))

    @property
    def rounds_left(self) -> int:
        """The number of the experiment's rounds from this one to its last; 0 if it is unknown."""
        step = self._hyperparams[LOCAL_BASELINE] if self.local_step else {}
        return int(step.get("rounds_left") or self.env.get("ROUNDS_LEFT") or 0)

    @property
    def is_cost_query(self) -> bool:
        """Whether the task only queries the privacy cost of training, without providing data."""
        is_training = "MODEL_URI" in self.env or DP_SGD in self.settings
        return is_training and self.env.get("ROOST_COST") == "ask"

    @property
    def version(self) -> int:
        """The version number of the base model; 0 if there is none yet."""
        return self._stored_version + self._local_rounds

    @property
    def _local_rounds(self) -> int:
        return self.local_step.earlier_rounds if self.local_step else 0

    @property
    def _stored_version(self) -> int:
        number = self.env.get("MODEL_URI", "").rpartition("_v")[2]
        return int(number) if number.isdecimal() else 0

    @cached_property
    def ancestry(self) -> Ancestry:
        """The training history of the base model."""
        stored = Ancestry.read(read_metadata(self.base) if self.base else {}, self._stored_version)
        return replace(stored, rounds=stored.rounds + self._local_rounds)

    @property
    def model_name(self) -> str:
        """The name of the task's model, without its version."""
        name = self.env.get("MODEL_URI", "").rpartition("/")[2]
        return re.sub(r"_v[0-9]+$", "", name) or "model"

    @property
    def seed_key(self) -> str:
        """The text that distinguishes this round's seeds from those of other rounds."""
        seed = self.settings.get("seed")
        key = self.env.get("ROUND_ID", "") if seed is None else f"{seed}:{self.ancestry.rounds}"
        return key.removesuffix(".local") if self.local_step else key

    @property
    def seed(self) -> int:
        """The public seed of this round on this device."""
        return seed_of(self.seed_key, self.env.get("PROPLET_ID", ""))

    @property
    def experiment(self) -> str | None:
        """The id of the task's experiment; None if it belongs to none."""
        round_id = self.env.get("ROUND_ID", "")
        while relayed := _RELAYED_ROUND.fullmatch(round_id):
            round_id = relayed[1]
        experiment, separator, _ = round_id.partition(":")
        return experiment if separator else None

    @property
    def is_evaluation(self) -> bool:
        """Whether the task only evaluates the model."""
        return self.args[:1] == ("evaluate",) and not (self.local_step and self.local_step.round)

    @property
    def has_test_set(self) -> bool:
        """Whether the task evaluates the model on all of this device's data."""
        return self.args == ("evaluate", "all")

    @cached_property
    def settings(self) -> Mapping[str, Any]:
        """The round's hyperparameters."""
        reserved = LOCAL_BASELINE, _SUM_VALUES
        return {name: value for name, value in self._hyperparams.items() if name not in reserved}

    @property
    def sum_values(self) -> int | None:
        """The number of pooled values in a secure sum's appendix; None if it has no appendix."""
        count = self._hyperparams.get(_SUM_VALUES)
        return count if type(count) is int and 0 <= count <= MAX_POOLED_VALUES else None

    @cached_property
    def _hyperparams(self) -> Mapping[str, Any]:
        values = json.loads(self.env.get("HYPERPARAMS") or "{}")
        if not isinstance(values, dict):
            raise UsageError(f"the round's hyperparameters are not an object: {values!r:.80}")
        return values


@dataclass
class TaskSource:
    """The source of this process's successive tasks.

    Args:
        environ: The environment of this process.
    """

    environ: Mapping[str, str]
    _first: Task | None = field(default=None, init=False)
    _control: NextTaskSocket | None = field(default=None, init=False)
    _paths: Mapping[str, str] = field(default_factory=dict, init=False)
    _start_folder: Path | None = field(default=None, init=False)

    def __post_init__(self) -> None:
        """Record the working directory before the script can change it."""
        self._start_folder = Path.cwd() if self.stays_loaded else None

    @property
    def has_tasks(self) -> bool:
        """Whether a proplet runs this script."""
        return "ROOST_TASK" in self.environ

    @property
    def is_debugged(self) -> bool:
        """Whether the task runs in a terminal or an IDE, so that its output goes nowhere else."""
        return self.has_tasks and self.environ.get("ROOST_DEBUG") == "1"

    @property
    def stays_loaded(self) -> bool:
        """Whether this process can receive further tasks. `torchrun` does not pass the socket."""
        return "ROOST_CONTROL" in self.environ and not is_under_torchrun(self.environ)

    @property
    def variables(self) -> dict[str, str]:
        """The environment variables that describe the task that `next` returned."""
        paths = {"data": "", "checkpoint": "", **self._paths}
        return {f"ROOST_{name.upper()}": path for name, path in paths.items()}

    def first(self) -> Task:
        """Return the task that this process was started for."""
        if self._first is None:
            environ = self.environ
            self._first = Task.read(
                environ["ROOST_TASK"],
                environ["ROOST_IN"],
                environ["ROOST_OUT"],
                environ.get("ROOST_DATA"),
                environ.get("ROOST_CHECKPOINT"),
            )
        return self._first

    def next(self) -> Task | None:
        """Report the current task as done and wait for the next one.

        Returns:
            The next task, or None if the process should exit.
        """
        if self._control is None:
            if not self.stays_loaded:
                return None
            self._control = NextTaskSocket(int(self.environ["ROOST_CONTROL"]))
        paths = self._control.next()
        if paths is None:
            return None
        self._paths = paths
        return Task.read(
            paths["task"], paths["in"], paths["out"], paths.get("data"), paths.get("checkpoint")
        )

    def run_in_new_process(self) -> None:
        """Run this program from its start for the task that `next` returned, and wait for it.

        Raises:
            TrainError: If it fails.
        """
        env = {name: value for name, value in self.environ.items() if name != "ROOST_CONTROL"}
        env |= self.variables
        command = [sys.executable, *sys.orig_argv[1:]]
        if code := subprocess.call(command, cwd=self._start_folder, env=env):  # noqa: S603 - itself
            raise TrainError(
                f"a second process of this script exited with code {code}; repeat the request, "
                "which then runs in a single new process"
            )


class NextTaskSocket:
    """The socket on which a long-lived training process receives its next task from the proplet.

    Args:
        descriptor: The socket's file descriptor, which subprocesses do not inherit.
    """

    def __init__(self, descriptor: int) -> None:
        os.set_inheritable(descriptor, False)  # noqa: FBT003 - it has no keyword
        self._connection = socket.socket(fileno=descriptor)
        self._lines = self._connection.makefile("rb")

    def make_inheritable(self) -> None:
        """Make the socket inheritable, so that it survives an ``exec``."""
        os.set_inheritable(self._connection.fileno(), True)  # noqa: FBT003 - as above

    def next(self, meanwhile: Callable[[], None] | None = None) -> dict[str, str] | None:
        """Report the current task as done and wait for the paths of the next one.

        Args:
            meanwhile: Called after the report, while nothing is waiting for this process.

        Returns:
            ``task``, ``in``, ``out``, ``data``, ``checkpoint``; None if there is no further task.
        """
        try:
            self._connection.sendall(b'{"done": true}\n')
            if meanwhile is not None:
                meanwhile()
            line = self._lines.readline()
        except (BrokenPipeError, ConnectionResetError):
            return None
        return dict(json.loads(line)) if line.endswith(b"\n") else None
