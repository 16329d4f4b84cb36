"""What a guest prints: a line that could not be reported is no progress."""

import pytest
from roost.proplet.guest.output_capture import (
    MAX_PROGRESS_BYTES,
    MAX_PROGRESS_DEPTH,
    parse_progress_line,
)
from roost.protocol.task.report import Report, ReportStatus


@pytest.mark.parametrize(
    "line",
    [
        b'{"a":"\\ud800"}',
        b'{"\\udfff":1}',
        b'{"a":' + b"[" * MAX_PROGRESS_DEPTH + b"]" * MAX_PROGRESS_DEPTH + b"}",
        b'{"a":' * 900 + b"1" + b"}" * 900,
        b'{"a":1e999}',
        b'{"a":NaN}',
        b'{"a":%s}' % (b"1" * 5000),
        b'{"a":"%s"}' % (b"x" * MAX_PROGRESS_BYTES),
        b'\xff{"a":1}',
        b'{"a":"\xff"}',
    ],
)
def test_unserializable_progress_line_is_ignored(line: bytes) -> None:
    """TASK-062."""
    assert parse_progress_line(line) is None


def test_progress_at_maximum_depth_round_trips() -> None:
    """TASK-062."""
    depth = MAX_PROGRESS_DEPTH - 1
    found = parse_progress_line(b' {"a":' + b"[" * depth + b"]" * depth + b"} ")
    assert found is not None
    report = Report(attempt=1, boot_id="b", status=ReportStatus.PROGRESS, progress=found)
    assert Report.decode(report.encode()) == report
