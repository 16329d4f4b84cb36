"""`roost doctor` on a device reports each failed task once."""

from datetime import UTC, datetime
from types import SimpleNamespace

import pytest
from roost.doctor import enrolled_device, log_parser

NOW = datetime(2026, 1, 1, tzinfo=UTC)


@pytest.mark.parametrize(("tasks", "warnings"), [(["t1", "t1", "t1"], 1), (["t1", "t2", "t2"], 2)])
def test_a_task_that_tried_several_guests_is_reported_once(tasks, warnings):
    """The manager retries a refused task with the guest of each earlier release."""
    time, lines = f"{NOW:%Y-%m-%dT%H:%M:%S.%fZ}", []
    for guest, task in enumerate(tasks):
        lines += [
            f"{time} [info     ] task.accepted image=blob:operator/{guest} task={task}",
            f"{time} [warning  ] task.finished reason=data_refused task={task} why=refused",
        ]
    device = SimpleNamespace(subject="proplet attic", log_entries=log_parser.parse_log(lines))
    assert len(list(enrolled_device.check_recent_tasks(device, NOW))) == warnings
