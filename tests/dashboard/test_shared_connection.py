"""The client library on the dashboard's connection."""

import pytest
from roost.chassis.received_message import ReceivedMessage
from roost.client import shared_connection
from roost.protocol.task.topics import KEYS

from .conftest import DashboardHarness


def test_a_topic_outside_the_cache_is_read_from_the_broker(
    harness: DashboardHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Regression: checking named partners' keys raised `ValueError`."""
    present, absent = (KEYS.format(proplet_id=name) for name in "pq")
    harness.publish(ReceivedMessage(present, b"keys"))
    with harness.watch.sharing.wire() as connection:
        message = connection.retained(present)
        assert message is not None
        assert message.payload == b"keys"
        monkeypatch.setattr(shared_connection, "_RETAINED_WAIT_S", 0.01)
        assert connection.retained(absent) is None
