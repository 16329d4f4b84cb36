"""What a task prints goes to who follows it, as it comes."""

import queue

import pytest
from roost.chassis.effects import Publish
from roost.proplet.adapters.logs import log_streaming
from roost.proplet.adapters.logs.log_streaming import LogStreamer
from roost.protocol.task.topics import FOLLOW, PRINTED

from tests.support.memory_broker import MemoryBroker


class Room:
    """A proplet that prints, and somebody who may follow; their clock stands still."""

    def __init__(self) -> None:
        self.broker, self.now = MemoryBroker(), 100.0
        self.session = self.broker.session()
        self.session.start()
        self.followers = LogStreamer(self.session, "p", lambda: self.now)
        self.followers.start()
        self.heard = queue.SimpleQueue[bytes]()
        listener = self.broker.session()
        listener.start()
        listener.subscribe(PRINTED.filter, lambda found, _token: self.heard.put(found.payload))

    def follow(self, task_id: str = "r:t") -> None:
        """Ask for what a task prints."""
        self.broker.route(Publish(FOLLOW.format(proplet_id="p", task_id=task_id)))

    def take(self) -> list[bytes]:
        """Return what came since the last time."""
        return [self.heard.get() for _ in range(self.heard.qsize())]


def test_follower_gets_the_tail_then_live_output_until_its_lease_expires() -> None:
    """TASK-180."""
    room = Room()
    with room.followers.stream_task("r:t") as told:
        for _ in range(9):
            told("stdout", b"x" * 999 + b"\n")
        assert room.take() == []
        room.follow()
        room.follow("another")
        told("stderr", b"oh")
        before, now = room.take()
        assert (len(before), now) == (4000, b"oh")
        room.now += log_streaming.FOLLOW_LEASE_S - 1
        room.follow()
        room.now += log_streaming.FOLLOW_LEASE_S
        told("stdout", b"still")
        room.now += 1
        told("stdout", b"nobody")
        assert room.take() == [b"still"]
        room.follow()
        assert room.take()[0].endswith(b"ohstillnobody")
    room.follow()
    assert room.take() == []


def test_output_beyond_the_unsent_limit_is_dropped(monkeypatch: pytest.MonkeyPatch) -> None:
    """TASK-180."""
    monkeypatch.setattr(log_streaming, "MAX_UNSENT", 2)
    room = Room()
    with room.followers.stream_task("r:t") as told:
        room.follow()
        room.session.drop()
        for letter in b"abcd":
            told("stdout", bytes([letter]))
        room.session.start()
        told("stdout", b"e")
    assert room.take() == [b"a", b"b", b"e"]
