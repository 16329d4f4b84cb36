"""Support for pytree models: arrays nested in dictionaries, lists, tuples and dataclasses."""

import re
from collections.abc import Callable, Container, Iterator, Mapping, MutableMapping, MutableSequence
from copy import copy
from dataclasses import fields, is_dataclass
from typing import Any

from roost.train.diagnostics.unchanged_parameters import RESUMED_HINT, UnchangedDiagnosis
from roost.train.errors import InvalidModelError, UsageError
from roost.train.frameworks.arrays import ArrayViewer, assign_array, is_array
from roost.train.frameworks.model import StreamingModel
from roost.train.frameworks.running_stats import is_running_stat
from roost.train.weights.tensors import Tensor, Views

_OPTIMIZER_FIELDS = {"opt_state"}
"""Fields that hold optimizer state, as in the train state of Flax's examples."""

Rebind = Callable[[object], None]


def is_tree(model: object) -> bool:
    """Return whether an object is a mapping, list, tuple or dataclass instance."""
    return isinstance(model, Mapping | MutableSequence | tuple) or (
        is_dataclass(model) and not isinstance(model, type)
    )


def named_entries(tree: Any, prefix: str = "") -> Iterator[tuple[str, Any]]:
    """Yield the entries of nested dictionaries, lists and tuples by dotted name."""
    if is_tree(tree) and not is_dataclass(tree):
        for key, value in _items(tree):
            yield f"{prefix}{key}", value
            yield from named_entries(value, f"{prefix}{key}.")


class PytreeModel(StreamingModel):
    """The ``Model`` adapter for a pytree. Nested arrays have dotted names: ``dense.kernel``.

    Shared arrays are not treated as tied, since the script may replace only one of them.

    Args:
        tree: The script's pytree.
        put: Gives the script a replacement object if the tree is immutable.
        skipped: The names of entries that are not arrays, and are handled elsewhere.
    """

    def __init__(self, tree: Any, put: Rebind | None = None, skipped: Container[str] = ()) -> None:
        self._skipped = skipped
        self._tree = tree
        self._put = put

    def views(self) -> dict[str, Tensor]:
        """Return the arrays by name; scalars count as zero-dimensional arrays."""
        arrays: dict[str, Tensor] = {}
        viewer = ArrayViewer()
        for name, value in _leaves(self._tree, "", self._skipped):
            array = viewer.view(name, value)
            if array is None:
                continue
            if name in arrays:
                raise InvalidModelError(
                    f"two arrays of the model have the name {name!r}: rename one"
                )
            arrays[name] = array
        return arrays

    def assign(self, tensors: Views) -> None:
        """Load the tensors in place where possible, so that the script's references see them."""
        new = _load_into(self._tree, "", tensors)
        if new is self._tree:
            return
        if self._put is None:
            raise UsageError(
                f"this {type(new).__name__} is immutable, so the round needs a variable to rebind; "
                "write `params = …` first, then `with fl.round(params, samples=n):`"
            )
        self._put(new)
        self._tree = new

    def non_trainable(self) -> set[str]:
        """Return the names that conventionally denote running statistics."""
        return {name for name in self.views() if is_running_stat(name)}

    def diagnose_unchanged(self, idle: list[str], *, is_whole: bool) -> UnchangedDiagnosis:
        """Return all unchanged arrays, since the script may have trained copies of them.

        Training one of several equal models, as in clustered federated learning, is no mistake.
        """
        if not is_whole and _is_one_alternative_trained(self.views(), set(idle)):
            return [], ""
        return idle, (
            "`w -= step` updates the model's array in place, while `w = w - step` creates a new "
            "one, "
            "which is not submitted" + (f". {RESUMED_HINT}" if is_whole else "")
        )


def _is_one_alternative_trained(views: Views, idle: set[str]) -> bool:
    """Return whether the idle arrays are whole numbered copies of the one part that was trained."""
    parts: dict[tuple[str, str], dict[str, tuple[int, ...]]] = {}
    trained = set[tuple[str, str]]()
    for name, view in views.items():
        if match := re.fullmatch(r"(\D*)(\d+)(.*)", name):
            parts.setdefault((match[1], match[2]), {})[match[3]] = view.shape
            if name not in idle:
                trained.add((match[1], match[2]))
    if len(trained) != 1:
        return False
    chosen = trained.pop()
    return idle == {
        "".join((*part, suffix))
        for part, shapes in parts.items()
        if part != chosen and part[0] == chosen[0] and shapes == parts[chosen]
        for suffix in shapes
    }


def _items(tree: Any) -> list[tuple[Any, Any]]:
    """Return a tree's children as (key or index, value) pairs."""
    if isinstance(tree, Mapping):
        return list(tree.items())
    if hasattr(tree, "_fields"):
        return list(zip(tree._fields, tree, strict=True))
    if is_dataclass(tree):
        # Dataclasses of JAX libraries hold functions and sizes besides the arrays.
        pairs = [(field.name, getattr(tree, field.name, None)) for field in fields(tree)]
        return [
            pair for pair in pairs if pair[0] not in _OPTIMIZER_FIELDS and not _is_size(pair[1])
        ]
    return list(enumerate(tree))


def _is_size(value: object) -> bool:
    return isinstance(value, float | int)


def _leaves(
    tree: Any, prefix: str, skipped: Container[str], *, strict: bool = True
) -> Iterator[tuple[str, Any]]:
    """Yield all arrays by name. In strict mode, other leaves outside dataclasses are errors."""
    strict = strict and not is_dataclass(tree)
    for key, value in _items(tree):
        name = f"{prefix}{key}"
        if is_array(value):
            yield name, value
        elif is_tree(value):
            yield from _leaves(value, f"{name}.", skipped, strict=strict)
        elif value is not None and strict and name not in skipped:
            raise InvalidModelError(
                f"{name!r} is a {type(value).__name__}, but a pytree model may contain only "
                "arrays, modules and objects with a `state_dict`, nested in dictionaries, lists "
                "and tuples"
            )


def _load_into(tree: Any, prefix: str, tensors: Views) -> Any:
    """Load tensors into a tree; return it, or an updated copy if it is immutable."""
    changed = {}
    # Release each replaced array before the next one is loaded.
    children = _items(tree)[::-1]
    while children:
        key, value = children.pop()
        name = f"{prefix}{key}"
        new = value
        if name in tensors:
            new = assign_array(value, tensors[name])
        elif is_tree(value):
            new = _load_into(value, f"{name}.", tensors)
        if new is value:
            continue
        if isinstance(tree, MutableMapping | MutableSequence):
            tree[key] = new
        else:
            changed[key] = new
    return _replace_children(tree, changed) if changed else tree


def _replace_children(tree: Any, changed: dict[Any, Any]) -> Any:
    """Return a copy of an immutable tree with some of its children replaced."""
    if isinstance(tree, Mapping):
        return type(tree)({**tree, **changed})  # type: ignore[call-arg]
    if hasattr(tree, "_replace"):
        return tree._replace(**changed)
    if is_dataclass(tree):
        new = copy(tree)
        for key, value in changed.items():
            object.__setattr__(new, key, value)  # the dataclass may be frozen
        return new
    return tuple(changed.get(n, value) for n, value in enumerate(tree))
