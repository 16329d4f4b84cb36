"""A later success clears a program's failures."""

import pytest
from roost.doctor.task_failures import check_tasks
from roost.protocol.task.failure_remedies import suggest_remedy
from roost.protocol.task.state import TaskState, TaskStatus

OLD, NEW = f"program:{'0' * 64}", f"program:{'1' * 64}"


@pytest.mark.parametrize(("image", "device"), [(OLD, "a"), (NEW, None)])
def test_success_clears_an_earlier_version_and_a_failure_without_a_device(image, device):
    def run(minute, status, image, device):
        since = f"2026-01-06T03:0{minute}:00+00:00"
        return TaskState(
            task_id=f"t{minute}", state=status, image=image, proplet=device, since=since
        )

    def subjects(tasks):
        return [f.what for f in check_tasks(tasks, 2e9, {OLD: "study", NEW: "study"})]

    failures = [run(minute, TaskStatus.FAILED, image, device) for minute in range(3)]
    assert subjects(failures) == ["project study"]
    assert subjects([*failures, run(4, TaskStatus.SUCCEEDED, NEW, "a")]) == []


def test_a_failure_that_names_a_command_gets_no_second_remedy():
    assert suggest_remedy("No such file; run `roost data import`", "details") == "details"
