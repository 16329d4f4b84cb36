"""What programs printed stays on the device: by time, within a bound, with its gaps."""

import queue
from dataclasses import dataclass, field
from pathlib import Path

import pytest
from roost.chassis.effects import Publish
from roost.proplet.adapters.logs import output_log
from roost.proplet.adapters.logs.log_requests import LogRequestHandler, read_page
from roost.proplet.adapters.logs.output_log import MAX_BYTES_PER_MINUTE, OutputLog
from roost.protocol.task.logs import LogPage, ReadLog
from roost.protocol.task.topics import LOG, LOGGED

from tests.support.memory_broker import MemoryBroker

MB = 1024 * 1024


@dataclass
class Device:
    """A device's log on a clock that a test sets."""

    folder: Path
    at: float = 1000.0
    most: int = 32 * MB
    log: OutputLog = field(init=False)

    def __post_init__(self) -> None:
        self.start()

    def start(self) -> None:
        """A new process."""
        self.log = OutputLog(self.folder, lambda: self.at, self.most)

    def prints(self, text: str, task: str = "t") -> None:
        """A task prints something."""
        with self.log.capture(task, lambda _stream, _chunk: None) as take:
            take("stdout", text.encode())

    def said(self, **wish: object) -> list[str]:
        """The texts of all pages."""
        found: list[str] = []
        page = LogPage(request_id="r", next="")
        while page.next is not None:
            fields = {**wish, "after": page.next or None}
            page = read_page(
                self.log, ReadLog.model_validate({"request_id": "r", **fields}), self.at
            )
            found += [line.text for line in page.lines]
        return found


@pytest.fixture
def device(tmp_path: Path) -> Device:
    """A device."""
    return Device(tmp_path / "printed")


def test_it_is_there_tomorrow(device: Device) -> None:
    """After a restart as well, by time and by task (TASK-210)."""
    device.prints("first\n")
    device.at += 3600
    device.prints("second\nthird", task="group:p1")
    device.log.close()
    device.start()
    assert device.said() == ["first", "second", "third"]
    assert device.said(since_s=60.0) == ["second", "third"]
    assert device.said(task_id="group") == ["second", "third"]


def test_a_killed_proplet_says_that_something_may_be_missing(device: Device) -> None:
    """Lines are gathered before they are written, since SD cards wear out (TASK-211)."""
    device.prints("written\n")
    device.log.flush()
    device.prints("lost\n")
    device.start()
    assert device.said() == ["written", "up to 60 s of output are missing: this proplet was killed"]


def test_a_file_that_was_cut_gives_what_it_has(device: Device) -> None:
    """A loss of power may leave half of what was written last."""
    device.prints("one\n")
    device.log.flush()
    device.prints("two\n" * 100)
    device.log.close()
    (file,) = device.folder.glob("*.gz")
    file.write_bytes(file.read_bytes()[:-10])
    assert device.said()[0] == "one"


def test_the_oldest_goes(device: Device, monkeypatch: pytest.MonkeyPatch) -> None:
    """The disk's part is bounded, whatever programs print (TASK-210)."""
    monkeypatch.setattr(output_log, "FILE_BYTES", 1)
    device.most = 400
    device.start()
    for n in range(20):
        device.at += 1
        device.prints(f"line {n}\n")
        device.log.flush()
    said = device.said()
    assert said[-1] == "line 19"
    assert said[0] not in {"line 0", "line 1"}
    assert sum(file.stat().st_size for file in device.folder.glob("*.gz")) <= 400


def test_a_flood_is_told_and_not_kept(device: Device) -> None:
    """It would push out what others printed, and wear the card out (TASK-211)."""
    line = "x" * 1000 + "\n"
    device.prints(line * (MAX_BYTES_PER_MINUTE // 1000 + 5))
    device.at += 61
    device.prints("calm again\n")
    said = device.said()
    assert "lines are missing: output exceeded the log's rate limit" in said[-2]
    assert said[-1] == "calm again"


def test_a_disk_that_took_nothing_is_named(device: Device) -> None:
    """Regression: programs were blamed for printing too much, and each try counted as a line."""
    device.folder.touch()
    device.prints("a\nb\n")
    for _ in range(3):
        device.log.flush()
    device.folder.unlink()
    device.prints("c\n")
    assert device.said() == ["2 lines are missing: they could not be written to disk", "c"]


def test_nothing_is_kept_where_the_owner_says_so(tmp_path: Path) -> None:
    """`ROOST_LOG_MB=0` (TASK-210)."""
    device = Device(tmp_path / "printed", most=0)
    device.prints("x\n")
    assert device.said() == []
    assert not device.folder.exists()


def test_who_asks_gets_pages(device: Device, monkeypatch: pytest.MonkeyPatch) -> None:
    """Over the broker, one after the other (TASK-212)."""
    monkeypatch.setattr("roost.proplet.adapters.logs.log_requests.PAGE_LINES", 2)
    device.prints("a\nb\nc\n")
    broker, heard = MemoryBroker(), queue.SimpleQueue[bytes]()
    session, operator = broker.session(), broker.session()
    requests = LogRequestHandler(session, "p", device.log, lambda: device.at)
    operator.subscribe(LOGGED.filter, lambda found, _token: heard.put(found.payload))
    session.start()
    operator.start()
    requests.start()
    after = None
    for wanted in (["a", "b"], ["c"]):
        wish = ReadLog(request_id="r", after=after)
        broker.route(Publish(LOG.format(proplet_id="p"), wish.encode()))
        page = LogPage.decode(heard.get(timeout=30))
        assert [line.text for line in page.lines] == wanted
        after = page.next
    assert after is None
    broker.route(Publish(LOG.format(proplet_id="p"), b"{}"))
    requests.stop()
