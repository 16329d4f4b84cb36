"""Checking only a state's changed fields accepts and stores exactly what a full check does."""

from dataclasses import dataclass, replace
from functools import reduce
from typing import Annotated, Any

import pytest
from hypothesis import example, given
from hypothesis import strategies as st
from pydantic import Field
from roost.chassis.errors import SerializationError
from roost.chassis.storage.serialization import CheckedState, Serializer

KEY = ("state", "a")


@dataclass(frozen=True, slots=True)
class _Plain:
    text: str = ""
    number: float = 0.0
    count: Annotated[int, Field(ge=0)] = 0
    optional: float | None = None
    names: tuple[str, ...] = ()
    anything: Any = None
    first: int = 0
    second: int = 0


@dataclass(frozen=True, slots=True)
class _ConstrainedByDefault(_Plain):
    limited: int = Field(default=0, le=5)


def nested(depth):
    return reduce(lambda value, _: [value], range(depth), 0)


TEXTS = st.sampled_from(["", "a", "half of a pair: \ud800"])
CHANGES = st.fixed_dictionaries(
    {},
    optional={
        "text": TEXTS,
        "number": st.floats(),
        "count": st.integers(-1, 1),
        "optional": st.none() | st.floats(),
        "names": st.tuples(TEXTS),
        "anything": st.integers(195, 205).map(nested),
    },
)


def outcome(store):
    try:
        body = store()
    except SerializationError:
        return None
    return body.serialize() if isinstance(body, CheckedState) else body


@given(changes=CHANGES)
@example(changes={"number": float("nan")})
@example(changes={"count": -1})
@example(changes={"anything": nested(199)})
@example(changes={"anything": nested(200)})
@example(changes={"anything": nested(201)})
def test_result_equals_a_full_check(changes):
    serializer, before = Serializer({"state": _Plain}, ()), _Plain()
    after = replace(before, **changes)
    expected = outcome(lambda: serializer.dump_state(KEY, after))
    assert outcome(lambda: serializer.check_state(KEY, after, before)) == expected


def test_serialization_of_a_changed_state_is_postponed():
    checked = Serializer({"state": _Plain}, ()).check_state(KEY, _Plain(count=1), _Plain())
    assert isinstance(checked, CheckedState)


def test_a_constraint_outside_the_annotation_is_enforced():
    serializer = Serializer({"state": _ConstrainedByDefault}, ())
    before = _ConstrainedByDefault(limited=0)
    with pytest.raises(SerializationError, match="limited"):
        serializer.check_state(KEY, replace(before, limited=6), before)
