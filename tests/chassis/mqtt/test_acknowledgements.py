"""Acknowledgements leave in the order of arrival, whatever is finished first."""

import queue
import random
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st
from paho.mqtt.client import MQTTMessage
from roost.chassis.effects import Publish
from roost.chassis.mqtt.incoming import OrderedAcks
from roost.chassis.mqtt.session import Session
from roost.chassis.ports import AckToken
from roost.chassis.received_message import ReceivedMessage
from roost.chassis.settings import BrokerSettings

from tests.support.waiting import DEADLINE_S


@given(st.permutations(range(1, 9)), st.integers(0, 8))
def test_acks_are_sent_in_arrival_order_up_to_the_first_unfinished_message(
    finished: list[int], missing: int
) -> None:
    sent: list[int] = []
    acks = OrderedAcks(sent.append)
    acks.restart(1)
    for mid in range(1, 9):
        acks.record_arrival(mid)
    for mid in finished:
        if mid != missing:
            acks.finish(1, mid)
    assert sent == [mid for mid in range(1, 9) if not missing or mid < missing]


def test_reconnect_discards_pending_acks() -> None:
    sent: list[int] = []
    acks = OrderedAcks(sent.append)
    acks.restart(1)
    acks.record_arrival(5)
    acks.restart(2)
    acks.record_arrival(7)
    acks.finish(1, 5)
    acks.finish(2, 7)
    assert sent == [7]


def test_session_acks_in_arrival_order_on_a_real_broker(broker: Any) -> None:
    """Regression: the embedded broker disconnected on out-of-order acknowledgements."""
    session = Session(BrokerSettings(broker=broker.url), "one", rng=random.Random(1), clean=True)
    arrived: queue.SimpleQueue[AckToken] = queue.SimpleQueue()
    sent: list[int] = []

    def take(_received: ReceivedMessage, token: AckToken) -> None:
        arrived.put(token)

    session.subscribe("a", take)
    session.start()
    assert session.wait_connected(DEADLINE_S)
    session._client.ack = lambda mid, _qos: sent.append(mid)
    for _ in range(2):
        session.publish(Publish("a"))
    first, second = arrived.get(timeout=DEADLINE_S), arrived.get(timeout=DEADLINE_S)
    session.ack(second)
    assert sent == []
    session.ack(first)
    assert sent == [first.mid, second.mid]
    session.stop()


@pytest.mark.parametrize(("is_resent", "expected"), [(True, [1, 2, 3]), (False, [1, 2, 1, 2, 3])])
def test_repeated_pending_packet_ids_do_not_block_later_acks(
    is_resent: bool, expected: list[int]
) -> None:
    """A resent packet is ignored. One without the DUP flag is a new message, and is handled."""
    session = Session(BrokerSettings(), "one", rng=random.Random(1))
    tokens: list[AckToken] = []
    sent: list[int] = []
    session.subscribe("a", lambda _received, token: tokens.append(token))
    session._client.ack = lambda mid, _qos: sent.append(mid)
    for mid, dup in [(1, False), (2, False), (1, is_resent), (2, is_resent), (3, True)]:
        message = MQTTMessage(mid, b"a")
        message.qos, message.dup = 1, dup
        session.dispatch_message(message)
    for token in reversed(tokens):
        session.ack(token)
    assert sent == [token.mid for token in tokens] == expected
