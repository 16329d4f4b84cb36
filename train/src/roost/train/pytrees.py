"""Models as arrays in dictionaries, lists, tuples and objects that hold no more than such."""

from collections.abc import Callable, Iterator, Mapping, MutableMapping, MutableSequence
from copy import copy
from dataclasses import fields, is_dataclass
from typing import Any

from roost.train.arrays import is_array, read, written
from roost.train.errors import Misused, NotAModel
from roost.train.files import Array, Tensors
from roost.train.measured import is_measured
from roost.train.model import Model
from roost.train.unchanged import RESUMED, Faults

#: What an optimizer remembers, in the state of Flax's examples.
_NOT_OF_THE_MODEL = {"opt_state"}

Put = Callable[[object], None]


def is_tree(model: object) -> bool:
    """Whether this holds arrays by names or places."""
    return isinstance(model, Mapping | MutableSequence | tuple) or (
        is_dataclass(model) and not isinstance(model, type)
    )


class PytreeModel(Model):
    """Arrays by name; those in something that is in the model have both names: ``dense.kernel``.

    Each array counts by itself: the script may replace one and not the other.

    Args:
        tree: What the script has.
        put: Lets the script go on with another object, where this one cannot be changed.
    """

    def __init__(self, tree: Any, put: Put | None = None) -> None:
        self._tree = tree
        self._put = put

    def tensors(self) -> dict[str, Array]:
        """Return the arrays; numbers count as arrays without dimensions."""
        found: dict[str, Array] = {}
        for name, value in _leaves(self._tree, ""):
            array = read(name, value)
            if array is None:
                continue
            if name in found:
                raise NotAModel(f"two arrays of the model have the name {name!r}: rename one")
            found[name] = array
        return found

    def load(self, tensors: Tensors) -> None:
        """Write into the arrays that are there, so that the script's other references see it."""
        new = _filled(self._tree, "", tensors)
        if new is self._tree:
            return
        if self._put is None:
            raise Misused(
                f"this {type(new).__name__} cannot be changed, so the round's parameters need a "
                "variable: write `params = …` first, and then `with fl.round(params, samples=n):`"
            )
        self._put(new)
        self._tree = new

    def non_trainable(self) -> set[str]:
        """Return those that have the names which libraries give to what they measure."""
        return {name for name in self.tensors() if is_measured(name)}

    def faults(self, idle: list[str], *, is_whole: bool) -> Faults:
        """The script may have trained others of the same names."""
        return idle, (
            "`w -= step` changes an array of the model, while `w = w - step` makes another one, "
            "which is not handed in" + (f". {RESUMED}" if is_whole else "")
        )


def _items(tree: Any) -> list[tuple[Any, Any]]:
    """Return what is in a tree, by name or place."""
    if isinstance(tree, Mapping):
        return list(tree.items())
    if hasattr(tree, "_fields"):
        return list(zip(tree._fields, tree, strict=True))
    if is_dataclass(tree):
        # Of JAX's libraries, with functions and sizes beside the arrays.
        held = [(each.name, getattr(tree, each.name, None)) for each in fields(tree)]
        return [each for each in held if each[0] not in _NOT_OF_THE_MODEL and not _is_size(each[1])]
    return list(enumerate(tree))


def _is_size(value: object) -> bool:
    return isinstance(value, float | int)


def _leaves(tree: Any, prefix: str, *, strict: bool = True) -> Iterator[tuple[str, Any]]:
    """Yield all arrays; what else there is counts as a mistake where only arrays should be."""
    strict = strict and not is_dataclass(tree)
    for key, value in _items(tree):
        name = f"{prefix}{key}"
        if is_array(value):
            yield name, value
        elif is_tree(value):
            yield from _leaves(value, f"{name}.", strict=strict)
        elif value is not None and strict:
            raise NotAModel(
                f"{name!r} is a {type(value).__name__}: a model of arrays has them in "
                "dictionaries, lists and tuples, and nothing else there"
            )


def _filled(tree: Any, prefix: str, tensors: Tensors) -> Any:
    """Put numbers into a tree; return it, or one like it if it cannot be changed."""
    changed = {}
    for key, value in _items(tree):
        name = f"{prefix}{key}"
        new = value
        if name in tensors:
            new = written(value, tensors[name])
        elif is_tree(value):
            new = _filled(value, f"{name}.", tensors)
        if new is not value:
            changed[key] = new
    return _with(tree, changed) if changed else tree


def _with(tree: Any, changed: dict[Any, Any]) -> Any:
    """Replace some of what is in a tree, or in a copy of one that cannot be changed."""
    if isinstance(tree, MutableMapping | MutableSequence):
        for key, value in changed.items():
            tree[key] = value
        return tree
    if isinstance(tree, Mapping):
        return type(tree)({**tree, **changed})  # type: ignore[call-arg]
    if hasattr(tree, "_replace"):
        return tree._replace(**changed)
    if is_dataclass(tree):
        new = copy(tree)
        for key, value in changed.items():
            object.__setattr__(new, key, value)  # they are frozen
        return new
    return tuple(changed.get(n, value) for n, value in enumerate(tree))
