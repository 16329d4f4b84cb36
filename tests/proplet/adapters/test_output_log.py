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
from tests.support.waiting import DEADLINE_S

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


def test_log_survives_restart_and_filters_by_time_and_task(device: Device) -> None:
    """TASK-210."""
    device.prints("first\n")
    device.at += 3600
    device.prints("second\nthird", task="group:p1")
    device.log.close()
    device.start()
    assert device.said() == ["first", "second", "third"]
    assert device.said(since_s=60.0) == ["second", "third"]
    assert device.said(task_id="group") == ["second", "third"]


def test_log_reports_possible_gap_after_proplet_is_killed(device: Device) -> None:
    """Lines are buffered before writing, to limit SD card wear (TASK-211)."""
    device.prints("written\n")
    device.log.flush()
    device.prints("lost\n")
    device.start()
    assert device.said() == ["written", "up to 60 s of output are missing: this proplet was killed"]


def test_truncated_log_file_returns_its_intact_lines(device: Device) -> None:
    """A power loss can truncate the last write."""
    device.prints("one\n")
    device.log.flush()
    device.prints("two\n" * 100)
    device.log.close()
    (file,) = device.folder.glob("*.gz")
    file.write_bytes(file.read_bytes()[:-10])
    assert device.said()[0] == "one"


def test_oldest_lines_are_deleted_at_the_size_limit(
    device: Device, monkeypatch: pytest.MonkeyPatch
) -> None:
    """TASK-210."""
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


def test_output_over_the_rate_limit_is_dropped_and_reported(device: Device) -> None:
    """A flood would evict other tasks' output and wear out the SD card (TASK-211)."""
    line = "x" * 1000 + "\n"
    device.prints(line * (MAX_BYTES_PER_MINUTE // 1000 + 5))
    device.at += 61
    device.prints("calm again\n")
    said = device.said()
    assert "lines are missing: output exceeded the log's rate limit" in said[-2]
    assert said[-1] == "calm again"


def test_lines_lost_to_write_errors_are_reported_as_a_disk_failure(device: Device) -> None:
    """Regression: the rate limit was blamed, and each retry counted as a line."""
    device.folder.touch()
    device.prints("a\nb\n")
    for _ in range(3):
        device.log.flush()
    device.folder.unlink()
    device.prints("c\n")
    assert device.said() == ["2 lines are missing: they could not be written to disk", "c"]


def test_zero_size_limit_disables_the_log(tmp_path: Path) -> None:
    """The owner sets this with `ROOST_LOG_MB=0` (TASK-210)."""
    device = Device(tmp_path / "printed", most=0)
    device.prints("x\n")
    assert device.said() == []
    assert not device.folder.exists()


def test_log_requests_are_paginated(device: Device, monkeypatch: pytest.MonkeyPatch) -> None:
    """TASK-212."""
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
        page = LogPage.decode(heard.get(timeout=DEADLINE_S))
        assert [line.text for line in page.lines] == wanted
        after = page.next
    assert after is None
    broker.route(Publish(LOG.format(proplet_id="p"), b"{}"))
    requests.stop()


def test_truncated_line_is_marked(tmp_path: Path) -> None:
    device, full = Device(tmp_path), "x" * output_log.MAX_LINE_BYTES
    device.prints(f"{full}\n{full}y\n{full}z")
    assert device.said() == [full, f"{full} [truncated]", f"{full} [truncated]"]
