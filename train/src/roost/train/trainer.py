"""Leads a training script through its rounds.

Without a task every method does nothing, or gives back what it got: the script runs alone.
"""

from __future__ import annotations

import json
import math
import os
import sys
from collections.abc import Callable, Iterable, Iterator, Mapping
from functools import partial
from pathlib import Path
from types import FrameType, TracebackType
from typing import Any, TypeVar

from roost.train.epochs import Checkpoint, go_through
from roost.train.errors import Misused
from roost.train.files import Array
from roost.train.model import Model
from roost.train.models import as_model, is_module
from roost.train.owners import is_nobodys
from roost.train.participation import Measure, Participation, as_number, measure
from roost.train.parts import parse_part, take_part, take_unlike_part
from roost.train.printing import warn
from roost.train.private_round import Batches, PrivateParticipation
from roost.train.pytrees import is_tree
from roost.train.scikit import check_goes_on, is_estimator, is_fresh, leave, when_fitted
from roost.train.silence import SILENCE
from roost.train.states import State, state_of, state_of_estimator
from roost.train.tasks import Task, Tasks
from roost.train.variables import Place, caller

Data = TypeVar("Data")
Measuring = TypeVar("Measuring", bound=Measure)

# Roost's own guest does these by itself. In a script the steps are the script's.
_HOW_TO_TRAIN = {
    "scaffold": "devices correct their drift (SCAFFOLD)",
    "proximal_mu": "devices stay near the round's model (FedProx)",
}
# Rounds had it before scripts were told of it, and go on as they did.
_ONLY_TOLD = "proximal_mu"
_NOTHING = (
    "roost.train: the script ended without handing anything in. Train inside of "
    "`with roost.train.round(model, samples=n):`, and leave a loop over `rounds` with "
    "`continue`, not with `break`\n"
)
_SECOND = (
    "the script begins a second round with another model: a task is one round, so it ends there, "
    "and what follows never runs. Do all of the training in one block"
)
_CHANGED_LATE = (
    "the script changed the model after the round's block, and the round has it as it was at the "
    "end of the block: load the best checkpoint, and whatever else is to count, inside of it"
)
_LATE = "evaluate was called after the round, and so measured nothing: call it before"


class Settings(Mapping[str, Any]):
    """The hyperparameters of the present round; empty while the script runs alone."""

    def __init__(self, told: Callable[[], Mapping[str, Any]]) -> None:
        self._told = told
        self._read = set[str]()

    def __getitem__(self, name: str) -> Any:
        """Return a hyperparameter; ``settings.get(name, default)`` also works alone."""
        self._read.add(name)
        return self._told()[name]

    def __iter__(self) -> Iterator[str]:
        """Yield the names."""
        return iter(self._told())

    def check_heeded(self) -> None:
        """Check that the script did not pass over how the round wants it to train, or say so.

        Raises:
            Misused: it never read such a hyperparameter.
        """
        told = self._told()
        for name, does in _HOW_TO_TRAIN.items():
            if not told.get(name) or name in self._read:
                continue
            problem = (
                f"the round has the hyperparameter `{name}`, by which {does}, and this script "
                f"does not: start the round without it, or do so in the script, with "
                f'fl.settings["{name}"]'
            )
            if name != _ONLY_TOLD:
                raise Misused(problem)
            warn(problem)

    def __len__(self) -> int:
        """How many there are."""
        return len(self._told())

    def __repr__(self) -> str:
        """Show them as a dictionary."""
        return repr(dict(self._told()))


