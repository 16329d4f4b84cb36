"""Lines of the log stay whole."""

import io
import subprocess
import sys
from pathlib import Path

import pytest
from roost.chassis import logs
from roost.chassis.logs import _StandardError


class Recorded(io.StringIO):
    """Standard error that remembers each write: between two, another thread can write."""

    def __init__(self) -> None:
        super().__init__()
        self.writes: list[str] = []

    def write(self, text: str) -> int:
        """Take note."""
        self.writes.append(text)
        return super().write(text)


def test_log_line_and_newline_are_written_in_a_single_call(monkeypatch: pytest.MonkeyPatch) -> None:
    """Concurrent threads must not interleave JSON lines."""
    err = Recorded()
    monkeypatch.setattr("sys.stderr", err)
    _StandardError().msg('{"event": "thing.done"}')
    assert err.writes == ['{"event": "thing.done"}\n']


def test_log_file_is_bounded_and_keeps_the_latest_lines(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A failure to write the file is ignored."""
    monkeypatch.setattr("sys.stderr", io.StringIO())
    monkeypatch.setattr(logs, "_kept", None)
    file = tmp_path / logs.LAST_LOG_FILE
    logs.copy_logs_to(tmp_path / "no folder" / logs.LAST_LOG_FILE)
    _StandardError().msg("lost")
    logs.copy_logs_to(file)
    for number in range(3000):
        _StandardError().msg(f"line {number:040}")
    kept = file.read_text().splitlines()
    assert kept[-1].endswith("2999")
    assert file.stat().st_size < 70_000


@pytest.mark.system
def test_quiet_process_imports_structlog_only_for_its_first_error() -> None:
    script = (
        "import sys; from roost.chassis import logs; logs.log_only_errors(); "
        "log = logs.get_logger(device='pump'); log.warning('early.warned'); "
        "print('structlog' in sys.modules); log.error('disk.failed'); log.warning('late.warned')"
    )
    run = subprocess.run([sys.executable, "-c", script], capture_output=True, text=True, check=True)
    (line,) = run.stderr.splitlines()
    assert (run.stdout, "disk.failed" in line, "pump" in line) == ("False\n", True, True)
