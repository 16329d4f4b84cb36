"""The pure comparison of a service's current faults with its open problems (WIRE-100 ff.)."""

from collections import Counter
from collections.abc import Callable, Iterable
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from typing import NamedTuple

from roost.chassis.problems.records import RECONNECT_S, Fault, OpenProblem, OpenProblems
from roost.wire.problems import MAX_PER_CODE, MAX_TEXT_CHARS, Problem
from roost.wire.refusal import sanitize_text


class AlertLine(NamedTuple):
    """The text of an alert: its subject, and the rest of the sentence."""

    subject: str
    predicate: str


@dataclass(frozen=True, slots=True)
class CheckTimes:
    """The times that one check needs, in seconds on the service's clock.

    Attributes:
        at: The current time.
        alert_after_s: How long a problem lasts before its alert; None disables alerts.
        wall_time: Converts a time to wall-clock time.
        connected_at: When the service last connected to the broker.
    """

    at: float
    alert_after_s: float | None
    wall_time: Callable[[float], float]
    connected_at: float = -RECONNECT_S


def track(
    before: OpenProblems,
    faults: Iterable[Fault],
    times: CheckTimes,
    explain_end: Callable[[Problem], str | None] = lambda _problem: None,
) -> tuple[OpenProblems, list[AlertLine]]:
    """Open, update and clear problems to match the current faults.

    An open problem keeps its start time, and its place when there are too many to list.
    `explain_end` returns why a problem has ended, or None if its subject has simply recovered.

    Returns:
        The open problems, and the alerts to send.
    """
    current = {(fault.code, fault.subject[:MAX_TEXT_CHARS]): fault for fault in faults}
    entries, alerts = list[OpenProblem](), list[AlertLine]()
    listed, omitted, ended = Counter[str](), Counter[str](), list[Problem]()

    def add(entry: OpenProblem, fault: Fault) -> None:
        after_s = None if entry.is_alerted or fault.has_own_alert else times.alert_after_s
        if after_s is not None and (
            fault.is_urgent or times.at - entry.began_at >= max(after_s, fault.min_alert_delay_s)
        ):
            entry = replace(entry, is_alerted=True)
            alerts.append(_opening_alert(entry.problem))
        entries.append(entry)
        listed[fault.code] += 1

    for entry in before.entries:
        if (fault := current.pop((entry.problem.code, entry.problem.subject), None)) is not None:
            problem = entry.problem if fault.is_unproven else _describe(fault, entry.problem.since)
            add(replace(entry, problem=problem), fault)
        elif entry.is_alerted and times.alert_after_s is not None:
            ended.append(entry.problem)
    # A subject whose problem has become an urgent one has not recovered.
    escalated = {(fault.kind, fault.subject) for fault in current.values() if fault.is_urgent}
    alerts += (
        _closing_alert(p, explain_end(p)) for p in ended if (p.kind, p.subject) not in escalated
    )
    for fault in current.values():
        began_at = times.at if fault.since is None else min(fault.since, times.at)
        is_reconnecting = times.at - times.connected_at < min(fault.grace_s, RECONNECT_S)
        if fault.is_unproven or is_reconnecting or times.at - began_at < fault.grace_s:
            continue
        if listed[fault.code] == MAX_PER_CODE:
            omitted[fault.code] += 1
            continue
        since = datetime.fromtimestamp(times.wall_time(began_at), UTC).isoformat("T", "seconds")
        add(OpenProblem(_describe(fault, since), began_at), fault)
    entries.sort(key=lambda entry: entry.began_at)
    return OpenProblems(tuple(entries), dict(omitted)), alerts


def _describe(fault: Fault, since: str) -> Problem:
    return Problem(
        code=fault.code,
        kind=fault.kind,
        subject=fault.subject[:MAX_TEXT_CHARS],
        since=since,
        text=_clip(fault.text),
        cause=_clip(fault.cause) if fault.cause else None,
        fix=_clip(fault.fix),
    )


def _clip(text: str) -> str:
    return sanitize_text(" ".join(text.split()))[:MAX_TEXT_CHARS]


def _local_start(problem: Problem) -> str:
    return f"{datetime.fromisoformat(problem.since).astimezone():%Y-%m-%d %H:%M}"


def _opening_alert(problem: Problem) -> AlertLine:
    cause = f": {problem.cause.rstrip('.')}" if problem.cause else ""
    predicate = f"{problem.text} since {_local_start(problem)}{cause}. {problem.fix}"
    return AlertLine(problem.title, predicate)


def _closing_alert(problem: Problem, reason: str | None) -> AlertLine:
    predicate = f"no longer has the problem {problem.code}, which began {_local_start(problem)}"
    return AlertLine(problem.title, f"{predicate}: {reason}" if reason else predicate)
