"""One device's part in one round: load, measure, hand in."""

import json
import re
import sys
import zlib
from collections.abc import Callable, Container, Mapping
from fnmatch import fnmatchcase
from typing import Any

from roost.train.errors import Misused
from roost.train.exchange import (
    check_classes,
    check_first,
    check_fit,
    check_frozen,
    check_keep_frozen,
    check_tied,
    differences,
    digest_of,
    in_types_of,
    named_once,
    reaches_border,
    travelling,
)
from roost.train.files import Array, read_metadata, read_model, write_model, write_update
from roost.train.kept_layers import Kept, kept_folder
from roost.train.largest import Rest, largest
from roost.train.model import Model
from roost.train.printing import warn
from roost.train.privacy import NAME
from roost.train.repeats import Repeats
from roost.train.seeds import seed_all, seed_of
from roost.train.steps import METRIC
from roost.train.tasks import Task
from roost.train.totals import Contribution, write_contribution
from roost.train.unchanged import in_words, unchanged

Measure = Callable[[], Mapping[str, Any]]

_NUM_SAMPLES = "num_samples"
_TOP = "topk:"
_FROZEN = "frozen"
_CLASSES = "classes"
_NON_TRAINABLE = "non_trainable"
_MB = 10**6


class Participation:
    """What a script does for one task.

    Args:
        task: The task.
        model: The script's model.
        samples: How many samples it trains on.
        keep: Patterns of the tensors that stay here.
        environ: The environment of this process.
        non_trainable: Patterns of further tensors that training does not learn.

    Attributes:
        metrics: What the script logged last, by name.
    """

    def __init__(
        self,
        task: Task,
        model: Model,
        samples: int,
        keep: tuple[str, ...],
        environ: Mapping[str, str],
        non_trainable: tuple[str, ...] = (),
    ) -> None:
        self.metrics: dict[str, float] = {}
        self._task = task
        self._model = model
        self._samples = int(samples)
        self._uri = task.env.get("MODEL_URI", "")
        self._who = task.env.get("PROPLET_ID", "")
        name = re.sub(r"_v[0-9]+$", "", self._uri.rpartition("/")[2])
        folder = kept_folder(environ) / (self._who or "device")
        self._measures = non_trainable
        self._kept = Kept(keep, folder / f"{name or 'model'}.safetensors")
        self._rest = Rest(folder / f"{name or 'model'}.rest", self._uri)
        self._repeats = Repeats(folder / f"{name or 'model'}.last", self._uri)
        self._base: dict[str, Array] = {}
        self._classes = ""
        self._measured: dict[str, float] = {}
        self._learned: dict[str, int] = {}

    def travelling(self) -> dict[str, Array]:
        """Return a copy of what travels of the script's model as it is now."""
        found = travelling(self._own(), self._kept)
        return {name: array.copy() for name, array in found.items()}

    def give_first_model(self, fresh: dict[str, Array]) -> None:
        """Hand in the script's own model, as it was made, as the first version of a new one.

        Raises:
            NotFinite: it holds NaN or infinity.
        """
        check_first(fresh)
        _tell_needless(fresh, self._model.frozen())
        frozen = self._model.fingerprint(self._kept.has)
        said = {_CLASSES: digest_of(self._model.classes()), _FROZEN: frozen}
        known = {name: digest for name, digest in said.items() if digest}
        known[_NON_TRAINABLE] = json.dumps(sorted(self._non_trainable(fresh)))
        write_model(self._task.outputs / "model", fresh, known)

    def load(self) -> None:
        """Put the round's parameters into the script's model, beside those that stayed here.

        Raises:
            WrongModel: they do not fit.
            Misused: there are no samples to train on, and it is to train.
        """
        if self._samples < 1 and not self._task.measures:
            raise Misused(f"samples={self._samples}: this device has nothing to train on")
        file = self._task.base
        assert file is not None
        self._base = read_model(file)
        own = self._own()
        sent = travelling(own, self._kept)
        metadata = read_metadata(file)
        made_with = metadata.get(_FROZEN, "")
        self._classes = metadata.get(_CLASSES, "")
        frozen = self._model.fingerprint(self._kept.has, made_with)
        check_keep_frozen(self._base, sent, made_with, frozen, self._uri, self._who)
        check_classes(self._classes, self._model.classes(), self._uri)
        check_fit(self._base, sent, self._uri)
        check_tied(self._base, self._model.tied(), self._uri)
        check_frozen(made_with, frozen, self._uri, self._who)
        self._model.load({**self._kept.read(own), **self._base})
        seed, version = self._task.settings.get("seed"), self._task.version
        seed_all(seed_of(self._round_id if seed is None else f"{seed}:{version}", self._who))

    def measure_base(self, function: Measure) -> None:
        """Measure the model as it came, and leave it so."""
        with self._model.measured():
            self._measured = dict(function())
        self._model.load(self._base)

    def give_measurement(self) -> Mapping[str, float]:
        """Hand in what was measured, where a task wants nothing else.

        Raises:
            Misused: the script measures nothing, and this device has the test set.
        """
        if not self._measured and self._task.has_test_set:
            raise Misused(
                "this script measures nothing on the test set: call "
                "`roost.train.evaluate(function, samples=n)` before the round"
            )
        if self._is_summed:
            self._write_total({})
            return self._measured
        told = self._measured or {_NUM_SAMPLES: 0}
        (self._task.outputs / "metrics.json").write_text(json.dumps(told), encoding="utf-8")
        return told

    def go_on_with(self, model: Model) -> None:
        """Take what the script has trained, where that is another object."""
        self._model = model

    def hand_in(self) -> None:
        """Write the update.

        Raises:
            WrongModel: training changed the model's tensors.
            NotFinite: it ended in NaN or infinity.
        """
        own = self._own()
        new = travelling(own, self._kept)
        check_classes(self._classes, self._model.classes(), self._uri)
        check_fit(self._base, new, self._uri)
        self._kept.check(own)
        fixed = self._non_trainable(new)
        same = unchanged(self._base, new)
        self._warn_of_idle(new, same, fixed)
        self._learned = {name: _checksum(new[name]) for name in new.keys() - fixed}
        # A model of fewer digits would hand them in as if training had rounded them.
        new |= {name: self._base[name] for name in same}
        header = {
            "round_id": self._round_id,
            "base_model_uri": self._uri,
            _NUM_SAMPLES: self._samples,
            **({} if self._task.privacy is None else {NAME: True}),
        }
        steps = self._task.steps
        steps.check_taken(is_summed=self._is_summed)
        trained = {**self.metrics, **({METRIC: steps.taken} if steps.taken else {})}
        metrics: dict[str, Any] = dict(trained)
        if self._measured:
            metrics["base"] = self._measured
        typed = in_types_of(self._base, steps.scaled(self._base, new, fixed))
        if self._is_summed:
            self._write_total(typed, trained)
            self._kept.write(own)
            return
        sent, said = self._in_update_type(typed, fixed)
        said[_NON_TRAINABLE] = json.dumps(sorted(fixed))
        write_update(self._task.outputs / "update", header, metrics, sent, said)
        self._kept.write(own)

    @property
    def _is_summed(self) -> bool:
        """Whether only the sum of many devices may become readable."""
        return self._task.env.get("UPDATE_TYPE") == "sum"

    def _write_total(
        self, new: Mapping[str, Array], metrics: Mapping[str, float] | None = None
    ) -> None:
        samples, is_private = self._samples if new else 0, self._task.privacy is not None
        result = Contribution(samples, metrics or {}, self._measured, self._base, new, is_private)
        write_contribution(self._task.outputs / "total", result, self._task.env)

    def end(self) -> None:
        """End the round, whether or not anything was handed in."""

    def has_changed(self) -> bool:
        """Whether the script went on to change what it handed in."""
        now = self._own()
        return any(_checksum(now[name]) != known for name, known in self._learned.items())

    def _warn_of_idle(self, new: Mapping[str, Array], same: list[str], fixed: set[str]) -> None:
        """Tell people if training changed less than it seems.

        Args:
            new: What came out.
            same: Names of what is as the round brought it.
            fixed: Names of what training does not learn.
        """
        learned = new.keys() - fixed
        if idle := [name for name in same if name in learned]:
            names, why = self._model.faults(idle, is_whole=len(idle) == len(learned))
            if names:
                warn(f"this round changed nothing in {in_words(names)}: {why}")
        if self._repeats.has(new) and len(same) < len(new):
            warn(
                "this round ended with the very parameters of the one before, although it began "
                "with others: the training begins anew and does not go on from the round's model, "
                "so more rounds change nothing. Does the script load a checkpoint in the block?"
            )

    def _in_update_type(
        self, new: dict[str, Array], fixed: set[str]
    ) -> tuple[dict[str, Array], dict[str, str]]:
        """Return the tensors as the round wants them, and what is said beside them."""
        kind = self._task.env.get("UPDATE_TYPE", "F32")
        if kind.startswith(_TOP):
            before = self._rest.read(new)
            top = largest(self._base, new, float(kind.removeprefix(_TOP)), before, fixed)
            self._rest.write(before, top.rest)
            return dict(top.sent), dict(top.said)
        if kind not in ("F16", "I8"):
            return new, {}
        sent, said = differences(self._base, new, kind, fixed)
        if cut := [name for name, array in sent.items() if reaches_border(array)]:
            warn(
                f"{in_words(cut)} changed by more than F16 updates hold, and by less in this one: "
                "start the rounds with another --update-type, such as I8"
            )
        return sent, said

    def _own(self) -> dict[str, Array]:
        """Return the script's tensors by the names that the round's model has, if there is one."""
        return named_once(self._model.tensors(), self._model.tied(), self._kept, self._base)

    def _non_trainable(self, sent: Container[str]) -> set[str]:
        """Return the names of the tensors that travel and that training does not learn.

        Raises:
            Misused: the script names one that is not there.
        """
        names = set(self._own())
        found = self._model.non_trainable()
        for pattern in self._measures:
            matching = {name for name in names if fnmatchcase(name, pattern)}
            if not matching:
                raise Misused(f"non_trainable names {pattern!r}, and the model has no such tensor")
            found |= matching
        return {name for name in found if name in sent}

    @property
    def _round_id(self) -> str:
        return self._task.env.get("ROUND_ID", "")