class Trainer:
    """The life of one process.

    Args:
        environ: Its environment, where the proplet describes the first task.
        on_task: Hears of each further one, before anything is done for it.

    Attributes:
        settings: The hyperparameters of the present round.
        open: The round whose block the script is in.
    """

    def __init__(
        self, environ: Mapping[str, str], on_task: Callable[[Task], None] = lambda _task: None
    ) -> None:
        self._environ = environ
        self._on_task = on_task
        self._tasks = Tasks(environ)
        self._task: Task | None = None
        self._present: Participation | None = None
        self._measure: Measure | None = None
        self._handed_in = False
        self._measures_late = False
        self._last: Participation | None = None
        self._given: object = None
        self._loops = 0
        self.open: Round | None = None
        self._left_round = False
        self._has_own_data = False
        # The model as the script made it: a loop over rounds may be asked for it again later.
        self._fresh: dict[str, Array] | None = None
        self.settings = Settings(self._settings)

    @property
    def is_in_task(self) -> bool:
        """Whether a proplet runs this script."""
        return self._tasks.are_given

    def round(
        self,
        model: object,
        *,
        samples: int,
        keep: str | tuple[str, ...] = (),
        keep_frozen: bool = False,
        non_trainable: str | tuple[str, ...] = (),
    ) -> Round:
        """Train ``model`` for one round, in a ``with`` block.

        At its begin the model gets the round's parameters, at its end the new ones are handed in.
        If the block raises, nothing is. Alone, the script trains as if this line were not there.

        Args:
            model: A module of PyTorch, Keras or Flax, arrays in a dictionary, list or tuple, or a
                linear model or multilayer perceptron of scikit-learn.
            samples: How many samples this device trains on: the weight of its parameters.
            keep: Names of tensors that stay on this device, such as ``"*.running_*"``.
            keep_frozen: Whether the frozen parameters of a PyTorch module (``requires_grad`` is
                False) stay there, too. All devices need the same ones, such as a checkpoint's.
            non_trainable: Names of arrays that training measures instead of learning them, such as
                ``"*.variance"``. PyTorch's buffers are known, as are the names that PyTorch, Keras
                and Flax give to what batch normalisation measures.

        Raises:
            TrainError: on entering, if the model does not fit the round; on leaving, if training
                ended in NaN or infinity.
        """
        names = _patterns(keep), self._environ, _patterns(non_trainable)

        def join(task: Task, found: Model) -> Participation | None:
            kind = Participation if task.privacy is None else PrivateParticipation
            return self._join(task, kind(task, found, samples, *names))

        return Round(self, model, join, caller(1), keep_frozen=keep_frozen, samples=samples)

    def rounds(
        self,
        model: object,
        *,
        samples: int,
        keep: str | tuple[str, ...] = (),
        keep_frozen: bool = False,
        non_trainable: str | tuple[str, ...] = (),
    ) -> Iterator[Settings]:
        """Train ``model`` for one round after another, in a ``for`` loop.

        The process stays loaded between rounds. Alone, the loop runs once. The arguments are those
        of ``round``.

        Yields:
            The round's hyperparameters.
        """
        while True:
            one = self.round(
                model,
                samples=samples,
                keep=keep,
                keep_frozen=keep_frozen,
                non_trainable=non_trainable,
            )
            one.frame = caller(1)
            with one:
                yield self.settings
            model = one.model  # arrays that cannot be changed are others by now
            if not self._tasks.are_given:
                return

    def evaluate(self, function: Measuring, *, samples: int | None = None) -> Measuring:
        """Measure each round's model on data that this device does not train on.

        Call it before the round. ``function`` runs once the model has the round's parameters,
        before training. Alone, it is not called.

        Args:
            function: Takes nothing, and returns means by name: ``{"loss": 0.31, "accuracy": 0.9}``.
            samples: On how many samples; or ``function`` returns it too, as ``num_samples``.

        Returns:
            The function, so that this can be its decorator.

        Raises:
            Misused: a round has begun.
        """
        if self._present is not None:
            raise Misused(
                "call evaluate before the round: it measures the model as the round brought it"
            )
        self._measure = lambda: measure(function, samples)
        self._measures_late = self._handed_in
        return function

    def private(
        self, model: object, optimizer: object, loader: Any, *, loss_reduction: str = "mean"
    ) -> Any:
        """Let a PyTorch script take part in private rounds (``--epsilon``); it needs Opacus.

        There the round says how many batches there are and how their rows are drawn, and each step
        of the optimizer gets noise. In other rounds, and alone, nothing changes.

        Args:
            model: The round's module.
            optimizer: What trains it.
            loader: A ``DataLoader`` with the rows that it is trained on.
            loss_reduction: Whether the loss is the ``"mean"`` or the ``"sum"`` over a batch.

        Returns:
            The loader to take the batches from.
        """
        if not self._tasks.are_given or (self._present and not self._private()):
            return loader
        return Batches(model, optimizer, loader, loss_reduction, self._private)

    def batches(self, loader: Iterable[Data], *, epochs: int = 1) -> Iterator[Data]:
        """Yield a batch for each step that the round gives to this device (``--work``).

        It goes through the loader as often as that takes. The steps are those of the whole round,
        so this stands in the place of the loop over epochs.

        Args:
            loader: Anything that can be gone through again and again. Let it shuffle: a slow
                device may get only as far as the first batches.
            epochs: How often to go through it in other rounds, and alone.
        """
        if self._tasks.are_given and self._now().steps.given:
            yield from self._now().steps.batches(loader)
            return
        for _ in range(epochs):
            yield from loader

    def epochs(self, count: int | range, *changing: object) -> Iterator[int]:
        """Count as ``range`` does; in a round that was killed, from its last checkpoint on.

        A checkpoint has the round's model, the random numbers of Python, NumPy and PyTorch, and
        what is named here. Short trainings save none, nor do private ones.

        Args:
            count: How many epochs, or their numbers.
            changing: What else an epoch changes: optimizers and schedulers of PyTorch, generators
                of random numbers, arrays, and lists or dictionaries that hold anything else.

        Raises:
            Misused: one of these is something else.
        """
        numbers = count if isinstance(count, range) else range(count)
        named = {str(place): state_of(each) for place, each in enumerate(changing)}
        if self.open is None or self._now().privacy is not None:
            return iter(numbers)
        self._loops += 1
        about = numbers, [type(each).__name__ for each in changing]
        return go_through(numbers, partial(self._checkpoint, self._loops, named, about))

    def _checkpoint(self, loop: int, named: dict[str, State], about: object) -> Checkpoint | None:
        task, present, round_ = self._now(), self._present, self.open
        if present is None or round_ is None or task.checkpoint is None:
            return None
        own = {"metrics": state_of(present.metrics), "steps": state_of(vars(task.steps))}
        return Checkpoint(
            task,
            task.checkpoint / f"loop-{loop}",
            lambda: {"model": round_.state(), **own, **named},
            (about, round_.samples),
        )

    def steps(self, otherwise: int) -> int:
        """Return how many steps the round gives to this device (``--work``); call it in each round.

        For a script that counts them itself. A step is whatever it repeats: a batch, or an epoch.

        Args:
            otherwise: What to return in other rounds, and alone.
        """
        return (self._now().steps.take_all() if self._tasks.are_given else 0) or otherwise

    def log(self, **metrics: Any) -> None:
        """Report how training goes, such as ``log(loss=0.3, accuracy=0.9)``.

        Each call is shown as progress; the last value of each name is the round's.
        """
        if self._present is None:
            return
        numbers = {name: as_number(value) for name, value in metrics.items()}
        self._present.metrics.update(numbers)
        _print(numbers)

    def shard(self, data: Data, *, labels: object = None, alpha: float = 0.5) -> Data:
        """Return this device's part of ``data`` where one machine plays several devices.

        Elsewhere, alone, and if ``data_folder`` found data of this device's own, that is all of
        it. Parts are dealt at random, the same ones in each round; arrays of one length stay
        together, a text is cut into consecutive pieces.

        Args:
            data: A data set, arrays, tensors, lists, or a tuple or dictionary of these.
            labels: The class of each sample. With these, devices get very different shares of each
                class, as real ones have; else all get the like.
            alpha: How much alike those shares are (Dirichlet): 100 is nearly equal, and with 0.1
                most devices know few classes.
        """
        part = self._environ.get("ROOST_SHARD")
        if not part or self._has_own_data:
            return data
        device = self._now().env.get("PROPLET_ID", "") if self._tasks.are_given else ""
        place = parse_part(part, device)
        if labels is None:
            return take_part(data, *place)
        return take_unlike_part(data, labels, alpha, *place)

    def data_folder(self, alone: str | Path) -> Path:
        """Return the folder with this device's data that the round names (``dataset``).

        Args:
            alone: The folder to take without a round, or if the device has none of that name.
        """
        if self._tasks.are_given and (root := self._now().data) is not None:
            folder = root / str(self.settings.get("dataset", "train"))
            if folder.is_dir():
                self._has_own_data = True
                return folder
        return Path(alone)

    def version(self) -> int:
        """Return how many versions the model has had before this round; alone 0.

        For what changes as a model learns, such as ``lr = 0.1 * 0.95 ** version()``.
        """
        return self._now().version if self._tasks.are_given else 0

    def has_test_set(self) -> bool:
        """Tell whether all data of this device is a test set, and is to be measured on.

        That is so where an experiment names the device with ``--test-on``. Ask it in the function
        that ``evaluate`` gets: else that measures on what other devices hold back. Alone: False.
        """
        return self._tasks.are_given and self._now().has_test_set

    def finish(self) -> None:
        """At the end of the process: say so if its task wanted a round and there was none."""
        failed = getattr(sys, "last_value", None) is not None
        if self._tasks.are_given and not self._handed_in and not failed:
            SILENCE.end_for_errors()
            sys.stderr.write(_NOTHING)
            if self._left_round:
                sys.stdout.flush()
                sys.stderr.flush()
                os._exit(1)  # by `sys.exit()` or `break`, which else would count as a success
        if self._measures_late:
            warn(_LATE)
        if self._last is not None and self._last.has_changed():
            warn(_CHANGED_LATE)

    def _now(self) -> Task:
        return self._task or self._tasks.first()

    def _private(self) -> PrivateParticipation | None:
        return self._present if isinstance(self._present, PrivateParticipation) else None

    def _settings(self) -> Mapping[str, Any]:
        return self._now().settings if self._tasks.are_given else {}

    def _take(self) -> Task | None:
        """Return the next task; None at the end, or alone."""
        if self._task is None:
            self._task = self._tasks.first()
            return self._task
        self._task = self._tasks.next()
        if self._task is not None:
            self._on_task(self._task)
        return self._task

    def _join(self, task: Task, found: Participation) -> Participation | None:
        """Begin with a task; None if it wanted something else than training, and has it now."""
        if self._fresh is None:
            self._fresh = found.travelling()
        if task.base is None:
            found.give_first_model(self._fresh)
            return None
        found.load()
        if self._measure is not None:
            found.measure_base(self._measure)
        if not task.measures:
            return found
        _print({"event": "evaluated", **found.give_measurement()})
        return None

    def begin(self, model: object, join: Callable[[Task], Participation | None]) -> None:
        """Answer tasks until one wants training.

        Args:
            model: The script's.
            join: Begins with a task.

        Raises:
            SystemExit: there is no further task.
        """
        if self._present is not None:
            raise Misused("a round began inside of another one; end that one first")
        while (task := self._take()) is not None:
            self._handed_in = self._measures_late = False
            self._last = None
            self._present = join(task)
            if self._present is not None:
                return
            self._handed_in = True
        if self._last is not None and model is not self._given:
            warn(_SECOND)
        raise SystemExit(0)

    def go_on_with(self, model: Model) -> None:
        """Take the model that the script has now, if it trained another object."""
        if self._present is not None:
            self._present.go_on_with(model)

    def end(self, model: object, *, trained: bool) -> None:
        """End the round of this model of the script's, and hand in what was trained."""
        self._given, self.open, self._loops = model, None, 0
        present, self._present = self._present, None
        self._left_round = present is not None and not trained
        if present is None:
            return
        present.end()
        if trained:
            self.settings.check_heeded()
            present.hand_in()
            self._handed_in, self._last = True, present


