"""Lists as a notebook shows them."""

from __future__ import annotations

from roost.client.formatting.text_table import TabularList, format_table
from roost.protocol.task.state import TaskState, TaskStatus


def test_list_repr_is_a_truncated_table_with_control_characters_escaped() -> None:
    columns = {"name": str, "message": lambda each: "\x1b[2J" if each == 7 else None}
    found = TabularList(range(100), columns)
    head, names, *rows = repr(found).splitlines()
    assert (head, names, len(rows)) == ("(40 earlier rows not shown)", "name  message", 60)
    assert rows[-1] == "99    -"
    assert found == list(range(100))
    assert repr(TabularList([7], columns)).endswith("7     \\x1b[2J")
    assert repr(TabularList([], columns)) == "[]"


def test_labels_are_shown_as_key_value_pairs() -> None:
    """The format matches `--on` and `--label`."""
    rows = [{"labels": {"room": "attic", "os": "linux"}}, {"labels": {}}]
    assert list(format_table(["labels"], rows)) == ["labels", "room=attic, os=linux", "-"]


def test_message_repr_omits_empty_fields() -> None:
    state = TaskState(task_id="t", state=TaskStatus.QUEUED, proplet="p")
    assert repr(state) == "TaskState(task_id='t', state='queued', proplet='p')"
