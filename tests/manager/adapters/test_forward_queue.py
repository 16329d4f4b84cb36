"""What waits to be forwarded: in order, and little of it in memory."""

import os
from pathlib import Path

import pytest
from roost.chassis.effects import Publish
from roost.manager.adapters import forward_queue
from roost.manager.adapters.forward_queue import ForwardQueue


def open_files(folder: Path) -> int:
    """Return how many files without a name this process has below a folder."""
    found = (os.path.realpath(each) for each in Path("/proc/self/fd").iterdir())
    return sum(path.startswith(str(folder)) for path in found)


@pytest.fixture(autouse=True)
def _small(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(forward_queue, "MEMORY_BYTES", 5_000)
    monkeypatch.setattr(forward_queue, "FILE_BYTES", 10_000)


def message(number: int) -> Publish:
    """Return a message that no other one equals; every third one is small."""
    size = 10 if number % 3 == 0 else 2_000 + number
    return Publish("to", bytes([number]) * size, content_type=str(number))


def test_spilled_messages_return_in_order_and_leave_no_files(tmp_path: Path) -> None:
    waiting: ForwardQueue[int] = ForwardQueue(tmp_path)
    for number in range(20):
        waiting.put(message(number), number)
    assert open_files(tmp_path) > 1
    taken = [waiting.take() for _ in range(15)]
    for number in range(20, 40):
        waiting.put(message(number), number)
    taken += [waiting.take() for _ in range(len(waiting))]
    assert taken == [(message(number), number) for number in range(40)]
    assert open_files(tmp_path) == 0
    assert list(tmp_path.iterdir()) == []


def test_messages_stay_in_memory_if_spilling_fails(tmp_path: Path) -> None:
    waiting: ForwardQueue[int] = ForwardQueue(tmp_path / "gone")
    for number in range(10):
        waiting.put(message(number), number)
    assert [waiting.take()[0] for _ in range(10)] == [message(number) for number in range(10)]


def test_clear_empties_the_queue_and_closes_its_files(tmp_path: Path) -> None:
    """The broker redelivers the messages on the next connection."""
    waiting: ForwardQueue[int] = ForwardQueue(tmp_path)
    for number in range(20):
        waiting.put(message(number), number)
    waiting.clear()
    assert (len(waiting), open_files(tmp_path)) == (0, 0)
    waiting.put(message(1), 1)
    assert waiting.take() == (message(1), 1)
