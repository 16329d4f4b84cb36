"""A check that a changed state can be loaded again, which skips the fields that did not change.

States are immutable, and each field of a plain dataclass is validated on its own. Parsing the
large, unchanged fields of a task again would take a tenth of the manager's time.
"""

import dataclasses
from collections.abc import Callable
from functools import cache
from itertools import compress
from operator import attrgetter, is_not
from types import GenericAlias
from typing import Any, Final, TypeAlias, get_type_hints

from pydantic import TypeAdapter
from pydantic.fields import FieldInfo

_MIN_FIELDS: Final = 8
"""The size below which parsing a whole state is as fast."""

_Fields: TypeAlias = tuple[tuple[Any, ...], Callable[[Any], tuple[Any, ...]]]
"""The type of each field of a dataclass, and a function that reads all fields of an instance."""


def _uses_pydantic(cls: Any) -> bool:
    """Return whether a class has pydantic's settings, hooks, validators or serializers."""
    return any(
        "pydantic" in name or type(value).__module__.startswith("pydantic")
        for base in cls.__mro__
        for name, value in vars(base).items()
    )


@cache
def _find_fields(cls: Any) -> _Fields | None:
    """Return the fields of a large dataclass, or None unless their types alone validate it."""
    if not dataclasses.is_dataclass(cls) or hasattr(cls, "__post_init__"):
        return None
    fields = dataclasses.fields(cls)
    if (
        len(fields) < _MIN_FIELDS
        or _uses_pydantic(cls)
        or any(field.metadata or isinstance(field.default, FieldInfo) for field in fields)
    ):
        return None
    hints = get_type_hints(cls, include_extras=True)
    names = [field.name for field in fields]
    return tuple(hints[name] for name in names), attrgetter(*names)


@cache
def _field_adapter(cls: Any, index: int) -> TypeAdapter[Any]:
    """Return an adapter for a tuple of one field, which nests it as deeply as the state does."""
    fields = _find_fields(cls)
    assert fields is not None
    wrapped: Any = GenericAlias(tuple, (fields[0][index],))
    return TypeAdapter(wrapped)


def check_changed_fields(cls: Any, state: Any, before: Any) -> bool:
    """Serialize and parse the fields in which a state differs from an earlier, valid one.

    Args:
        cls: The type that the states are stored as.
        state: The new state.
        before: The earlier state, or None if there is none.

    Returns:
        False if the states cannot be compared by field, so that the caller must parse all of it.

    Raises:
        ValueError: If a changed field cannot be serialized or parsed.
    """
    fields = _find_fields(cls)
    if fields is None or (type(state), type(before)) != (cls, cls):
        return False
    read = fields[1]
    values = read(state)
    for index in compress(range(len(values)), map(is_not, values, read(before))):
        adapter = _field_adapter(cls, index)
        adapter.validator.validate_json(adapter.serializer.to_json((values[index],)))
    return True
