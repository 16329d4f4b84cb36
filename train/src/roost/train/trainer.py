"""The functions that a training script calls, and the lifecycle of its rounds.

Without a task, the script runs standalone and every method is a no-op or returns its input.
"""

from __future__ import annotations

import json
import math
import os
import re
import secrets
import sys
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import suppress
from functools import partial
from pathlib import Path
from types import FrameType, TracebackType
from typing import Any, TypeVar, overload

from roost.train.checkpoints.checkpoint_state import StateAccessors, state_of, state_of_estimator
from roost.train.datasets.partitioning import (
    dirichlet_owners,
    dirichlet_partition,
    iid_partition,
    parse_shard,
    person_partition,
)
from roost.train.diagnostics.reference_check import is_unreferenced
from roost.train.diagnostics.shard_agreement import (
    UNPARTITIONED_MESSAGE,
    UNPARTITIONED_VARIABLE,
    warn_if_devices_disagree,
)
from roost.train.dp.private_round import PrivateLoader, PrivateParticipation
from roost.train.epochs import Checkpoint, iterate_epochs
from roost.train.errors import UsageError
from roost.train.evaluation import as_number
from roost.train.frameworks.model import Model
from roost.train.frameworks.model_binding import ModelVariableBinding, caller_frame
from roost.train.frameworks.model_detection import as_model, is_torch_module
from roost.train.frameworks.pytrees import is_tree
from roost.train.frameworks.scikit import (
    check_warm_start,
    is_estimator,
    is_unfitted,
    on_first_fit,
    restore_partial_fit,
)
from roost.train.local_baseline import LocalParticipation
from roost.train.output.output_suppression import OUTPUT_SUPPRESSOR
from roost.train.output.progress_output import reset_progress, warn
from roost.train.participation import EvaluateFunction, Participation, run_evaluation
from roost.train.process.setup_files import SetupFiles
from roost.train.process.setup_inputs import TOTAL_ROUNDS, SetupInputs
from roost.train.project.project_sources import ORIGIN_VARIABLE, PROJECT_SOURCES, PROJECT_VARIABLE
from roost.train.project.setting_reads import share_read
from roost.train.ranks import is_primary_rank
from roost.train.schedules.diagnosis import (
    SCHEDULE_CODE,
    Observation,
    describe_exhaustion,
    describe_miscount,
)
from roost.train.schedules.span import (
    TOTAL_SETTING,
    UNKNOWN_TOTAL_MESSAGE,
    Span,
    check_total,
    describe_late_start,
    describe_overrun,
)
from roost.train.simulated.client_access import notify_access
from roost.train.simulated.site_permissions import DATA_FOLDERS
from roost.train.state.client_state import ClientState
from roost.train.state.keep_argument import Keep
from roost.train.state.lost_state import LostStateDetector
from roost.train.state.script_schedules import ScriptSchedules
from roost.train.task_seeds import TaskSeeds
from roost.train.tasks import DIAGNOSED_VARIABLE, Task, TaskSource
from roost.train.updates.local_tensors import local_tensors_folder
from roost.train.weights.initial_model import InitialModel
from roost.train.weights.tensors import as_views

Data = TypeVar("Data")
Measuring = TypeVar("Measuring", bound=EvaluateFunction)

# Roost's own guest implements these itself, but a script has to implement them in its own loop.
_ALGORITHM_HYPERPARAMS = {
    "scaffold": "SCAFFOLD drift correction",
    "proximal_mu": "the FedProx proximal term",
}
# Ignoring this one only warns, because existing rounds used it before scripts were checked.
_WARN_ONLY_HYPERPARAM = "proximal_mu"
_NO_UPDATE_MESSAGE = (
    "roost.train: the script exited without submitting an update. Train inside "
    "`with roost.train.round(model, samples=n):`, and leave a loop over `rounds` with "
    "`continue`, not with `break`\n"
)
_SECOND_ROUND_MESSAGE = (
    "the script starts a second round with a different model, but a task runs only one round, so "
    "the remaining code never runs. Do all training in one block"
)
_LATE_CHANGE_MESSAGE = (
    "the script changed the model after the round's block, so the change was not submitted; load "
    "the best checkpoint and make any other changes inside the block"
)
_LATE_EVALUATE_MESSAGE = (
    "evaluate was called after the round and had no effect; call it before the round"
)


