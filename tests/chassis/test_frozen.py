"""The fast `replace` behaves like the standard one."""

import dataclasses
from dataclasses import dataclass, field

import pytest
from hypothesis import given
from hypothesis import strategies as st
from roost.chassis.frozen import replace


@dataclass(frozen=True, slots=True)
class _Slotted:
    a: int = 0
    b: int = 1


@dataclass(frozen=True, slots=True, kw_only=True)
class _Derived(_Slotted):
    c: int = 2


@dataclass(frozen=True)
class _WithoutSlots:
    a: int = 0
    b: int = 1


@dataclass(frozen=True, slots=True)
class _Single:
    a: int = 0


@dataclass(frozen=True, slots=True)
class _Computed:
    a: int = 0
    b: int = 1

    def __post_init__(self):
        object.__setattr__(self, "b", self.a + 1)


@dataclass(frozen=True, slots=True)
class _NotInitialized:
    a: int = 0
    b: int = field(init=False, default=1)


class _Base:
    """A base class that gives instances a `__dict__`."""


@dataclass(frozen=True, slots=True)
class _WithBase(_Base):
    a: int = 0
    b: int = 1


@pytest.mark.parametrize("cls", [_Slotted, _Derived, _WithoutSlots, _Single, _Computed, _WithBase])
@given(data=st.data())
def test_result_equals_the_standard_function(cls, data):
    names = st.sampled_from([item.name for item in dataclasses.fields(cls)])
    first, changes = (data.draw(st.dictionaries(names, st.integers())) for _ in range(2))
    state = cls(**first)
    assert replace(state, **changes) == dataclasses.replace(state, **changes)
    assert state == cls(**first)


def test_result_is_frozen():
    with pytest.raises(dataclasses.FrozenInstanceError):
        replace(_Slotted(), a=1).a = 2


def test_invalid_fields_are_rejected():
    with pytest.raises(TypeError, match="unknown"):
        replace(_Slotted(), unknown=1)
    with pytest.raises((TypeError, ValueError), match="init=False"):
        replace(_NotInitialized(), b=2)


def test_a_slotted_class_is_copied_without_the_standard_function(monkeypatch):
    monkeypatch.setattr(dataclasses, "replace", None)
    assert replace(_Slotted(a=5), b=6) == _Slotted(5, 6)
