"""Expiry and filter matching of the embedded broker's retained messages."""

import pytest
from roost.cli.broker.packet_fields import Message
from roost.cli.broker.relay import Relay
from roost.cli.broker.retained_store import SWEEP_INTERVAL_S, RetainedStore


def test_message_lasts_until_its_expiry() -> None:
    """Every read reports the remaining lifetime."""
    times = [0.0]
    store = RetainedStore(lambda: times[-1])
    store.put(Message("t", b"1", expiry_s=600))
    for now, remaining in ((10, [590]), (10, [590]), (599.5, [1]), (600, [])):
        times.append(now)
        assert [message.expiry_s for message in store.matching("t")] == remaining


def test_relay_frees_only_expired_messages() -> None:
    """A newer value does not inherit the deadline of the value that it replaced."""
    times = [0.0]
    with Relay(0, 0) as relay:
        store = relay.retained = RetainedStore(lambda: times[-1])
        for topic in ("expired", "replaced"):
            store.put(Message(topic, b"old", expiry_s=1))
        store.put(Message("replaced", b"new"))
        times.append(SWEEP_INTERVAL_S)
        relay.service_actions()
    assert (len(store), store.matching("#")) == (1, [Message("replaced", b"new")])


@pytest.mark.parametrize(
    ("topic_filter", "topics"),
    [("a", ["a"]), ("a/#", ["a", "a/b"]), ("+/b", ["a/b"]), ("+", ["a", "ab"]), ("b", [])],
)
def test_filter_selects_matching_topics(topic_filter: str, topics: list[str]) -> None:
    """A multi-level wildcard also matches its parent level."""
    store = RetainedStore(lambda: 0.0)
    for topic in ("a", "a/b", "ab"):
        store.put(Message(topic, b"1"))
    assert [message.topic for message in store.matching(topic_filter)] == topics
