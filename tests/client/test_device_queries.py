"""Which devices receive a query about their table, and how long they get to answer."""

from types import SimpleNamespace
from unittest.mock import Mock

import pytest
from roost.client.tabular import device_queries
from roost.protocol.task.state import TaskStatus


@pytest.mark.parametrize(
    ("state", "wait_s"), [(TaskStatus.DISPATCHED, 150), (TaskStatus.QUEUED, 30)]
)
def test_a_device_that_has_received_a_query_gets_time_to_merge_its_rows(monkeypatch, state, wait_s):
    """Regression: the client gave up after 30 s, although a merge may take 120 s."""
    wire = Mock(**{"next.side_effect": [Mock(), None]})

    def decode(*_):
        return SimpleNamespace(task_id=wire.publish.call_args.args[1].task_id, state=state)

    monkeypatch.setattr(device_queries, "list_retained", lambda *_: [])
    monkeypatch.setattr(device_queries, "decode_received", decode)
    monkeypatch.setattr(device_queries, "time", SimpleNamespace(monotonic=lambda: 0.0))
    replies = device_queries.query_devices(wire, device_queries.TableQuery.DESCRIBE, "t", ["a"], 30)
    assert wire.next.call_args.args == (wait_s,)
    assert wire.publish.call_args.args[1].deadline_s == 150
    assert replies.problems == {"a": f"no response within {wait_s} s"}
