"""Servers publish heartbeats, from which another server learns of their silence and their disks."""

import shutil
from types import SimpleNamespace
from unittest.mock import Mock

import pytest
from roost.chassis.early_exits import EarlyExitCounter
from roost.chassis.heartbeats import HeartbeatSender, HeartbeatWatcher
from roost.chassis.received_message import ReceivedMessage
from roost.chassis.storage.disk_status import read_disk_status
from roost.wire.service_messages import HEARTBEAT, DiskStatus, EarlyExits, Heartbeat

ROOMY = DiskStatus(id="here")


def full(id_, cause=None):
    return DiskStatus(id=id_, symptom="is nearly full", cause=cause or f"{id_} has 1 MB")


class _Manager:
    """A watcher with a clock, on a broker that retains a heartbeat of the server `store`."""

    def __init__(self, listed=None):
        self.at, session = 1000.0, Mock()
        context = SimpleNamespace(session=session, clock=lambda: self.at)
        self.watcher = HeartbeatWatcher(context, "manager", listed)
        self._handler = session.subscribe.call_args.args[1]
        self.receive("store", retain=True)

    def receive(self, name, *, retain=False, payload=None, **fields):
        payload = Heartbeat(**fields).encode() if payload is None else payload
        self._handler(ReceivedMessage(HEARTBEAT.format(service=name), payload, retain), None)

    def run(self, seconds, **disks):
        """Let time pass, in which the manager and the named servers publish heartbeats."""
        for _ in range(seconds // 3):
            self.at += 3
            for name, disk in {"manager": None, **disks}.items():
                self.receive(name, disk=disk)
        return self

    def silent(self):
        faults = self.watcher.find_silent_servers(self.at, "Start it")
        return [fault.subject + "?" * fault.is_unproven for fault in faults]

    def disks(self, own=ROOMY):
        return sorted(f.subject + "?" * f.is_unproven for f in self.watcher.find_disk_faults(own))


def test_a_server_is_down_after_a_minute_of_silence_until_its_next_heartbeat():
    """WIRE-111."""
    manager = _Manager().run(6, store=None)
    assert manager.run(57).silent() == []
    assert manager.run(3).silent() == ["store"]
    manager.receive("store", retain=True)
    assert manager.silent() == ["store"]
    assert manager.run(3, store=None).silent() == []


def test_a_restarted_watcher_neither_opens_nor_clears_the_problem_early():
    """WIRE-111."""
    assert _Manager().run(30).silent() == ["store?"]
    assert _Manager().run(66).silent() == ["store"]


def test_time_without_the_watchers_own_heartbeats_does_not_count():
    """WIRE-111. The watcher was suspended or disconnected, or its ACL lacks the topic."""
    manager = _Manager(["store", "other"]).run(6, store=None)
    manager.at += 86_400
    assert manager.run(30).silent() == ["other?"]


def test_removed_and_unlisted_servers_are_not_missed():
    """WIRE-112."""
    assert _Manager(["other"]).run(66).silent() == ["other"]
    for message in ({"removed": True}, {"payload": b""}):
        learned, listed = _Manager(), _Manager(["store"])
        for manager in (learned, listed):
            manager.receive("store", **message)
        assert (learned.run(66).silent(), listed.run(66).silent()) == ([], ["store"])


def test_a_server_that_returns_gets_a_minute_to_catch_up():
    manager = _Manager().run(6, store=None)
    history = [manager.watcher.was_silent("store"), manager.run(15).watcher.was_silent("store")]
    history += [manager.run(45, store=None).watcher.was_silent("store") for _ in range(2)]
    assert history == [False, True, True, False]
    assert not manager.watcher.was_silent("unknown")


@pytest.mark.parametrize(
    ("count", "for_s", "expected"), [(5, 60, "store"), (4, 200, "store?"), (9, 59, "store?")]
)
def test_a_crash_loop_needs_five_early_exits_over_a_minute(count, for_s, expected):
    """WIRE-115. Fewer keep an open problem open, and so does a retained heartbeat."""
    manager, exits = _Manager(), EarlyExits(count=count, for_s=for_s)
    manager.receive("store", retain=True, early_exits=exits)
    assert manager.silent() == ["store?"]
    manager.receive("store", early_exits=exits)
    assert (manager.silent(), manager.watcher.was_silent("store")) == ([expected], True)
    assert manager.run(3, store=None).silent() == []


def test_early_exits_are_counted_until_the_server_stays_up(tmp_path):
    """WIRE-115. A start long after the last one begins a new count."""
    clock = Mock()

    def start(at, folder=tmp_path):
        clock.return_value = at
        return EarlyExitCounter(folder, clock)

    assert start(0).check() is None
    start(30)
    counter = start(70)
    assert counter.check() == EarlyExits(count=2, for_s=70)
    clock.return_value = 130
    assert counter.check() is None
    assert [start(at).check() for at in (140, 2000, 1000)] == [None] * 3
    (tmp_path / "file").touch()
    assert start(1001, tmp_path / "file").check() is None


def test_a_disk_is_one_problem_however_many_servers_share_it():
    """WIRE-113."""
    manager = _Manager().run(3, store=full("here"), a=full("there"), b=full("there", "other"))
    assert manager.disks() == manager.disks(full("here")) == ["disk", "disk of a"]
    assert manager.run(66, store=ROOMY, b=full("there")).disks() == ["disk of a"]
    assert manager.run(66, store=ROOMY).disks() == ["disk of a?"]
    assert manager.run(3, b=DiskStatus(id="there")).disks() == []
    database = "PostgreSQL is read-only"
    assert manager.run(3, a=full("there", database)).disks(full("here", database)) == ["disk"]


def test_a_disk_has_a_fault_when_it_is_nearly_full_or_unwritable(tmp_path, monkeypatch):
    def read(free_mb, error=None, folder=tmp_path):
        disk = SimpleNamespace(free=free_mb * 2**20, total=2**35)
        monkeypatch.setattr(shutil, "disk_usage", lambda _folder: disk)
        return read_disk_status(folder, error)

    assert (read(600).symptom, read(400).symptom) == (None, "is nearly full")
    assert read(600, "no inodes are left").symptom == "cannot be written"
    assert read(600, folder=tmp_path / "missing").symptom == "cannot be written"
    assert read(600).id == read(400, folder=tmp_path.parent).id


@pytest.mark.parametrize("is_optional", [False, True])
@pytest.mark.parametrize("is_requested", [False, True])
def test_only_an_optional_server_that_is_stopped_on_request_is_removed(is_optional, is_requested):
    """WIRE-110, WIRE-112."""
    sent = []

    def publish(message, done):
        sent.append(message)
        done(None)

    session = Mock(connected=False, publish=publish)
    context = SimpleNamespace(session=session, is_stop_requested=lambda: is_requested)
    sender = HeartbeatSender(context, "store", is_optional=is_optional)
    sender.send()
    session.connected = True
    sender.send()
    sender.stop()
    sender.send()
    removals = [Heartbeat.decode(message.payload).removed for message in sent if message.retain]
    assert removals == [None, *[True] * (is_optional and is_requested)]
