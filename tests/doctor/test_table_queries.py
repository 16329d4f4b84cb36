"""An owner's refusal of Roost's own table query is not a fault."""

from datetime import UTC, datetime

import pytest
from roost.doctor.log_parser import LogEntry, task_failures_by_program

QUERY = "table-0106-020000-3fa9-1"
NOW = datetime(2026, 1, 6, tzinfo=UTC)


@pytest.mark.parametrize(
    ("task_id", "reason", "warnings"),
    [(QUERY, "data_refused", 0), (QUERY, "trap", 1), ("table-export", "data_refused", 1)],
)
def test_only_refused_queries_are_ignored(task_id: str, reason: str, warnings: int) -> None:
    entry = LogEntry(NOW, "task.finished", "", "warning", {"task": task_id, "reason": reason})
    assert len(task_failures_by_program([entry])) == warnings
