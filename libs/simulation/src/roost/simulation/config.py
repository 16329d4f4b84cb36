"""The configuration of a simulation."""

import os
import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from functools import cached_property
from pathlib import Path
from typing import Any, Final, Self

from roost.client.errors import UsageError
from roost.client.projects.arguments import (
    declare_arguments,
    describe_arguments,
    merge_hyperparams,
    warn_unread_hyperparams,
)
from roost.projects.arguments import Arguments
from roost.proplet.cgroup import cpu_count
from roost.protocol.round.objective import check_objective
from roost.protocol.round.result_table import MAX_LISTED_DEVICES
from roost.simulation.python_interpreter import ScriptInterpreter
from roost.simulation.sources import Sources
from roost.wire.notes import Note, NoteLike

ROUND_S: Final = 3600.0
DEFAULT_DEVICES: Final = 4
MAX_ROUNDS: Final = 100_000
MAX_WORKERS: Final = 128
MODEL_FOLDER: Final = "model"
BEST_FOLDER: Final = "best"
MAX_STAYING_DEVICES: Final = 100
"""The maximum number of devices that each keep a process between rounds."""


def code_folder(run: Path) -> Path:
    """Return the folder in which a run's generated script or unpacked project runs.

    It is outside the run's folder, whose files all devices share.
    """
    return run.with_name(f".{run.name}.code")


@dataclass(frozen=True)
class RayCluster:
    """A Ray cluster, and the resources of each worker on it.

    Attributes:
        address: The cluster's address.
        cpus: The CPUs and compute threads, or None for the threads of a local run.
        gpus: The GPUs, or a fraction of one.
    """

    address: str
    cpus: int | None = None
    gpus: float = 0.0

    @classmethod
    def from_options(cls, address: str | None, cpus: int | None, gpus: float | None) -> Self | None:
        """Validate a user's options. Return None if there is no address.

        Raises:
            UsageError: If the resources are invalid, or are given without an address.
        """
        if address is None:
            if cpus or gpus:
                raise UsageError("CPUs and GPUs per worker apply only to a Ray cluster; add --ray")
            return None
        if gpus and not (0 < gpus < 1 or (gpus > 0 and gpus % 1 == 0)):
            raise UsageError(f"GPUs per worker must be a fraction of one or an integer, got {gpus}")
        return cls(address, cpus, gpus or 0.0)


