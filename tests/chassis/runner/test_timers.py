"""Timers by key, the next of which is known without looking at all."""

from hypothesis import given
from hypothesis import strategies as st
from roost.chassis.runner.states import Timers

KEYS = st.sampled_from("abc")
TIMES = st.integers(0, 9).map(float)
STEPS = st.one_of(
    st.tuples(st.just("set"), KEYS, TIMES),
    st.tuples(st.just("clear"), KEYS, st.just(0.0)),
    st.tuples(st.just("fire"), st.just(""), TIMES),
)


@given(st.dictionaries(KEYS, TIMES), st.lists(STEPS, max_size=300))
def test_timers_match_a_dict_reference_model(
    begin: dict[str, float], steps: list[tuple[str, str, float]]
) -> None:
    """Timers fire earliest first, with ties broken by key."""
    timers, plain = Timers(begin), dict(begin)
    for what, key, at in steps:
        if what == "set":
            timers.set(key, at)
            plain[key] = at
        elif what == "clear":
            assert timers.clear(key) == (plain.pop(key, None) is not None)
        else:
            due = timers.due(at, 100)
            assert due == sorted((time, each) for each, time in plain.items() if time <= at)
            for time, each in due:
                assert timers.take(each, time)
                del plain[each]
        assert timers.due_at == min(plain.values(), default=None)


def test_postponed_or_cleared_timer_cannot_be_taken() -> None:
    timers = Timers({"a": 1.0, "b": 2.0, "c": 2.0})
    assert timers.due(3.0, 100) == [(1.0, "a"), (2.0, "b"), (2.0, "c")]
    timers.set("b", 9.0)
    timers.clear("c")
    assert timers.take("a", 1.0)
    assert not timers.take("b", 2.0)
    assert not timers.take("c", 2.0)
    assert timers.due_at == 9.0


def test_rescheduling_keeps_the_heap_bounded() -> None:
    timers = Timers({})
    for number in range(10_000):
        timers.set("a", float(number))
    assert len(timers._heap) < 100
    assert timers.due(20_000.0, 100) == [(9_999.0, "a")]


def test_cleared_timers_behind_an_earlier_one_do_not_accumulate() -> None:
    timers = Timers({str(number): float(number) for number in range(1000)})
    for number in range(1, 2000):
        timers.clear(str(number))
        timers.set(str(number + 999), number + 999.0)
        assert len(timers._heap) < 1200
    assert timers.due(2000.0, 100) == [(0.0, "0"), (2000.0, "2000")]


def test_due_timers_are_returned_earliest_first_in_bounded_batches() -> None:
    timers = Timers({f"{number:03d}": float(number) for number in range(100)})
    seen = []
    while timers.due_at is not None:
        group = timers.due(200.0, 30)
        assert len(group) <= 30
        for at, key in group:
            assert timers.take(key, at)
            seen.append(key)
    assert seen == [f"{number:03d}" for number in range(100)]
