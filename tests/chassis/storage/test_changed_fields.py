"""Checking only a state's changed fields accepts and stores exactly what a full check does."""

from contextlib import closing
from dataclasses import dataclass, field, fields, replace
from functools import reduce
from typing import Annotated, Any

import pytest
from hypothesis import example, given
from hypothesis import strategies as st
from pydantic import ConfigDict, Field, field_validator, model_validator
from roost.chassis.core import NOTHING, Decision
from roost.chassis.errors import SerializationError
from roost.chassis.metrics import Metrics
from roost.chassis.runner import Runner
from roost.chassis.runner.queue import InternalEvent
from roost.chassis.storage.serialization import CheckedState, Serializer
from roost.chassis.storage.store import Store

from tests.support.memory_broker import MemoryBroker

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


def require_short(text):
    if len(text) > 1:
        raise ValueError("too long")
    return text


@dataclass(frozen=True, slots=True)
class _WithMetadata(_Plain):
    text: str = field(default="", metadata={"max_length": 1})


@dataclass(frozen=True, slots=True)
class _WithConfig(_Plain):
    __pydantic_config__ = ConfigDict(str_max_length=1)


@dataclass(frozen=True, slots=True)
class _WithFieldValidator(_Plain):
    check = field_validator("text")(require_short)


@dataclass(frozen=True, slots=True)
class _WithModelValidator(_Plain):
    @model_validator(mode="after")
    def check(self):
        require_short(self.text)
        return self


@dataclass(frozen=True, slots=True)
class _WithPostInit(_Plain):
    def __post_init__(self):
        require_short(self.text)


@pytest.mark.parametrize(
    "cls", [_WithMetadata, _WithConfig, _WithFieldValidator, _WithModelValidator, _WithPostInit]
)
def test_a_class_with_other_validation_is_checked_in_full(cls):
    """Otherwise a state could be stored that keeps the service from starting again."""
    after = cls()
    object.__setattr__(after, "text", "long")
    with pytest.raises(SerializationError):
        Serializer({"state": cls}, ()).check_state(KEY, after, cls())


@pytest.mark.parametrize("name", [item.name for item in fields(_Plain)])
def test_every_changed_field_is_checked(name):
    """A valid change of another field hides nothing."""
    after = replace(_Plain(text="valid", second=1), **{name: "half of a pair: \ud800"})
    with pytest.raises(SerializationError):
        Serializer({"state": _Plain}, ()).check_state(KEY, after, _Plain())


class _Core:
    """A core whose events are the changes to make to its one state."""

    kinds = {"state": _Plain}  # noqa: RUF012 - never changed
    volatile = frozenset[str]()
    effects = ()

    def handle(self, event, view):
        if not isinstance(event, dict):
            return NOTHING
        return Decision({KEY: replace(view.get(*KEY) or _Plain(), **event)})


def test_a_batch_stores_its_last_valid_state_and_parses_it_once(tmp_path, monkeypatch):
    """An invalid change in between is dead-lettered, and changes nothing (WIRE-048)."""
    dumped, dump_state = [], Serializer.dump_state
    monkeypatch.setattr(
        Serializer, "dump_state", lambda *args: dumped.append(args[2]) or dump_state(*args)
    )
    with closing(Store(tmp_path / "state", _Core.kinds, ())) as store:
        session = MemoryBroker().session()
        runner = Runner(
            _Core(), store, session, lambda *_: None, {}, lambda: 0.0, Metrics(),
            pause=lambda _seconds: None,
        )  # fmt: skip
        runner.begin()
        changes = [{"first": 1}, {"text": "a"}, {"count": -1}, {"second": 2}]
        runner.process([InternalEvent(change) for change in changes])
        runner.end()
        assert dict(store.load_states())[KEY] == _Plain(text="a", first=1, second=2)
    assert dumped == [_Plain(first=1)]