class Settings(Mapping[str, Any]):
    """The hyperparameters of the current round; empty when the script runs standalone.

    Attributes:
        reads: The names that the script has looked up, and None if it has listed them all.
    """

    def __init__(
        self,
        told: Callable[[], Mapping[str, Any]],
        on_read: Callable[[str | None], None] = lambda _name: None,
    ) -> None:
        self._on_read = on_read
        self._get_values = told
        self.reads = set[str | None]()

    def __getitem__(self, name: str) -> Any:
        """Return a hyperparameter. Use ``settings.get(name, default)`` to also run standalone."""
        self._on_read(name)
        self.reads.add(name)
        return self._get_values()[name]

    def __iter__(self) -> Iterator[str]:
        """Yield the names."""
        self._on_read(None)
        self.reads.add(None)
        return iter(self._get_values())

    def forget_reads(self) -> None:
        """Forget which hyperparameters the script has read."""
        self.reads.clear()

    def check_algorithm_settings_read(self) -> None:
        """Check that the script read each hyperparameter that changes how it must train.

        Raises:
            UsageError: If it ignored ``scaffold``. Ignoring ``proximal_mu`` only causes a warning.
        """
        values = self._get_values()
        for name, does in _ALGORITHM_HYPERPARAMS.items():
            if not values.get(name) or name in self.reads:
                continue
            problem = (
                f"the round sets the hyperparameter `{name}` ({does}), but the script never reads "
                "it; start the round without it, or implement it in the script using "
                f'fl.settings["{name}"]'
            )
            if name != _WARN_ONLY_HYPERPARAM:
                raise UsageError(problem)
            warn(problem)

    def __len__(self) -> int:
        """Return the number of hyperparameters."""
        self._on_read(None)
        return len(self._get_values())

    def __repr__(self) -> str:
        """Format the hyperparameters as a dictionary."""
        return repr(dict(self._get_values()))


