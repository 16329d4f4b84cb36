"""A request records the same notes whether or not its caller listens."""

import pytest
from roost.client.formatting.reporter import NoticeReporter
from roost.client.requests.validation import DeviceExcludedWarning, warn_excluded
from roost.protocol.round.notices import MAX_TEXT_CHARS


def prepare(tell):
    recorder = NoticeReporter(tell)
    progress = NoticeReporter.of(recorder, records_info=False)
    progress("1 of 3 devices are ready")
    progress.warn("the project has no pins")
    recorder("each update is masked")
    recorder.report_devices("a is left out", ["a"])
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
    assert lines == [
        "1 of 3 devices are ready",
        "warning: the project has no pins",
        "each update is masked",
        "a is left out",
        "warning: b cannot take part",
    ]


def test_the_text_of_a_note_does_not_set_its_level():
    reporter = NoticeReporter(fallback=None)
    reporter("warning: is the name of a column")
    assert [(notice.level, notice.text) for notice in reporter.notices] == [
        ("info", "warning: is the name of a column")
    ]


def test_a_callback_gets_the_whole_text_that_the_record_truncates():
    lines, text = [], "caf\udce9.csv " * 200
    reporter = NoticeReporter(lines.append)
    reporter.warn(text)
    assert lines == [f"warning: {text}"]
    assert len(reporter.notices[0].text.encode().decode()) == MAX_TEXT_CHARS
