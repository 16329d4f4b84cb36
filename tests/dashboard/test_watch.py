"""The read model stays true over lost connections, and with a broker that keeps things back."""

import logging
import socket
from dataclasses import replace
from functools import partial

import httpx
import pytest
from roost.chassis.received_message import ReceivedMessage
from roost.dashboard.adapters.deferring_lock import MAX_DEFERRED, DeferringLock
from roost.dashboard.adapters.http_server import WebServer

from tests.support.waiting import DEADLINE_S

from .conftest import NAME, DashboardHarness
from .messages import experiment, presence, round_outcome, task, telemetry


def sweep(harness: DashboardHarness, times: int) -> None:
    """Let time pass."""
    for _ in range(times):
        harness.time += 10.0
        harness.watch.resync_retained()


def test_topics_deleted_while_disconnected_are_removed_after_reconnect(
    harness: DashboardHarness,
) -> None:
    """The broker sends no later notification of the deletion (API-003)."""
    harness.publish(task("old"), task("kept"))
    sweep(harness, 2)
    harness.session.drop()
    sweep(harness, 20)
    del harness.broker.retained["tasks/old/state"]
    assert harness.get("tasks")["total"] == 2
    harness.session.start()
    harness.publish(task("new"))
    sweep(harness, 8)
    assert {each["task_id"] for each in harness.get("tasks")["items"]} == {"kept", "new"}


def test_topics_omitted_from_a_wildcard_are_requested_by_name(harness: DashboardHarness) -> None:
    """Some brokers cap a wildcard at 100 messages, but deliver each topic by name."""
    hidden: list[ReceivedMessage] = [
        presence("p"),
        round_outcome("e:0001"),
        round_outcome("e:0002"),
    ]
    harness.session.stop()
    harness.publish(*hidden)
    held_back = {each.topic: harness.broker.retained.pop(each.topic) for each in hidden}
    harness.session.start()
    harness.publish(telemetry("p", load=1.0), experiment("e", done=2))
    sweep(harness, 1)
    harness.broker.retained.update(held_back)
    sweep(harness, 1)
    assert harness.get("proplets")["total"] == 1
    assert [each["round_id"] for each in harness.get("rounds")["items"]] == ["e:0002", "e:0001"]


def test_deferred_message_keeps_its_arrival_time(harness: DashboardHarness) -> None:
    """Without a listener, a message is applied only before the next read."""
    arrived_at = harness.time
    harness.publish(task("t"))
    harness.time += 5.0
    with harness.watch.lock_for_reading() as site:
        assert site.retained["tasks/t/state"].at == arrived_at


def test_deferred_writes_are_bounded_and_run_in_order() -> None:
    """A dashboard that nobody reads must not accumulate messages."""
    lock, written = DeferringLock(), []
    for number in range(MAX_DEFERRED + 1):
        lock.defer(partial(written.append, number))
    assert written == list(range(MAX_DEFERRED))


def test_failed_deferred_write_releases_the_lock() -> None:
    """The later writes still run."""
    lock, written = DeferringLock(), []
    lock.defer(written.pop)
    lock.defer(partial(written.append, 1))
    with pytest.raises(IndexError):
        lock.run_deferred()
    with lock:
        assert written == [1]


def test_listeners_are_notified_once_per_disconnect_and_reconnect(
    harness: DashboardHarness,
) -> None:
    """API-011."""
    heard: list[bool] = []
    harness.watch.check_connection()
    ignore = harness.watch.add_change_listener(lambda: heard.append(harness.watch.connected))
    harness.session.drop()
    harness.watch.check_connection()
    harness.watch.check_connection()
    harness.session.start()
    harness.watch.check_connection()
    ignore()
    assert heard == [False, True]


def test_wait_for_retained_succeeds_only_when_its_marker_returns(
    harness: DashboardHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Regression: a freshly started dashboard listed no devices."""
    assert harness.watch.wait_for_retained()
    own, _ = [
        m for m in harness.broker.published if m.topic.startswith("replies/") and not m.retain
    ]
    monkeypatch.setattr("roost.dashboard.adapters.live_read_model._RETAINED_TIMEOUT_S", 0.0)
    # The broker has not come to ours yet; what another program of this user says is not ours.
    monkeypatch.setattr(
        harness.session,
        "publish",
        lambda _ours, _done=None: harness.broker.route(replace(own, payload=b"other")),
    )
    assert not harness.watch.wait_for_retained()
    harness.session.drop()
    assert not harness.watch.wait_for_retained()


def test_shutdown_ends_open_event_streams_without_an_error(
    harness: DashboardHarness, caplog: pytest.LogCaptureFixture
) -> None:
    listening = socket.create_server(("127.0.0.1", 0))
    server = WebServer(harness.app, listening, lambda: None)
    server.start()
    url = f"http://127.0.0.1:{listening.getsockname()[1]}/api/v1/events"
    with httpx.stream("GET", url, headers={"Host": NAME}, timeout=DEADLINE_S) as response:
        chunks = response.iter_bytes()
        next(chunks)
        server.stop()
        with pytest.raises(httpx.TransportError):
            list(chunks)
    assert [record for record in caplog.records if record.levelno >= logging.WARNING] == []


def test_server_responds_only_after_retained_state_is_loaded(harness: DashboardHarness) -> None:
    """API-002."""
    listening = socket.create_server(("127.0.0.1", 0))
    server = WebServer(harness.app, listening, lambda: harness.publish(presence("p")))
    server.start()
    try:
        url = f"http://127.0.0.1:{listening.getsockname()[1]}/api/v1/proplets"
        assert httpx.get(url, headers={"Host": NAME}, timeout=DEADLINE_S).json()["total"] == 1
    finally:
        server.stop()
