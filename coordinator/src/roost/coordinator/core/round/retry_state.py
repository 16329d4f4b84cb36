"""The stored state of task retries within a round (ROUND-150 ff.)."""

from dataclasses import dataclass
from typing import Final

MAX_RETRIES: Final = 2
DEFAULT_RETRY_PAUSE_S: Final = 5.0


@dataclass(frozen=True, slots=True)
class TaskRetry:
    """A participant's last failure that the manager held for a retry decision.

    Attributes:
        attempt: The number of the failed attempt.
        failure: Its reason code, followed by the details.
        count: The number of retries granted to the participant in this round.
        due_at: When to request the granted retry, or None if none awaits its pause.
    """

    attempt: int
    failure: str
    count: int = 0
    due_at: float | None = None


@dataclass(frozen=True, slots=True)
class RoundRetries:
    """A round's held failures.

    Attributes:
        undecided: The failed participants that can still be retried if the round needs them.
        slow_crashes: The number of participants whose program first crashed after a long run.
        granted: The number of retries granted so far.
    """

    undecided: tuple[str, ...] = ()
    slow_crashes: int = 0
    granted: int = 0