class Trainer:
    """The state of one script process across its tasks.

    Args:
        environ: The process's environment, in which the proplet describes the first task.
        on_task: Called with each later task, before any work on it.

    Attributes:
        settings: The hyperparameters of the current round.
        open: The round whose ``with`` block the script is in.
        has_joined: Whether the script has reached its round.
    """

    def __init__(
        self, environ: Mapping[str, str], on_task: Callable[[Task], None] = lambda _task: None
    ) -> None:
        self._environ = environ
        self._on_task = on_task
        self._is_primary = is_primary_rank(environ)
        self._is_partitioned = False
        self.settings = Settings(self._settings, self._record_setting)
        self.reset()

    def reset(self) -> None:
        """Forget all tasks, so that the script can run again for the one in the environment."""
        self._tasks = TaskSource(self._environ)
        self._task: Task | None = None
        self._seeds: TaskSeeds | None = None
        self._participation: Participation | None = None
        self._evaluate: EvaluateFunction | None = None
        self._objective: str | None = None
        self._submitted = False
        self._evaluate_called_late = False
        self._last: Participation | None = None
        self._last_model: object = None
        self._loops = 0
        self.open: Round | None = None
        self._left_round = False
        self._has_own_data = False
        self._first_fallback: Path | None = None
        self._partition_of_person: dict[str, int] = {}
        self._shard_calls = 0
        self._first_labels: object = None
        self._initial_model = InitialModel()
        self._initial_local = InitialModel()
        self._setup = SetupInputs()
        self._state = ClientState()
        self._schedules = ScriptSchedules()
        self._reads_round = self._needs_total = self._has_schedule = False
        self._lost_state: LostStateDetector | None = None
        self._is_looping = self._has_trained = self.has_joined = False
        self.settings.forget_reads()

    def watch_setup_files(self) -> None:
        """Record the files that the script reads, if a change can require a restart."""
        tasks = TaskSource(self._environ)
        if not (tasks.has_tasks and tasks.stays_loaded):
            return
        if tasks.first().is_evaluation or not tasks.first().experiment:
            names = ("ROOST_TASK", "ROOST_IN", "ROOST_OUT", "ROOST_CHECKPOINT")
            ignored = filter(None, map(self._environ.get, names))
            self._setup.watch_files(SetupFiles(lambda: not self.has_joined, ignored))

    @property
    def is_in_task(self) -> bool:
        """Whether a proplet runs this script."""
        return self._tasks.has_tasks

    def round(
        self,
        model: object,
        *,
        samples: int,
        keep: object = (),
        keep_frozen: bool = False,
        non_trainable: str | tuple[str, ...] = (),
        people: object = None,
    ) -> Round:
        """Train ``model`` for one round, in a ``with`` block.

        Entering the block loads the round's parameters, and leaving it submits the update, unless
        the block raises. When run standalone, the script trains as if this line were not there.

        Args:
            model: A PyTorch, Keras or Flax module, modules and arrays in a dictionary, list or
                tuple, or a scikit-learn linear model or MLP.
            samples: The number of training samples on this device, which weights its update.
            keep: The state that stays on this device and continues in its next round: name
                patterns, such as ``"*.running_*"``, and objects such as optimizers and generators.
            keep_frozen: Whether a PyTorch module's frozen parameters (``requires_grad`` is False)
                also stay on the device. They must be equal on all devices, e.g. from a checkpoint.
            non_trainable: Name patterns of running statistics, such as ``"*.variance"``. PyTorch
                buffers and the batch normalization statistics of PyTorch, Keras and Flax are
                detected automatically.
            people: The person of each training sample, in the dataset's order. A private round
                then protects each person instead of each sample; other rounds ignore it.

        Raises:
            TrainError: If the model does not match the round's (on entering), or training produced
                NaN or infinity (on leaving).
        """
        if UNPARTITIONED_VARIABLE in self._environ and not self._is_partitioned:
            warn(UNPARTITIONED_MESSAGE)
        given = Keep.parse(keep)

        def join(task: Task, source: object, found: Model) -> Participation | None:
            kept = given.resolve(source, found)
            self._state.select(kept.objects, task, may_repeat=self._tasks.stays_loaded)
            names = kept.patterns, self._environ, _patterns(non_trainable)
            if task.privacy is None:
                kind = LocalParticipation if task.local_step else Participation
                return self._join(task, kind(task, found, samples, *names))
            private = PrivateParticipation(task, found, samples, *names, people=people)
            return self._join(task, private)

        return Round(self, model, join, caller_frame(1), keep_frozen=keep_frozen, samples=samples)

    def rounds(
        self,
        model: object,
        *,
        samples: int,
        keep: object = (),
        keep_frozen: bool = False,
        non_trainable: str | tuple[str, ...] = (),
        people: object = None,
    ) -> Iterator[Settings]:
        """Train ``model`` for successive rounds, in a ``for`` loop.

        The process stays loaded between rounds. When run standalone, the loop runs once. The
        arguments are the same as for ``round``.

        Yields:
            The round's hyperparameters.
        """
        self._is_looping = True
        while True:
            round_ = self.round(
                model,
                samples=samples,
                keep=keep,
                keep_frozen=keep_frozen,
                non_trainable=non_trainable,
                people=people,
            )
            round_.frame = caller_frame(1)
            with round_:
                yield self.settings
            model = round_.model  # an immutable model has been replaced by now
            if not self._tasks.has_tasks:
                return

    def evaluate(
        self, function: Measuring, *, samples: int | None = None, objective: str | None = None
    ) -> Measuring:
        """Evaluate each round's model on this device's held-out data.

        Call this before the round. ``function`` runs after the round's parameters are loaded and
        before training. It is not called when the script runs standalone.

        Args:
            function: Takes no arguments and returns metrics by name, such as
                ``{"loss": 0.31, "accuracy": 0.9}``. Numbers are averaged over devices; use
                ``fl.metrics`` for F1, AUC, RMSE, counts and arrays.
            samples: The number of evaluation samples, unless ``function`` returns ``num_samples``.
            objective: The metric that ranks versions, such as ``"max:val/dice"`` or ``"min:mse"``,
                unless the request names one. The default is accuracy, or else loss.

        Returns:
            The function, so that this can be used as a decorator.

        Raises:
            UsageError: If a round has already begun, or the objective is invalid.
        """
        if objective is not None and not re.fullmatch(r"(max|min):\S.{0,127}", str(objective)):
            raise UsageError(f'objective must be "max:METRIC" or "min:METRIC", got {objective!r}')
        if self._participation is not None:
            raise UsageError(
                "call evaluate before the round: it evaluates the global model before training"
            )
        self._evaluate = lambda: run_evaluation(function, samples)
        self._objective = objective
        self._evaluate_called_late = self._submitted
        return function

    def private(
        self, model: object, optimizer: object, loader: Any, *, loss_reduction: str = "mean"
    ) -> Any:
        """Enable differential privacy (DP-SGD, ``--epsilon``) in a PyTorch script; needs Opacus.

        A private round controls the number of batches and how their rows are sampled, and adds
        noise to each optimizer step. Nothing changes in other rounds or when run standalone.

        Args:
            model: The round's module.
            optimizer: The module's optimizer.
            loader: A ``DataLoader`` of the training data.
            loss_reduction: Whether the loss is the ``"mean"`` or the ``"sum"`` over a batch.

        Returns:
            The loader to take the batches from.
        """
        if not self._tasks.has_tasks or (self._participation and not self._private()):
            return loader
        return PrivateLoader(model, optimizer, loader, loss_reduction, self._private)

    def batches(self, loader: Iterable[Data], *, epochs: int = 1) -> Iterator[Data]:
        """Yield one batch for each step that the round assigns to this device (``--work``).

        The loader is repeated as often as needed. The steps cover the whole round, so use this
        instead of a loop over epochs.

        Args:
            loader: Any iterable that can be iterated repeatedly. It should shuffle, because a slow
                device may reach only the first batches.
            epochs: The number of passes in rounds without a step budget, and when run standalone.
        """
        if self._tasks.has_tasks and self._current_task().steps.given:
            yield from self._current_task().steps.batches(loader)
            return
        for _ in range(epochs):
            yield from loader

    def epochs(self, count: int | range, *changing: object) -> Iterator[int]:
        """Iterate like ``range``, resuming from the last checkpoint after a kill or a retry.

        A checkpoint holds the round's model, the random state of Python, NumPy and PyTorch, and the
        objects passed here. Short runs and private rounds save no checkpoints.

        Args:
            count: The number of epochs, or a range of epoch numbers.
            changing: Other objects that an epoch changes: PyTorch optimizers and schedulers, random
                generators, arrays, and lists or dictionaries that hold anything else.

        Raises:
            UsageError: If an object in ``changing`` has an unsupported type.
        """
        numbers = count if isinstance(count, range) else range(count)
        named = {str(index): state_of(obj) for index, obj in enumerate(changing)}
        if self.open is None:
            return iter(numbers)
        if self._current_task().privacy is not None:
            return self._schedules.follow_loop(numbers, numbers)
        self._loops += 1
        about = numbers, [type(obj).__name__ for obj in changing]
        remaining = iterate_epochs(numbers, partial(self._checkpoint, self._loops, named, about))
        return self._schedules.follow_loop(numbers, remaining)

    def _checkpoint(
        self, loop: int, named: dict[str, StateAccessors], about: object
    ) -> Checkpoint | None:
        task, present, round_ = self._current_task(), self._participation, self.open
        if present is None or round_ is None or task.checkpoint is None:
            return None
        builtin = {"metrics": state_of(present.metrics), "steps": state_of(vars(task.steps))}
        return Checkpoint(
            task,
            task.checkpoint / f"loop-{loop}",
            lambda: {"model": round_.state(), **builtin, **named, **self._kept_accessors()},
            (about, round_.samples),
            is_read_only=not self._is_primary,
        )

    def _kept_accessors(self) -> dict[str, StateAccessors]:
        return self._state.accessors() | self._schedules.accessors()

    def steps(self, otherwise: int) -> int:
        """Return the steps that the round assigns to this device (``--work``); call it per round.

        Use this if the script counts steps itself. A step is any unit, such as a batch or epoch.

        Args:
            otherwise: The value to return in rounds without a step budget, and when run standalone.
        """
        self._record("steps", lambda task: task.steps.given)
        return (self._current_task().steps.take_all() if self._tasks.has_tasks else 0) or otherwise

    def log(self, **metrics: Any) -> None:
        """Report training metrics, such as ``log(loss=0.3, accuracy=0.9)``.

        Each call is shown as progress. The last value of each metric is submitted with the update.
        """
        if self._participation is None or not self._is_primary:
            return
        values = {name: as_number(value, name) for name, value in metrics.items()}
        self._participation.metrics.update(values)
        _print(values)

    @overload
    def shard(self, data: Data, **options: Any) -> Data: ...
    @overload
    def shard(self, data: Any, second: Any, /, *more: Any, **options: Any) -> tuple[Any, ...]: ...
    def shard(  # type: ignore[misc]  # The overloads abbreviate the options.
        self,
        data: Any,
        *more: Any,
        labels: object = None,
        alpha: float = 0.5,
        people: object = None,
        seed: int | None = None,
    ) -> Any:
        """Return this device's partition of ``data`` when one machine simulates several devices.

        Outside a simulation, or if ``data_folder`` found this device's own data, return all of it.
        Partitions are random but the same in every round. Arrays of equal length stay aligned, and
        text is split into consecutive pieces.

        Args:
            data: A dataset, arrays, tensors, lists, or a tuple or dictionary of these.
            more: Further arrays: ``x, y = shard(x, y)`` is the same as ``shard((x, y))``.
            labels: The class of each sample. If given, partitions are non-IID, like the data of
                real devices; otherwise they are IID.
            alpha: The Dirichlet concentration for non-IID partitions: 100 is nearly IID, and with
                0.1 most devices have only a few classes.
            people: The person of each sample. If given, a person's samples stay on one device,
                which is the same in every call.
            seed: The seed of the partitions, which must be the same on all devices. To vary them
                with a run's seed, pass ``fl.settings.get("seed")``. None uses a fixed one.

        Raises:
            UsageError: If both ``labels`` and ``people`` are given.
        """
        if labels is not None and people is not None:
            raise UsageError("shard partitions by `labels` or by `people`; pass only one of them")
        data = (data, *more) if more else data
        self._is_partitioned = True
        if labels is not None and "ROOST_TEMPLATE" in self._environ:
            with suppress(Exception):  # Forks inherit the result. An error is raised again below.
                total = parse_shard(self._environ["ROOST_SHARD"])[1]
                dirichlet_owners(labels, alpha, total, seed=seed)
        notify_access()
        shard_spec = self._environ.get("ROOST_SHARD")
        if not shard_spec or self._has_own_data:
            return data
        device = self._current_task().env.get("PROPLET_ID", "") if self._tasks.has_tasks else ""
        partition = parse_shard(shard_spec, device)
        # Later calls may differ between devices on purpose.
        if device and self._task is None and not self._environ.get(DIAGNOSED_VARIABLE):
            self._shard_calls += 1
            file = local_tensors_folder(self._environ) / f".shard-{self._shard_calls}"
            task = self._current_task()
            first_settings = None if task.version else task.settings
            checked = data if seed is None else (data, seed)
            warn_if_devices_disagree(checked, file, task.env.get("ROUND_ID", ""), first_settings)
        if people is not None:
            return person_partition(data, people, *partition, self._partition_of_person, seed)
        if labels is None:
            return iid_partition(data, *partition, seed)
        earlier = self._first_labels
        if earlier is None:
            self._first_labels = labels
        return dirichlet_partition(data, labels, alpha, *partition, earlier, seed)

    def partition(self) -> tuple[int, int]:
        """Return this simulated device's index, counted from 0, and the number of devices.

        Use it for one file per user, or with an existing partitioner. It is ``(0, 1)`` on a real
        device and when run standalone.
        """
        device = self._current_task().env.get("PROPLET_ID", "") if self._tasks.has_tasks else ""
        shard_spec = None if self._has_own_data else self._environ.get("ROOST_SHARD")
        self._is_partitioned = True
        number, count = parse_shard(shard_spec or "1/1", device)
        return number - 1, count

    def data_folder(self, alone: str | Path) -> Path:
        """Return this device's folder for the dataset that the round names (``dataset``).

        Args:
            alone: The fallback folder, used standalone or if the device lacks that dataset.
                In a simulated project, it is relative to the project's original folder.

        Raises:
            UsageError: If a project names two fallback folders (other scripts get a warning), or
                was sent to a device that lacks the dataset, which is ``train`` by default.
        """
        folder = self._find_data_folder(alone)
        DATA_FOLDERS.add(Path(os.path.normpath(folder.absolute())))
        if not self.has_joined:
            self._setup.record_folder(folder)
        return folder

    def _find_data_folder(self, alone: str | Path) -> Path:
        self._check_single_fallback(Path(alone))
        if self._tasks.has_tasks and (root := self._current_task().data) is not None:
            folder = root / str(self.settings.get("dataset", "train"))
            if PROJECT_VARIABLE in self._environ and "dataset" not in self.settings:
                mounts = list(root.glob("*"))  # `roost task run --dataset` sets no hyperparameter.
                folder = mounts[0] if len(mounts) == 1 else folder
            if folder.is_dir():
                self._has_own_data = True
                return folder
        selection = (
            f". The argument of fl.data_folder, '{alone}', is only the folder for standalone and "
            "simulated runs; on a device, the request's --dataset selects the data"
        )
        if PROJECT_VARIABLE in self._environ and (dataset := self.settings.get("dataset")):
            raise UsageError(
                f"this device has no dataset {dataset!r} that the project may read; its owner can "
                "check the name with `roost data list`, or leave the device out with --on"
                + ("" if Path(alone).name == dataset else selection)
            )
        if PROJECT_VARIABLE in self._environ:
            raise UsageError(
                "fl.data_folder needs one dataset, but the request does not select one and the "
                "default, 'train', is not available here; add --dataset NAME (in Python, `data`)"
                + selection
            )
        original = Path(self._environ.get(ORIGIN_VARIABLE, ""), alone)
        return original if os.path.exists(original) else Path(alone)  # noqa: PTH110 - never raises

    def _check_single_fallback(self, fallback: Path) -> None:
        """Reject folders that differ in a simulation, but are the same dataset on a device."""
        first = self._first_fallback = self._first_fallback or fallback
        if first.absolute() == fallback.absolute():
            return
        raise UsageError(
            f"on a device, fl.data_folder returns the same folder for '{first}' and '{fallback}'; "
            'name their parent and append the subfolder, as in fl.data_folder("data") / "test"'
        )

    def version(self) -> int:
        """Return the version number of the round's base model; 0 when run standalone.

        Version numbers continue after ``--fresh``, so use ``round_number`` for schedules.
        """
        self._reads_round = True
        self._record("version", lambda task: task.version)
        return self._current_task().version if self._tasks.has_tasks else 0

    def round_number(self) -> int:
        """Return the number of this round, counted from 1 at version 0; 1 when run standalone.

        Use it for schedules, such as ``lr = 0.1 * 0.95 ** (round_number() - 1)``. It restarts with
        ``--fresh``, follows a rollback, and does not count failed rounds.
        """
        self._reads_round = True
        self._record("round", lambda task: task.ancestry.rounds)
        return self._current_task().ancestry.rounds + 1 if self._tasks.has_tasks else 1

    def total_rounds(self) -> int:
        """Return the number of the experiment's last round; 1 when run standalone.

        Use it to size a schedule for all rounds, as in ``T_max=epochs * total_rounds()``. It counts
        like ``round_number``, and grows when an experiment is resumed with more rounds. The
        hyperparameter ``total_rounds`` overrides it.
        """
        if not self._tasks.has_tasks:
            return 1
        self._needs_total = True
        self.settings.get(TOTAL_SETTING)
        check_total(self._current_task())
        self._record(TOTAL_ROUNDS, lambda task: Span.of(task).total)
        return Span.of(self._current_task()).total

    def schedule(self, target: Data, *, steps: int | None = None) -> Data:
        """Continue a learning rate schedule across rounds; call it once, before the round.

        Each round then starts where one uninterrupted run would be, even on a device that missed
        rounds. Size the schedule with ``total_rounds``. Nothing changes when run standalone.

        Args:
            target: A PyTorch scheduler, a Keras model, or a Lightning or Hugging Face ``Trainer``.
            steps: The number of ``scheduler.step()`` calls in one round. A PyTorch scheduler needs
                it, as does one that a Lightning module steps itself. Keras needs it for a dataset
                of unknown length, or for several calls of ``fit`` outside a loop over ``epochs``:
                the batches of one round, or its epochs for a ``LearningRateScheduler``.

        Returns:
            The target.

        Raises:
            UsageError: If the target is of another kind, or ``steps`` is missing.
        """
        self._has_schedule = True
        self._schedules.add(target, steps, is_in_task=self._tasks.has_tasks)
        if hasattr(target, "create_scheduler"):  # Roost sizes a Hugging Face Trainer's schedule.
            self.total_rounds()
        return target

    def seed(self) -> int:
        """Return a 31-bit seed for this round and device; 0 when run standalone.

        Pass it to code that seeds itself, as in ``TrainingArguments(seed=seed())``. On a real
        device it is secret, but 31 bits can be guessed, so do not use it for privacy noise. In a
        private round, each call returns a new seed.
        """
        if not self._tasks.has_tasks:
            return 0
        task = self._current_task()
        self._record("seed", self._identify_seed)
        return self._seeds_of(task).for_script() if task.privacy is None else secrets.randbits(31)

    def _identify_seed(self, task: Task) -> object:
        """Return a value that is equal for the tasks that may share a result of `seed`."""
        if task.privacy is None and not self._seeds_of(task).are_public:
            return self._seeds_of(task).for_script()
        # An evaluation's public seed also suits the next round, which then needs no restart.
        return task.ancestry.rounds, task.privacy is None

    def _seeds_of(self, task: Task) -> TaskSeeds:
        if self._seeds is None or self._seeds.task is not task:
            self._seeds = TaskSeeds(task, self._environ)
        return self._seeds

    def has_test_set(self) -> bool:
        """Return whether all of this device's data is a test set to evaluate on.

        This is True if the experiment names the device with ``--test-on``, and False standalone.
        Check it in the function passed to ``evaluate``, which otherwise uses only held-out data.
        """
        self._record("test set", lambda task: task.has_test_set)
        return self._tasks.has_tasks and self._current_task().has_test_set

    def finish(self) -> None:
        """At process exit, report a missing submission or calls that came too late to count."""
        multiprocessing = sys.modules.get("multiprocessing")
        if multiprocessing and multiprocessing.parent_process() and self._task is None:
            return  # a spawned worker imports the script, but the round is not its job
        if not self._is_primary:
            return
        failed = getattr(sys, "last_value", None) is not None
        if self._tasks.has_tasks and not self._submitted and not failed:
            OUTPUT_SUPPRESSOR.restore_stderr()
            sys.stderr.write(_NO_UPDATE_MESSAGE)
            if self._left_round:
                sys.stdout.flush()
                sys.stderr.flush()
                os._exit(1)  # leaving by `sys.exit()` or `break` would otherwise count as success
        if self._evaluate_called_late:
            warn(_LATE_EVALUATE_MESSAGE)
        if self._last is not None and self._last.has_changed():
            warn(_LATE_CHANGE_MESSAGE)

    def _current_task(self) -> Task:
        notify_access()
        return self._task or self._tasks.first()

    def _private(self) -> PrivateParticipation | None:
        return (
            self._participation if isinstance(self._participation, PrivateParticipation) else None
        )

    def _settings(self) -> Mapping[str, Any]:
        return self._current_task().settings if self._tasks.has_tasks else {}

    def _record(self, name: str, read: Callable[[Task], object]) -> None:
        """Record a value of the task if the script reads it before its first round."""
        if self._tasks.has_tasks and not self.has_joined:
            self._setup.record_value(name, read, self._current_task())

    def _record_setting(self, name: str | None) -> None:
        """Record a hyperparameter as in `_record`. None stands for the list of their names."""
        if self._tasks.has_tasks and name not in self.settings.reads:
            share_read(self._current_task(), name)
        if name is None:
            self._record("settings", lambda task: sorted(task.settings))
        else:
            self._record(f"settings.{name}", lambda task: task.settings.get(name))

    def _next_task(self) -> Task | None:
        """Advance to the next task and return it, or None if there are no more."""
        self.has_joined = True
        notify_access()
        if self._task is None:
            self._task = self._tasks.first()
            # The launcher has seeded the setup code from these values.
            self._setup.record_value(
                "settings.seed",
                lambda task: (task.settings.get("seed"), self._seeds_of(task).has_public_split),
                self._task,
            )
            return self._task
        previous, self._task = self._task, self._tasks.next()
        if self._task is not None:
            if not previous.wants_initial_model:  # its warnings are shown with the first round
                reset_progress()
            if self._setup.are_stale(previous, self._task, has_trained=self._has_trained):
                PROJECT_SOURCES.restart(self._tasks.variables)
            PROJECT_SOURCES.begin(self._task, self._tasks.variables)
            self._on_task(self._task)
        return self._task

    def _join(self, task: Task, participation: Participation) -> Participation | None:
        """Load a task's model; return the participation if it needs training, otherwise None.

        A task that needs no training is completed here.
        """
        initial = self._initial_model
        if task.base is None:
            fresh = initial.saved if initial.is_overwritten else participation.shared_views()
            if fresh is None:
                self._tasks.run_in_new_process()
            elif self._is_primary:
                participation.submit_initial_model(fresh)
            return None
        if not initial.is_overwritten and self._tasks.stays_loaded:
            folder, expects_more = participation.folder, self._is_looping or task.is_evaluation
            initial.save(participation.shared_views(), folder, expects_more_tasks=expects_more)
            local = participation.local_views()
            self._initial_local.save(local, folder, expects_more_tasks=expects_more)
            del local  # it would keep replaced arrays alive
        else:
            participation.initial_local = self._initial_local.saved or {}
        initial.is_overwritten = True
        participation.seeds, participation.state = self._seeds_of(task), self._state
        participation.setting_reads = self.settings.reads
        participation.load()
        if self._evaluate is not None:
            participation.objective = self._objective
            participation.evaluate_base(self._evaluate)
        if not task.is_evaluation:
            return participation
        if self._is_primary:
            _print({"event": "evaluated", **participation.submit_evaluation()})
        return None

    def begin(self, model: object, join: Callable[[Task], Participation | None]) -> None:
        """Process tasks until one requires training.

        Args:
            model: The script's model.
            join: Starts a task.

        Raises:
            SystemExit: If there are no more tasks.
        """
        if self._participation is not None:
            raise UsageError("rounds cannot be nested; finish the current round first")
        while (task := self._next_task()) is not None:
            self._submitted = self._evaluate_called_late = False
            self._last = None
            self._participation = join(task)
            if self._participation is not None:
                try:
                    self._schedules.begin(Span.of(task), self._state.values)
                except UsageError:  # A scheduler has run out, perhaps because of the total.
                    self._check_span(task)
                    raise
                self._watch_state(task, self._participation.folder)
                self._schedules.watch(self._lost_state.schedulers if self._lost_state else ())
                self._has_trained = True
                return
            self._submitted = True
        if self._last is not None and model is not self._last_model:
            warn(_SECOND_ROUND_MESSAGE)
        raise SystemExit(0)

    def _watch_state(self, task: Task, folder: Path) -> None:
        """Start watching the objects that the script does not keep."""
        if not (task.privacy or task.local_step or self._environ.get(DIAGNOSED_VARIABLE)):
            self._lost_state = LostStateDetector(
                task,
                folder,
                self._state.values,
                setup_varies=self._setup.vary_by_round,
                is_looping=self._is_looping and self._tasks.stays_loaded,
                is_first=not self._has_trained,
            )

    def replace_model(self, model: Model) -> None:
        """Switch to the script's current model, if it trained a different object."""
        if self._participation is not None:
            self._participation.replace_model(model)

    def end(self, model: object, *, trained: bool) -> None:
        """End the current round, and submit the update if ``trained``."""
        self._last_model, self.open, self._loops = model, None, 0
        present, self._participation = self._participation, None
        detector, self._lost_state = self._lost_state, None
        self._left_round = present is not None and not trained
        if present is None:
            return
        present.end()
        present.sizes_schedule = self._needs_total
        schedules = self._schedules.end()
        if self._is_primary and self._current_task().privacy is None:
            present.is_schedule_exhausted = self._check_schedules(schedules, trained=trained)
        if trained and self._is_primary:
            self.settings.check_algorithm_settings_read()
            present.submit_update()
            if detector is not None:
                lost = [seen for seen in schedules if not seen.continues]
                detector.report(lost, reads_round=self._reads_round)
            self._submitted, self._last = True, present

    def _check_schedules(self, schedules: list[Observation], *, trained: bool) -> bool:
        """Warn about the schedules that continue wrongly, and return whether one runs out."""
        task, is_exhausted = self._current_task(), False
        span = Span.of(task)
        self._check_span(task)
        if self._needs_total and span.earlier >= span.total:
            return True
        for seen in schedules if trained else ():
            if not task.steps.given and (miscount := describe_miscount(seen)):
                may_have_stopped_early = seen.steps < (seen.declared_steps or 0)
                warn(miscount, "" if may_have_stopped_early else SCHEDULE_CODE)
            elif (seen.continues or seen.start) and (text := describe_exhaustion(seen, span)):
                warn(text, SCHEDULE_CODE)
                is_exhausted = True
        return is_exhausted

    def _check_span(self, task: Task) -> None:
        """Warn if the script's schedules do not cover the same rounds as the experiment."""
        if self._needs_total and not Span.of(task).is_known:
            warn(UNKNOWN_TOTAL_MESSAGE)
        elif self._needs_total and (overrun := describe_overrun(task)):
            warn(overrun, SCHEDULE_CODE)
        elif (self._needs_total or self._has_schedule) and (late := describe_late_start(task)):
            warn(late)


