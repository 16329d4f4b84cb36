"""Files that take minutes, beside orders that cannot wait for them."""

import threading
from concurrent.futures import ThreadPoolExecutor, as_completed
from itertools import islice

import pytest
from roost.client import models
from roost.client.errors import RoostError
from roost.client.tasks import Tasks
from roost.protocol.task.topics import CANCEL

from tests.support.waiting import DEADLINE_S

from .conftest import DashboardHarness
from .messages import task
from .test_actions import stub_responder

CLICKS = 20


@pytest.mark.parametrize(
    ("method", "path", "kind", "name"),
    [
        ("GET", "/api/v1/models/m/versions/1/file", models, "find_version"),
        ("POST", "/api/v1/tasks/t/output", Tasks, "output"),
    ],
)
def test_slow_downloads_do_not_block_other_requests(
    harness: DashboardHarness,
    monkeypatch: pytest.MonkeyPatch,
    method: str,
    path: str,
    kind: object,
    name: str,
) -> None:
    """Regression: after 16 clicks on large files nobody could cancel a task."""
    harness.publish(task("t"))
    stub_responder(harness, CANCEL.filter, lambda _: task("t", "cancelled"))
    sent = threading.Event()

    def comes_late(*_: object) -> None:
        sent.wait(DEADLINE_S)
        raise RoostError("the device is gone")

    monkeypatch.setattr(kind, name, comes_late)
    with ThreadPoolExecutor(CLICKS) as pool:
        clicks = [pool.submit(harness.call, method, path, json={}) for _ in range(CLICKS)]
        refused = [each.result() for each in islice(as_completed(clicks, DEADLINE_S), 4)]
        cancelled = harness.call("POST", "/api/v1/tasks/t/cancel", json={"reason": "enough"})
        sent.set()
    assert {each.status_code for each in refused} == {503}
    assert "downloads" in refused[0].json()["detail"]
    assert cancelled.status_code < 300, cancelled.text