def _patterns(names: str | tuple[str, ...]) -> tuple[str, ...]:
    return (names,) if isinstance(names, str) else tuple(names)


class Round:
    """One round, as a context.

    Attributes:
        model: The script's, as it is after the round.
        frame: The script's code that is running.
        samples: On how many it trains.
    """

    def __init__(
        self,
        trainer: Trainer,
        model: object,
        join: Callable[[Task, Model], Participation | None],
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
        self._place: Place | None = None

    def __enter__(self) -> Any:
        """Load the round's parameters; into an estimator without any, when it is fitted.

        Returns:
            The model.
        """
        if not self._trainer.is_in_task:
            return self.model
        assert self.frame is not None
        self._place = Place(self.frame, self.model)
        if not self._place.is_known:
            self._check_owned()
        if is_fresh(self.model):
            when_fitted(self.model, self._begin)
        else:
            self._begin()
        self._trainer.open = self
        return self._place.model

    def __exit__(
        self,
        kind: type[BaseException] | None,
        problem: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        """Hand the new ones in, unless training failed."""
        if self._place is None:
            return
        if kind is None and is_fresh(self.model):
            raise Misused(f"the round's block did not fit this {type(self.model).__name__}")
        if kind is None:
            self._follow(self._place)
        self._trainer.end(self.model, trained=kind is None)
        if is_estimator(self.model):
            leave(self.model)
        self.frame = self._place = None  # they hold all variables of the script

    def state(self) -> State:
        """Return that of the model which the script has now."""
        assert self._place is not None
        now, put = self._place.now(), self._place.put if self._place.is_known else None
        if is_estimator(now):
            return state_of_estimator(now)
        found = as_model(now, keep_frozen=self._keep_frozen, put=put)
        return State(found.tensors, found.load)

    def _begin(self) -> None:
        assert self._place is not None
        put = self._place.put if self._place.is_known else None

        def join(task: Task) -> Participation | None:
            if is_estimator(self.model) and not task.measures:
                check_goes_on(self.model)
            return self._join(task, as_model(self.model, keep_frozen=self._keep_frozen, put=put))

        self._trainer.begin(self.model, join)

    def _follow(self, place: Place) -> None:
        """Take what the script's variable holds now, such as the best copy that it returned."""
        now = place.now()
        if now is place.model or not (is_tree(now) or is_module(now)):
            return
        found = as_model(now, keep_frozen=self._keep_frozen)
        if is_tree(now) or _shapes(found) == _shapes(as_model(place.model)):
            self.model = now
            self._trainer.go_on_with(found)

    def _check_owned(self) -> None:
        """Make sure that the script can train the model at all.

        Raises:
            Misused: it was made in the very call, and the script trains another one.
        """
        if is_module(self.model) and is_nobodys(self.model, self.frame, self, self._place):
            kind = type(self.model).__name__
            raise Misused(
                f"this {kind} is made for the round alone, so nothing can train it: give it a "
                f"name, `with fl.round(model := {kind}(…), samples=n):`, and train `model` there"
            )


def _shapes(model: Model) -> dict[str, tuple[int, ...]]:
    return {name: array.shape for name, array in model.tensors().items()}


def _print(event: Mapping[str, Any]) -> None:
    """Report progress: a line of JSON on standard output, which knows no NaN."""
    odd = [n for n, each in event.items() if isinstance(each, float) and not math.isfinite(each)]
    if odd:
        warn(f"NaN or infinite: {', '.join(odd)}")
    told = {name: value for name, value in event.items() if name not in odd}
    sys.stdout.write(json.dumps(told) + "\n")
    sys.stdout.flush()