def _checksum(array: Array) -> int:
    return zlib.crc32(array.tobytes())


def _tell_needless(fresh: Mapping[str, Array], frozen: set[str]) -> None:
    """Say how much of a new model travels although it never changes, if that is much."""
    needless = sum(array.nbytes for name, array in fresh.items() if name in frozen)
    if needless >= _MB:
        whole = sum(array.nbytes for array in fresh.values())
        said = (
            f"{whole / _MB:.0f} MB of this model travel in each round, {needless / _MB:.0f} MB of "
            "them frozen: pass keep_frozen=True, and those stay on the devices"
        )
        warn(said)
        # An error that follows, such as that of a full folder, shows this.
        print(said, file=sys.stderr, flush=True)  # noqa: T201 - for the person who runs it


def as_number(value: Any) -> float:
    """Return a number, also of a tensor with a gradient: PyTorch warns of those."""
    return float(value.detach() if hasattr(value, "detach") else value)


def measure(function: Callable[[], object], samples: int | None) -> dict[str, float]:
    """Call a script's own measurement.

    Returns:
        Its numbers by name, with ``num_samples``; nothing if there are no samples.

    Raises:
        Misused: it returns something else, or nobody says on how many samples.
    """
    if samples == 0:
        return {}
    told = function()
    if not isinstance(told, Mapping):
        raise Misused(
            f"the function given to evaluate returned {told!r:.60}, not means by name such as "
            '{"loss": 0.31, "accuracy": 0.9}'
        )
    number = samples if samples is not None else told.get(_NUM_SAMPLES)
    if number is None or int(number) < 0:
        raise Misused(
            "evaluate needs the number of samples: evaluate(function, samples=n), or the function "
            'returns it too, as "num_samples"'
        )
    if int(number) == 0:
        return {}
    numbers = {str(name): as_number(value) for name, value in told.items() if name != _NUM_SAMPLES}
    return {**numbers, _NUM_SAMPLES: int(number)}
