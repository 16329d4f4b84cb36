"""A request records the same notes whether or not its caller listens."""

import pytest
from roost.client.requests.preparation_notices import (
    NoticeRecorder,
    progress_callback,
    report_devices,
)
from roost.client.requests.validation import DeviceExcludedWarning, warn_excluded


def prepare(tell):
    recorder = NoticeRecorder(tell, print)
    progress = progress_callback(recorder, print)
    progress("1 of 3 devices are ready")
    progress("warning: the project has no pins")
    recorder("each update is masked")
    report_devices(recorder, "a is left out", ["a"])
    warn_excluded("b cannot take part", recorder, ["b"])
    return [(notice.level, notice.text, *notice.devices) for notice in recorder.notices]


def test_notes_are_recorded_without_progress_and_python_warnings_remain():
    """NOTICE-002."""
    lines = []
    with pytest.warns(DeviceExcludedWarning, match="b cannot"):
        recorded = prepare(None)
    assert recorded == [
        ("warning", "the project has no pins"),
        ("info", "each update is masked"),
        ("warning", "a is left out", "a"),
        ("warning", "b cannot take part", "b"),
    ]
    assert prepare(lines.append) == recorded
    assert len(lines) == 5
