"""Retry delays and retention times that the protocol prescribes for agents."""

from typing import Final

from roost.wire.backoff import backoff

TOMBSTONE_S: Final = 3600.0
"""Seconds for which a stop that arrived before its start is remembered (rule TASK-032)."""
LATE_START_S: Final = 10.0
"""Seconds for which a repeated start may still arrive after its task has expired (TASK-032)."""
FOREVER_S: Final = 100 * 365 * 86_400.0
"""The time limit used for tasks that have no deadline."""
REPORT_DELAY_S: Final = 0.25
"""Seconds after a task's start within which its status reports may be combined (TASK-034)."""
FIRST_BACKOFF_S: Final = 2.0
LONGEST_BACKOFF_S: Final = 60.0


def backoff_s(tries: int) -> float:
    """Return the seconds to wait for an answer after ``tries`` sends: 2, 4, 8 … 60.

    Rules TASK-035 and TASK-036.
    """
    return backoff(tries, FIRST_BACKOFF_S, LONGEST_BACKOFF_S)
