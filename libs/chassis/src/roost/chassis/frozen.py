"""A faster ``dataclasses.replace`` for the frozen states of cores.

The standard function calls ``__init__``, which sets each field of a frozen class through a function
call. A mutable class with the same slots is filled five times faster, and its instance can then be
given the frozen class. A large round changes states millions of times.
"""

import dataclasses
from collections.abc import Callable
from functools import cache
from operator import attrgetter
from typing import TYPE_CHECKING, Any, TypeAlias

__all__ = ["replace"]

_Copier: TypeAlias = tuple[Callable[[Any], tuple[Any, ...]], type[Any], frozenset[str]]
"""A function that reads all fields of an instance, the mutable class, and the field names."""


@cache
def _find_copier(cls: Any) -> _Copier | None:
    """Return the means to copy a class's instances, or None if only ``__init__`` is equivalent."""
    fields = dataclasses.fields(cls)
    names = tuple(field.name for field in fields)
    if (
        len(names) <= 1  # attrgetter would not return a tuple
        or cls.__bases__ != (object,)
        or getattr(cls, "__slots__", None) != names
        or hasattr(cls, "__post_init__")
        or not all(field.init for field in fields)
    ):
        return None
    mutable = dataclasses.make_dataclass(cls.__name__, names, slots=True, repr=False, eq=False)
    return attrgetter(*names), mutable, frozenset(names)


def _replace(state: Any, /, **changes: Any) -> Any:
    """Return a copy of a dataclass instance with some fields changed."""
    cls: Any = type(state)
    copier = _find_copier(cls)
    if copier is None or not copier[2].issuperset(changes):
        return dataclasses.replace(state, **changes)
    read, mutable, _ = copier
    copy = mutable(*read(state))
    for name, value in changes.items():
        setattr(copy, name, value)
    copy.__class__ = cls
    return copy


if TYPE_CHECKING:  # mypy checks the fields only in calls of the standard function.
    from dataclasses import replace
else:
    replace = _replace
