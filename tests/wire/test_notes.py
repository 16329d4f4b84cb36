"""The display of notes and warnings."""

import pytest
from roost.wire.notes import Note, format_sentence, is_warning


def test_a_warning_is_displayed_after_its_level():
    warning = Note.warning("the disk is full")
    assert (is_warning(warning), warning.text) == (True, "the disk is full")
    assert str(warning) == "warning: the disk is full"
    assert format_sentence(warning) == "Warning: the disk is full"


@pytest.mark.parametrize("note", [Note("warning lights: 3"), "warning lights: 3"])
def test_a_plain_note_is_displayed_unchanged_whatever_its_text(note):
    assert not is_warning(note)
    assert str(note) == format_sentence(note) == "warning lights: 3"