def _patterns(names: str | tuple[str, ...]) -> tuple[str, ...]:
    return (names,) if isinstance(names, str) else tuple(names)


class Round:
    """The context manager for one round.

    Attributes:
        model: The script's model; after the round, the object that was trained.
        frame: The script's current stack frame.
        samples: The number of training samples.
    """

    def __init__(
        self,
        trainer: Trainer,
        model: object,
        join: Callable[[Task, object, Model], Participation | None],
        frame: FrameType,
        *,
        keep_frozen: bool,
        samples: int,
    ) -> None:
        self.samples = samples
        self.frame: FrameType | None = frame
        self._trainer = trainer
        self.model = model
        self._join = join
        self._keep_frozen = keep_frozen
        self._binding: ModelVariableBinding | None = None

    def __enter__(self) -> Any:
        """Load the round's parameters, or defer that to the first fit of an unfitted estimator.

        Returns:
            The model.
        """
        if not self._trainer.is_in_task:
            return self.model
        assert self.frame is not None
        self._binding = ModelVariableBinding(self.frame, self.model)
        if not self._binding.is_known:
            self._check_owned()
        if is_unfitted(self.model):
            on_first_fit(self.model, self._begin)
        else:
            self._begin()
        self._trainer.open = self
        return self._binding.model

    def __exit__(
        self,
        kind: type[BaseException] | None,
        problem: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        """Submit the update, unless the block raised."""
        if self._binding is None:
            return
        if kind is None and is_unfitted(self.model):
            raise UsageError(f"the round's block did not fit this {type(self.model).__name__}")
        if kind is None:
            self._adopt_rebound_model(self._binding)
        self._trainer.end(self.model, trained=kind is None)
        if is_estimator(self.model):
            restore_partial_fit(self.model)
        self.frame = self._binding = None  # both keep all of the script's variables alive

    def state(self) -> StateAccessors:
        """Return the state accessors for the script's current model."""
        assert self._binding is not None
        current, put = (
            self._binding.current(),
            self._binding.rebind if self._binding.is_known else None,
        )
        if is_estimator(current):
            return state_of_estimator(current)
        adapter = as_model(current, keep_frozen=self._keep_frozen, put=put)
        return StateAccessors(adapter.views, lambda saved: adapter.assign(as_views(saved)))

    def _begin(self) -> None:
        assert self._binding is not None
        put = self._binding.rebind if self._binding.is_known else None

        def join(task: Task) -> Participation | None:
            if is_estimator(self.model) and not task.is_evaluation:
                check_warm_start(self.model)
            adapter = as_model(self.model, keep_frozen=self._keep_frozen, put=put)
            return self._join(task, self.model, adapter)

        self._trainer.begin(self.model, join)

    def _adopt_rebound_model(self, binding: ModelVariableBinding) -> None:
        """Switch to the model that the script's variable now holds, such as its best checkpoint."""
        current = binding.current()
        if current is binding.model or not (is_tree(current) or is_torch_module(current)):
            return
        adapter = as_model(current, keep_frozen=self._keep_frozen)
        if is_tree(current) or _shapes(adapter) == _shapes(as_model(binding.model)):
            self.model = current
            self._trainer.replace_model(adapter)

    def _check_owned(self) -> None:
        """Check that the script has a reference to the model, and so can train it.

        Raises:
            UsageError: If the model was created in the call itself, so the script trains another.
        """
        if is_torch_module(self.model) and is_unreferenced(
            self.model, self.frame, self, self._binding
        ):
            kind = type(self.model).__name__
            raise UsageError(
                f"the script has no reference to this {kind}, so it cannot train it; write `with "
                f"fl.round(model := {kind}(…), samples=n):` and train `model` in the block"
            )


def _shapes(model: Model) -> dict[str, tuple[int, ...]]:
    return {name: tensor.shape for name, tensor in model.views().items()}


def _print(event: Mapping[str, Any]) -> None:
    """Report progress as a JSON line on stdout, omitting non-finite values with a warning."""
    invalid = [n for n, v in event.items() if isinstance(v, float) and not math.isfinite(v)]
    if invalid:
        warn(f"NaN or infinite: {', '.join(invalid)}")
    finite = {name: value for name, value in event.items() if name not in invalid}
    sys.stdout.write(json.dumps(finite) + "\n")
    sys.stdout.flush()
