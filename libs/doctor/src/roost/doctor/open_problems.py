"""The findings that display the problems which the services have published."""

from collections.abc import Iterable, Iterator
from typing import Final

from roost.client.formatting.timestamps import unix_seconds
from roost.client.state.read_model import ReadModel
from roost.doctor.finding import PROBLEM, WARNING, Finding, fault_finding
from roost.protocol.task.presence import PresenceStatus
from roost.protocol.task.problem_codes import ProblemCode
from roost.protocol.task.proplet_state import PropletState
from roost.protocol.task.reason_codes import OfflineCode
from roost.protocol.task.topics import PROPLET_STATE
from roost.wire.name_lists import abbreviate_names
from roost.wire.problems import Problem, ProblemList
from roost.wire.quantities import format_count

_SEVERE: Final = frozenset(
    {
        ProblemCode.DATASET_MISSING,
        ProblemCode.DEVICE_DUPLICATE,
        ProblemCode.DEVICE_FAULT,
        ProblemCode.DEVICE_INCOMPATIBLE,
        ProblemCode.SCHEDULE_INVALID,
        ProblemCode.SERVICE_CRASHING,
        "publishing_stuck",
    }
)
"""The codes that make `roost doctor` fail."""
_OUTAGE_WINDOW_S: Final = 90.0
"""The time within which the broker detects a dead connection."""
_MAX_NAMES_SHOWN: Final = 20


def show_problems(published: ProblemList, site: ReadModel) -> Iterator[Finding]:
    """Yield a finding for each open problem, given a snapshot of the site's devices."""
    yield from _summarize_outage(published.problems, site)
    for problem in published.problems:
        yield fault_finding(
            problem.title,
            problem.text,
            problem.fix,
            since=problem.since,
            why=problem.cause,
            level=PROBLEM if _is_severe(problem, site) else WARNING,
        )
    for code, count in published.omitted.items():
        yield Finding(code, WARNING, f"{count:,} more problems of this type are not listed")


def _is_severe(problem: Problem, site: ReadModel) -> bool:
    if problem.code == ProblemCode.DEVICE_FAULT and (presence := site.presence(problem.subject)):
        return presence.status is PresenceStatus.ONLINE  # Otherwise the fault may be over.
    return problem.code in _SEVERE


def _summarize_outage(problems: Iterable[Problem], site: ReadModel) -> Iterator[Finding]:
    """Name the offline devices that lost their connection together, which has a shared cause."""
    lost = [
        problem
        for problem in problems
        if problem.code == ProblemCode.DEVICE_OFFLINE
        and (state := site.read(PROPLET_STATE, PropletState, problem.subject))
        and state.why_code == OfflineCode.LOST
    ]
    last = max((unix_seconds(problem.since) for problem in lost), default=0.0)
    together = [
        problem for problem in lost if last - unix_seconds(problem.since) < _OUTAGE_WINDOW_S
    ]
    if len(together) > 1:
        yield fault_finding(
            format_count(len(together), "board"),
            "went offline together, and have been offline",
            "Check what they share: power, the switch or Wi-Fi, and this machine's address and "
            "firewall (`sudo nft list ruleset`). Run `roost doctor` on one of them for details",
            since=together[0].since,
            why=abbreviate_names(sorted(problem.subject for problem in together), _MAX_NAMES_SHOWN),
        )
