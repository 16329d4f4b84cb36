"""Idle devices spread their heartbeats and reconnections over the announced period."""

from collections import Counter
from types import SimpleNamespace

import pytest
from roost.proplet.adapters.fleet_pace import PaceFollower

IDLE = {"period_s": 640, "on_power": True, "battery": 25}


def follower(name, payload=b'{"idle_period_s": 640}'):
    def subscribe(topic, handle):
        handle(SimpleNamespace(topic=topic, payload=payload), None)

    pace = PaceFollower(SimpleNamespace(subscribe=subscribe, ack=lambda _: None), name)
    pace.start()
    return pace


def test_fleet_is_spread_over_the_period():
    """TASK-261, TASK-263."""
    fleet = [follower(f"device-{n}") for n in range(1280)]
    beats = Counter(t for t in range(0, 1290, 10) for p in fleet if p.schedule.is_due(IDLE, t))
    assert (beats.pop(0), beats.total()) == (1280, 2 * 1280)
    assert max(beats.values()) < 40
    reconnections = Counter(pace.reconnect_delay_s // 10 for pace in fleet)
    assert sorted(reconnections) == list(range(16))


@pytest.mark.parametrize(
    "change", [{"on_power": False}, {"battery": 19}, {"trouble": "disk full"}, {"period_s": 10}]
)
def test_important_change_is_reported_immediately(change):
    schedule = follower("a").schedule
    samples = IDLE, IDLE | {"load": 0.1}, IDLE | change, IDLE | change
    due = [schedule.is_due(sample, 10 * n) for n, sample in enumerate(samples)]
    assert due == [True, False, True, "period_s" in change]


@pytest.mark.parametrize("payload", [b"", b"{", b'{"idle_period_s": 1e9}'])
def test_cleared_or_invalid_pace_leaves_the_default(payload):
    pace = follower("a", payload)
    assert all(pace.schedule.is_due({"period_s": 10}, now) for now in (0, 10, 20))
    assert pace.reconnect_delay_s == 0
