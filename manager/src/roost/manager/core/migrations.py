"""Migrations of the manager's stored state. Entries are only ever appended.

Version 1 is the first recorded format (tests/upgrade/states).
"""

from typing import Any, Final

from roost.chassis.core import Migration
from roost.manager.core.states import ENDED, TASK

_MOVED: Final = ("start_at", "starts")


def _without_starts(task: dict[str, Any]) -> dict[str, Any]:
    return {name: value for name, value in task.items() if name not in _MOVED}


MIGRATIONS: Final = (
    Migration(
        "The send count and resend time of start requests are no longer stored.",
        {TASK: _without_starts, ENDED: _without_starts},
    ),
    # Stored: 0.4.0
    Migration(
        "Schedules no longer request a clock reading.", effects={"ReadClock": lambda _effect: None}
    ),
)
"""The first entry migrates version 1 to version 2, and so on."""
