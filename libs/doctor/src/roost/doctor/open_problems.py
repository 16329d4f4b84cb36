"""The findings that display the problems which the services have published."""

from collections.abc import Iterator
from typing import Final

from roost.doctor.finding import PROBLEM, WARNING, Finding, fault_finding
from roost.protocol.task.problem_codes import ProblemCode
from roost.wire.problems import ProblemList

_SEVERE: Final = frozenset({ProblemCode.SERVICE_CRASHING, ProblemCode.SCHEDULE_INVALID})
"""The codes that make `roost doctor` fail."""


def show_problems(published: ProblemList) -> Iterator[Finding]:
    """Yield a finding for each problem, except of devices, which the fleet's checks diagnose."""
    for problem in published.problems:
        if problem.kind != "proplet":
            level = PROBLEM if problem.code in _SEVERE else WARNING
            yield fault_finding(
                problem.title,
                problem.text,
                problem.fix,
                since=problem.since,
                why=problem.cause,
                level=level,
            )
    for code, count in published.omitted.items():
        yield Finding(code, WARNING, f"{count:,} more problems of this type are not listed")
