"""Sessions on brokers that reorder retained messages, count unsubscriptions or limit packets."""

import pytest
from hypothesis import given
from hypothesis import strategies as st
from paho.mqtt.subscribeoptions import SubscribeOptions
from roost.chassis.effects import Publish
from roost.chassis.mqtt.incoming import FILTERS_PER_PACKET
from roost.chassis.mqtt.session_base import SessionBase
from roost.chassis.packet_sizes import packet_size
from roost.chassis.received_message import ReceivedMessage
from roost.wire.blob import CHUNK_BYTES, INLINE_LIMIT, MIN_PACKET_BYTES, chunk_size, inline_limit


class CountingSession(SessionBase):
    """A session on a broker that, like ejabberd, counts every SUBSCRIBE and UNSUBSCRIBE."""

    def __init__(self) -> None:
        super().__init__(self._on_subscribe, self._on_unsubscribe)
        self.held: set[str] = set()
        self.subscribes = 0

    def _on_subscribe(self, filters: list[tuple[str, SubscribeOptions]]) -> None:
        assert 0 < len(filters) <= FILTERS_PER_PACKET
        self.subscribes += 1
        self.held.update(name for name, _ in filters)

    def _on_unsubscribe(self, names: list[str]) -> None:
        assert 0 < len(names) <= FILTERS_PER_PACKET
        assert self.held.issuperset(names), "this would cancel another client's subscription"
        self.held.difference_update(names)

    def reconnect(self) -> None:
        """Connect to a broker that has lost the session."""
        self._subscriptions.closed()
        self.held.clear()
        self._resubscribe()

    def accepts(self, payload: bytes, *, retain: bool, topic: str = "a/1") -> bool:
        """Return whether a message would reach its handler."""
        return not self._subscriptions.is_stale(ReceivedMessage(topic, payload, retain=retain))


def ignore(*_args: object) -> None:
    """Handle no message."""


NAMES = st.lists(st.sampled_from("abcdefghijkl"), unique=True, min_size=1)


@given(st.lists(st.tuples(st.sampled_from(["add", "remove", "stray", "reconnect"]), NAMES)))
def test_only_subscribed_filters_are_unsubscribed(steps: list[tuple[str, list[str]]]) -> None:
    """Regression: on ejabberd, a command cancelled the services' subscriptions (WIRE-027)."""
    session = CountingSession()
    session.reconnect()
    for action, names in steps:
        if action == "add":
            session.subscribe(names, ignore)
        elif action == "remove":
            session.unsubscribe(names)
        elif action == "stray":
            session._subscriptions.unsubscribe_stray(names[0])
        else:
            session.reconnect()


def test_an_overtaken_retained_message_is_dropped() -> None:
    """A copy of the latest message, or one from a later subscription, is accepted (WIRE-026)."""
    session = CountingSession()
    session.subscribe("a/+", ignore)
    session.reconnect()
    assert session.accepts(b"offline", retain=True)
    assert session.accepts(b"online", retain=False)
    assert not session.accepts(b"offline", retain=True)
    assert session.accepts(b"online", retain=True)
    session.subscribe("a/#", ignore)
    assert session.accepts(b"newer", retain=True)
    assert session.accepts(b"online", retain=False)
    session.reconnect()
    assert session.accepts(b"offline", retain=True)


def test_retained_state_lost_to_a_full_queue_is_requested_again() -> None:
    """The second copy counts, unless a live message has arrived since the request (WIRE-026)."""
    session, topics = CountingSession(), ("a/1", "a/2", "a/3")
    session.subscribe("a/+", ignore)
    for connection in (1, 2):
        session.reconnect()
        assert all(session.accepts(b"queued", retain=False, topic=topic) for topic in topics)
        assert not session.accepts(b"newer", retain=True)
        assert session.accepts(b"newest", retain=False, topic="a/3")
        assert not any(session.accepts(b"newer", retain=True, topic=topic) for topic in topics[1:])
        second = [session.accepts(b"newer", retain=True, topic=topic) for topic in topics]
        assert second == [True, True, False]
        assert session.subscribes == 2 * connection


@pytest.mark.parametrize("option", ["as_published", "once"])
def test_requests_and_forwarded_messages_are_never_dropped(option: str) -> None:
    """They are not states, so a later one does not replace an earlier one (WIRE-026)."""
    session = CountingSession()
    session.subscribe("a/+", ignore, **{option: True})
    session.reconnect()
    assert session.accepts(b"first", retain=False)
    assert session.accepts(b"second", retain=True)


@given(st.integers(MIN_PACKET_BYTES, 2**22), st.sampled_from([CHUNK_BYTES, INLINE_LIMIT]))
def test_payloads_fit_the_packet_limit(limit: int, preferred: int) -> None:
    """The limit holds with a long topic and the source topic that forwarding adds (BLOB-029)."""
    assert chunk_size(limit, preferred) <= min(preferred, inline_limit(limit))
    properties = (("source-topic", "s" * 500),)
    message = Publish("t" * 500, bytes(inline_limit(limit)), expiry_s=1, properties=properties)
    assert packet_size("prefix/", message) <= limit


@pytest.mark.parametrize("limit", [None, 2**20, 2**22])
def test_high_packet_limit_keeps_default_inline_and_chunk_sizes(limit: int | None) -> None:
    """Released clients then split a blob in the same way (BLOB-029)."""
    assert (inline_limit(limit), chunk_size(limit)) == (INLINE_LIMIT, CHUNK_BYTES)
