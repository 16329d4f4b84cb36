"""Each alert channel has its own queue, which survives a crash."""

import errno
import threading
from concurrent.futures import ThreadPoolExecutor
from queue import Queue
from unittest.mock import patch

import pytest
from roost.chassis.alerts import dispatcher, queues
from roost.chassis.alerts.channels import Channel
from roost.chassis.alerts.dispatcher import REPLAY_WINDOW_S, AlertDispatcher
from roost.chassis.alerts.settings import AlertSettings
from roost.wire.service_messages import MAX_FAILING_S

from tests.support.alerts import AlertService
from tests.support.waiting import DEADLINE_S, wait_until


@pytest.fixture
def service(tmp_path):
    return AlertService(tmp_path, "a", "b")


def test_a_hanging_channel_delays_no_other(tmp_path):
    """WIRE-120."""
    release, received = threading.Event(), Queue()
    channels = [Channel("a", "a", lambda _text: release.wait()), Channel("b", "b", received.put)]
    alerts = AlertDispatcher(AlertSettings(state_dir=tmp_path), lambda: 0.0, channels)
    alerts.start()
    try:
        for text in ("one", "two"):
            alerts.send(text)
            assert received.get(timeout=DEADLINE_S) == text
    finally:
        release.set()
        alerts.stop()


def test_a_crash_neither_loses_nor_repeats_an_alert(service):
    """WIRE-121."""
    service.broken = {"a"}
    service.send("one", "two")
    service.restart()
    assert [channel.name for channel in service.alerts.failing_channels()] == ["a"]
    service.broken = set()
    service.send("two")  # The journal had not recorded that it was queued.
    assert service.received == {"a": ["one", "two"], "b": ["one", "two"]}
    assert service.alerts.failing_channels() == ()


def test_an_alert_that_really_recurs_is_sent_again(service):
    service.send("one", "one")
    service.at += REPLAY_WINDOW_S
    service.alerts.tidy()
    service.restart()
    service.send("one")
    assert service.received["a"] == ["one"] * 3


def test_a_full_queue_keeps_the_newest_and_reports_the_rest(service, monkeypatch):
    """WIRE-120."""
    monkeypatch.setattr(queues, "MAX_QUEUED", 3)
    service.broken = {"a"}
    service.send(*"12345")
    service.broken = set()
    service.send()
    *texts, notice = service.received["a"]
    assert (texts, service.received["b"]) == ([*"145"], [*"12345"])
    assert "missed 2 " in notice


def test_a_quiet_site_detects_a_repair_after_its_alerts_have_expired(service):
    service.broken = {"a"}
    service.send("one")
    for _ in range(8):
        service.at += queues.RETRY_PERIOD_S
        service.send()
    (failing,) = service.alerts.failing_channels()
    assert failing.for_s == MAX_FAILING_S
    service.broken = set()
    service.send()
    assert ["missed 1 " in text for text in service.received["a"]] == [True]
    assert service.alerts.failing_channels() == ()


@pytest.mark.parametrize(("names", "inherited"), [("bc", {"c": ["one"]}), ("b", {})])
def test_a_corrected_channel_gets_the_backlog_and_a_removed_one_is_forgotten(
    service, names, inherited
):
    """WIRE-121."""
    service.broken = {"a"}
    service.send("one")
    service.restart(*names)
    service.send()
    assert service.received == {"b": ["one"], **inherited}
    assert service.alerts.failing_channels() == ()


def test_alerts_need_no_disk_and_survive_a_damaged_file(service, tmp_path):
    """WIRE-104."""
    (tmp_path / dispatcher.FILE_NAME).write_text("{")
    service.restart()
    with patch.object(dispatcher, "write_atomic", side_effect=OSError(errno.ENOSPC, "full")):
        service.send("null\0and\udc80")
    assert service.received["a"] == ["null and?"]


@pytest.mark.parametrize("is_wanted", [True, False])
def test_information_can_be_silenced(tmp_path, is_wanted):
    service = AlertService(tmp_path, "a", alert_info=is_wanted)
    service.alerts.send("promoted", is_information=True)
    service.send("failed")
    assert service.received["a"] == ["promoted"] * is_wanted + ["failed"]


def test_with_a_standby_an_alert_stays_in_the_journal_until_a_channel_has_it(tmp_path):
    """WIRE-121."""
    service = AlertService(tmp_path, "a", "b", store_url="postgresql://unused")
    service.broken = {"a"}
    with ThreadPoolExecutor() as pool:
        sent = pool.submit(service.alerts.send, "one")
        wait_until(lambda: service.send() or sent.done(), "the alert is sent")
    service.alerts.stop()
    with pytest.raises(InterruptedError):
        service.alerts.send("two")
    assert service.received == {"b": ["one"]}
