"""The faults that a service observes, and the problems that it stores."""

from collections import Counter
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Final

from roost.chassis.pending_changes import Kind
from roost.wire.problems import Problem, ProblemList

MAX_INTERVAL_S: Final = 60.0
"""The longest time between two checks of a service's faults."""
RECONNECT_S: Final = 60.0
"""The time that devices get to reconnect before a fault with a grace period opens a problem."""


@dataclass(frozen=True, slots=True)
class Fault:
    """A fault that a service observes now. The first six attributes are those of `Problem`.

    Attributes:
        since: When it began, on the service's clock; None if it is first observed now.
        grace_s: How long it must last to become a problem.
        has_own_alert: Whether its owner alerts about it directly, so that the tracker must not.
        is_urgent: Whether its alert is sent at once, instead of after the usual delay.
        is_unproven: Whether it is only too early to tell that the fault has ended. That keeps an
            open problem as it is, and opens none.
        min_alert_delay_s: How long it must last before its alert, even if the usual delay is
            shorter, because another service alerts about its cause until then.
    """

    code: str
    kind: str
    subject: str
    text: str
    fix: str
    cause: str | None = None
    since: float | None = None
    grace_s: float = 0.0
    has_own_alert: bool = False
    is_unproven: bool = False
    is_urgent: bool = False
    min_alert_delay_s: float = 0.0


@dataclass(frozen=True, slots=True)
class OpenProblem:
    """A problem, with its start on the service's clock and whether its alert was sent."""

    problem: Problem
    began_at: float
    is_alerted: bool = False


@dataclass(frozen=True, slots=True)
class OpenProblems:
    """The stored problems of one owner, with the number beyond `MAX_PER_CODE` by code."""

    entries: tuple[OpenProblem, ...] = ()
    omitted: Mapping[str, int] = field(default_factory=dict)

    def message(self) -> ProblemList:
        """Return the list to publish."""
        problems = tuple(entry.problem for entry in self.entries)
        return ProblemList(problems=problems, omitted=dict(self.omitted))

    def count_by_code(self) -> Counter[str]:
        """Return the number of problems with each code, including the omitted ones."""
        return Counter(entry.problem.code for entry in self.entries) + Counter(self.omitted)


OPEN_PROBLEMS: Final[Kind[OpenProblems]] = Kind("problems")
"""The singleton, with an empty id, that a core lists among its stored kinds."""
