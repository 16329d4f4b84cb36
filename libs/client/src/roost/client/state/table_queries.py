"""Recognition of the tasks with which Roost itself inspects devices' tables."""

import re
from typing import Final

TABLE_QUERY_PREFIX: Final = "table"
_TASK_ID: Final = re.compile(rf"{TABLE_QUERY_PREFIX}-\d{{4}}-\d{{6}}-[0-9a-f]{{4}}-\d+")


def is_table_query(task_id: str) -> bool:
    """Return whether `query_devices` generated a task's id."""
    return _TASK_ID.fullmatch(task_id) is not None