@dataclass(frozen=True)
class SimulationConfig:
    """The configuration of a simulation.

    Attributes:
        script: The training script.
        args: The script's arguments. Those that a project lets vary move to `hyperparams`.
        python: The interpreter that runs the script.
        devices: The number of simulated devices.
        rounds: The number of rounds.
        hyperparams: The hyperparameters, available to the script as `fl.settings`.
        round_s: The timeout of a round in seconds, or None for at least an hour.
        model: The file or directory for the final model, or None to save it in the state folder.
        strategy: The request fields that select the aggregation strategy.
        per_round: The number of devices sampled per round, or None for all.
        update_type: The encoding of updates.
        epsilon: The differential privacy budget, or None to train without noise.
        work_s: Each device's training time per round in seconds, or None to let the script decide.
        slow: The simulated slowdown factor of the last device.
        workers: The number of devices that run concurrently, or None for one per processor.
        stay: Whether each device keeps its process between rounds, or None if they all fit.
        evaluate_every: The number of rounds between evaluations on all devices, or None.
        experiment_id: The experiment's id, from which client sampling follows.
        is_debugging: Whether the run leads up to a task that is debugged, and ignores breakpoints.
        sources: The script and its modules, as they were when the simulation was requested.
        isolate: Whether every task must run the whole script in its device's own process.
        is_function: Whether the script was made of a function.
        cluster: The Ray cluster that runs the workers, or None for this machine.
        strategy_sources: The files that were made of a strategy class.
        local_baselines: Whether each device then trains alone, for comparison.
        baselines: Whether to compare with pooled training, and with training alone if possible.
        is_pooled: Whether this is the pooled baseline of another simulation.
        shares_imports: Whether installed libraries stay imported for the next simulation.
        objective: The metric that ranks versions, such as `max:f1`, or None for the script's.
    """

    script: Path
    args: tuple[str, ...]
    python: ScriptInterpreter
    devices: int
    rounds: int
    hyperparams: Mapping[str, Any] = field(default_factory=dict)
    round_s: float | None = None
    model: str | Path | None = None
    strategy: dict[str, Any] = field(default_factory=dict)
    per_round: int | None = None
    update_type: str | None = None
    epsilon: float | None = None
    work_s: float | None = None
    slow: float | None = None
    workers: int | None = None
    stay: bool | None = None
    evaluate_every: int | None = None
    experiment_id: str = "try"
    is_debugging: bool = False
    sources: Sources = field(default_factory=Sources)
    isolate: bool = False
    is_function: bool = False
    cluster: RayCluster | None = None
    strategy_sources: Mapping[str, bytes] = field(default_factory=dict)
    local_baselines: bool | None = None
    baselines: bool = False
    is_pooled: bool = False
    shares_imports: bool = False
    objective: str | None = None

    def __post_init__(self) -> None:
        """Raise `UsageError` for an invalid objective or argument, or features that Ray lacks."""
        if self.objective is not None:
            try:
                check_objective(str(self.objective))
            except ValueError as error:
                raise UsageError(f"invalid objective {self.objective!r}: {error}") from None
        if self.baselines:
            self._check_baselines()
        if arguments := self.arguments:
            others, values = arguments.split(self.args)
            hyperparams = merge_hyperparams(arguments, values, self.hyperparams)
            object.__setattr__(self, "args", tuple(others))
            object.__setattr__(self, "hyperparams", hyperparams)
        local_features = {
            "--stay": self.stay,
            "`models` or `large_files`": self.sources.attachments,
            "--debug": self.is_debugging,
            "secure aggregation": self.is_summed,
        }
        for feature, is_used in local_features.items():
            if self.cluster and is_used:
                raise UsageError(f"cannot use {feature} on a Ray cluster; simulate it locally")

    def _check_baselines(self) -> None:
        if self.devices == 1:
            raise UsageError("one device already has all the data; leave out --baselines")
        if self.work_s is not None:
            raise UsageError(
                "--baselines needs the same number of passes in both runs, but --work sets a time; "
                "leave out one of them"
            )
        if self.epsilon is not None:
            raise UsageError(
                "--baselines needs the script's held-out scores, which --epsilon withholds; "
                "compare in a run without --epsilon"
            )

    @property
    def trains_alone(self) -> bool:
        """Whether each device trains a local baseline."""
        is_possible = self.devices <= MAX_LISTED_DEVICES and not self.is_summed
        return bool(self.local_baselines) or (self.baselines and is_possible)

    @cached_property
    def arguments(self) -> Arguments | None:
        """The arguments that owners would approve; None for a lone script, or if there are none."""
        return (
            declare_arguments(self.sources.settings, self.args)[0] if self.sources.project else None
        )

    @property
    def command_line(self) -> tuple[str, ...]:
        """The script's complete arguments, as a device would pass them."""
        return self.arguments.render(self.hyperparams) if self.arguments else self.args

    def describe_arguments(self) -> Iterator[NoteLike]:
        """Yield notes on the arguments that need a review, and on ignored hyperparameters."""
        yield from describe_arguments(self.arguments)
        if self.strategy_sources or (self.strategy and os.environ.get("ROOST_STRATEGIES")):
            return  # A custom strategy may read them. The run's own notice accounts for that.
        for text in warn_unread_hyperparams(self.sources.files, self.arguments, self.hyperparams):
            yield Note.warning(text)

    @property
    def is_summed(self) -> bool:
        """Whether the run uses secure aggregation."""
        return self.update_type == "sum"

    @property
    def is_reusable(self) -> bool:
        """Whether the program has opted in to workers that serve several devices."""
        return (self.is_function or self.sources.uses_cache) and not self.stay

    def working_folder(self, run: Path) -> Path:
        """Return the script's working directory, given the run's folder."""
        return code_folder(run) if self.sources.project else Path.cwd()

    @property
    def devices_per_round(self) -> int:
        """The number of devices that train in each round."""
        return min(self.per_round or self.devices, self.devices)

    @property
    def worker_count(self) -> int:
        """The number of scripts that run concurrently."""
        return min(self.workers or cpu_count(), self.devices)

    @property
    def threads(self) -> str:
        """The compute threads per script. Results depend on them, so `workers` has no effect."""
        if self.cluster and self.cluster.cpus:
            return str(self.cluster.cpus)
        return os.environ.get("ROOST_THREADS", str(max(1, cpu_count() // self.devices)))

    @property
    def timeout_s(self) -> float:
        """The time that the script may take per round, in seconds."""
        return self.round_s or ROUND_S

    @property
    def name(self) -> str:
        """The name of the model and the program, derived from the script's name."""
        name = re.sub(r"[^A-Za-z0-9_-]+", "-", self.script.stem).strip("-_")
        return self.sources.project or name[:48] or "script"

    @property
    def image(self) -> str:
        """The image reference by which tasks run the script."""
        return f"program:{self.name}"

    @property
    def proplets(self) -> list[str]:
        """The devices' ids."""
        return [f"proplet-{n}" for n in range(1, self.devices + 1)]
