"""A session recovers what its subscriptions missed (WIRE-083, WIRE-084)."""

from itertools import count
from unittest.mock import Mock

import pytest
from hypothesis import given
from hypothesis import strategies as st
from paho.mqtt.subscribeoptions import SubscribeOptions
from roost.chassis.mqtt.incoming import MAX_LINGERING, Subscriptions
from roost.chassis.mqtt.rereads import MAX_BYTES, MAX_TOPICS
from roost.chassis.received_message import ReceivedMessage

HANDLER = Mock()


class Client:
    """A connection's subscriptions with a manual clock, and a log of the packets sent."""

    def __init__(self, *, is_command=True):
        self.now, self.sent, self.unanswered, self._ids = 0.0, [], [], count(1)
        self.subscriptions = Subscriptions(self._subscribe, self._unsubscribe, lambda: self.now)
        if is_command:
            self.subscriptions.use_for_commands(lingers=True)
        self.subscriptions.opened()

    def _subscribe(self, filters):
        self.sent += [
            ("restore" if options.retainHandling else "read", name) for name, options in filters
        ]
        self.unanswered.append(next(self._ids))
        return self.unanswered[-1]

    def _unsubscribe(self, names):
        self.sent += [("unsubscribe", name) for name in names]
        return next(self._ids)

    def acknowledge(self):
        """Answer all SUBSCRIBE packets."""
        while self.unanswered:
            self.subscriptions.on_suback(self.unanswered.pop(0))

    def add(self, name, **options):
        """Subscribe, and receive the SUBACK."""
        self.subscriptions.add([name], HANDLER, SubscribeOptions(1, **options))
        self.acknowledge()

    def wait(self, seconds, *, is_answered=True):
        """Let time pass, and return the packets sent meanwhile."""
        self.sent = []
        for _ in range(seconds):
            self.now += 1
            self.subscriptions.tick()
            if is_answered:
                self.acknowledge()
        return self.sent

    def receive(self, topic, payload, *, retain):
        """Return a message as the handler would see it, or None."""
        return self.subscriptions.admit(ReceivedMessage(topic, payload, retain))


@pytest.mark.parametrize(("is_command", "rereads"), [(False, 2), (True, 65)])
def test_a_device_rereads_twice_and_a_command_keeps_rereading(is_command, rereads):
    client = Client(is_command=is_command)
    client.add("state")
    assert client.wait(3600) == [("restore", "state"), ("read", "state")] * rereads


@given(st.lists(st.sampled_from(["delivered", "lost", "reread", "lagging reread"]), max_size=15))
def test_the_handler_ends_with_the_latest_state_and_never_goes_back(steps):
    client, version = Client(), 0
    client.add("states/+")
    admitted = [client.receive("states/a", bytes([0]), retain=True)]
    for step in [*steps, "reread"]:
        if step.endswith("reread"):
            assert ("read", "states/+") in client.wait(60)
        stored = bytes([version])
        version += step != "reread"
        if step in ("delivered", "lagging reread"):
            admitted.append(client.receive("states/a", bytes([version]), retain=False))
        if step.endswith("reread"):
            admitted.append(client.receive("states/a", stored, retain=True))
    versions = [message.payload[0] for message in admitted if message]
    assert versions == sorted({*versions, version})
    assert not any(message.retain for message in admitted[1:] if message)


def test_a_message_that_is_crossing_a_slow_link_is_not_requested_again():
    client = Client()
    client.add("model")
    assert client.wait(100, is_answered=False) == [("restore", "model")]
    client.receive("model", b"weights", retain=True)
    client.acknowledge()
    assert client.sent == [("restore", "model")]


def test_a_received_chunk_and_a_refused_filter_are_not_repeated():
    client = Client()
    client.add("blobs/operator/digest/0")
    client.receive("blobs/operator/digest/0", b"chunk", retain=True)
    client.subscriptions.add(["secret"], HANDLER, SubscribeOptions(1))
    client.subscriptions.on_suback(client.unanswered.pop(), ["secret"])
    assert client.wait(100) == []


@pytest.mark.parametrize(("topics", "size"), [(MAX_TOPICS + 1, 1), (1, MAX_BYTES + 1)])
def test_a_large_state_is_not_reread(topics, size):
    client = Client()
    client.add("states/+")
    assert all(client.receive(f"states/{n}", bytes(size), retain=True) for n in range(topics))
    assert set(client.wait(100)) == {("restore", "states/+")}


def test_no_reread_reaches_a_subscription_to_requests_or_events():
    client = Client()
    client.add("requests", retainAsPublished=True)
    client.add("states/a", retainHandling=2)
    client.add("states/+")
    assert {action for action, _ in client.wait(100)} == {"restore"}


@pytest.mark.parametrize("name", ["states/a", "states/+"])
def test_a_new_subscription_receives_a_state_that_was_seen_before(name):
    client = Client()
    client.add("states/a")
    client.receive("states/a", b"1", retain=True)
    client.wait(1)
    assert client.receive("states/a", b"1", retain=True) is None
    client.add(name)
    assert client.receive("states/a", b"1", retain=True).retain


def test_a_command_keeps_a_subscription_that_it_needs_again():
    client = Client()
    for _ in range(2):
        client.add("state")
        client.subscriptions.remove(["state"])
    assert client.sent == [("read", "state")] * 2
    assert client.wait(100) == [("unsubscribe", "state")]


def test_few_filters_linger_and_none_that_overlaps_a_filter_in_use():
    client = Client()
    names = [f"states/{n}" for n in range(MAX_LINGERING + 1)]
    for name in names:
        client.add(name)
        client.subscriptions.remove([name])
    assert client.sent[len(names) :] == [("unsubscribe", names[0])]
    client.add("states/+")
    assert [name for action, name in client.sent if action == "unsubscribe"] == names


def test_a_temporarily_failed_subscription_is_retried_with_backoff():
    client = Client(is_command=False)
    client.subscriptions.add(["state", "denied", "removed"], HANDLER, SubscribeOptions(1))
    client.subscriptions.remove(["removed"])
    for delay_s in (1, 2, 4):
        client.subscriptions.on_suback(client.unanswered.pop(), ["denied"], ["state", "removed"])
        assert client.wait(delay_s - 1) == []
        assert client.wait(1, is_answered=False) == [("read", "state")]
    assert client.wait(3600) == [("restore", "state"), ("read", "state")] * 2
