"""The remedies that problems suggest for a task's failure."""

from roost.protocol.task.failure_remedies import suggest_remedy


def test_message_with_its_own_remedy_gets_no_second_one():
    assert suggest_remedy("No module named x", "other").startswith("Install that module")
    assert suggest_remedy("No module named x; run `roost program allow`", "other") == "other"
