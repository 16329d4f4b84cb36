"""Where messages go, and the bytes of their properties."""

import tracemalloc
from typing import Any

from hypothesis import given
from hypothesis import strategies as st
from roost.chassis.effects import Publish
from roost.chassis.received_message import ReceivedMessage
from roost.manager.core.bindings import forwarding
from roost.manager.core.bindings.forwarding import ForwardingTable, forwarded_copy

TEXT = st.text(st.characters(codec="utf-8", exclude_characters="\0"), max_size=40)
USER_PROPERTIES = st.lists(st.tuples(TEXT | st.just("source-topic"), TEXT), max_size=6)


@given(
    TEXT, USER_PROPERTIES, st.none() | TEXT, st.none() | st.binary(max_size=300),
    st.none() | st.integers(1, 2**32 - 1),
)  # fmt: skip
def test_forwarded_copy_keeps_payload_and_properties_and_sets_source_topic(
    source: str,
    user: list[tuple[str, str]],
    content_type: str | None,
    correlation: bytes | None,
    expiry: int | None,
) -> None:
    """A copy loses the retain flag and the response topic of the original (FWD-002, FWD-003)."""
    came = ReceivedMessage(
        source,
        b"x",
        retain=True,
        content_type=content_type,
        properties=tuple(user),
        correlation=correlation,
        response_topic="answers/here",
        expiry_s=expiry,
    )
    kept = [pair for pair in user if pair[0] != "source-topic"]
    assert forwarded_copy(came, "all") == Publish(
        "all",
        b"x",
        expiry_s=expiry,
        content_type=content_type,
        correlation=correlation,
        properties=(*kept, ("source-topic", source)),
    )


def test_table_returns_targets_of_all_matching_rules_in_order() -> None:
    plan = ForwardingTable([("a/+", "x"), ("a/+", "y"), ("b/#", "x")])
    assert plan.sources == ("a/+", "b/#")
    assert plan.targets("a/1") == ("x", "y")
    assert plan.targets("b") == ("x",)
    assert plan.targets("b/1/2") == ("x",)
    assert plan.targets("c") == ()
    assert plan.targets("a/1") == ("x", "y")
    assert ForwardingTable().targets("a") == ()


def test_topic_cache_is_bounded(monkeypatch: Any) -> None:
    monkeypatch.setattr(forwarding, "_CACHED_TOPICS", 3)
    plan = ForwardingTable([("a/+", "x")])
    for _ in range(2):
        for i in range(10):
            assert plan.targets(f"a/{i}") == ("x",)
            assert len(plan._known) <= 3


def test_long_topics_are_not_cached() -> None:
    """Regression: publishers choose the topic, and 10,000 long topics used 1 GB."""
    plan = ForwardingTable([("in/+/out", "all")])
    tracemalloc.start()
    try:
        assert all(plan.targets(f"in/{n}{'x' * 60_000}/out") == ("all",) for n in range(100))
        assert tracemalloc.get_traced_memory()[0] < 100_000
    finally:
        tracemalloc.stop()
