"""Why participants delivered no update, from the states of their tasks."""

import re
from collections.abc import Iterable, Mapping

from roost.client.connection import Wire
from roost.client.protection import Protection
from roost.client.reserve import task_of
from roost.client.retained import states_of
from roost.protocol.round.messages import RoundComplete, RoundState
from roost.protocol.task.complaint import complaint, readable
from roost.protocol.task.report import FailureReason
from roost.protocol.task.runtimes import PROGRAM_SCHEME
from roost.protocol.task.state import TaskState, TaskStatus
from roost.wire.ids import ID_PATTERN
from roost.wire.names import some as some  # noqa: PLC0414 - programs have it from here

_NO_FAULT = ("accepted", "missing", "masked", "not_asked")
#: Participants whose tasks are looked up; a round may have invited thousands.
_LOOKED_UP = 20
_NAMED = 8
#: Of a task that was cut off, or that still runs.
_TOO_LONG = (FailureReason.TIME_LIMIT, TaskStatus.EXPIRED, None)
#: As `roost.train` names what a script prints.
_PRINTED = "printed"
_MISFIT_HINT = (
    "  a likely cause is data that does not fit the model. For tables, compare the columns that "
    "`roost data import` and `roost model init` printed, and give both the same options, such as "
    "--leave-out"
)


def kind(verdict: str) -> str:
    """The name of a verdict, without the words that may follow it."""
    return verdict.partition(":")[0]


def fault_lines(wire: Wire, report: RoundComplete | RoundState) -> list[str]:
    """A few lines about the participants that failed, for people.

    Each reason is given once, and not at all if the report's own message gives it.

    Args:
        wire: to the broker that keeps the states of tasks.
        report: the round's outcome, or its state.
    """
    faults = faults_of(report)
    known = _task_states(wire, report, list(faults)[:_LOOKED_UP])
    alike: dict[tuple[str, ...], list[str]] = {}
    for who, why in faults.items():
        more = _more(known[who], why) if who in known else []
        alike.setdefault((why, *more), []).append(who)
    lines = []
    for (why, *more), names in alike.items():
        line = f"{some(names, _NAMED)}: {why}"
        if more or line not in (report.message or ""):
            lines += [f"  {line}", *(f"    {text}" for text in more)]
    if _is_private_guest_round(report) and any(map(_failed_without_details, known.values())):
        lines.append(_MISFIT_HINT)
    if known:
        task_id = next(iter(known.values())).task_id
        lines.append(f"  `roost task show {task_id}` shows the details of such a task")
    return lines


def _is_private_guest_round(report: RoundComplete | RoundState) -> bool:
    """Return whether a guest ran with secure aggregation or differential privacy."""
    request = (report.order if isinstance(report, RoundComplete) else None) or {}
    is_script = PROGRAM_SCHEME in str(request.get("task_wasm_image"))
    return Protection.of(request).is_private and not is_script


def _failed_without_details(state: TaskState) -> bool:
    return state.reason == FailureReason.EXIT_CODE and not state.stderr_tail


def faults_of(report: RoundComplete | RoundState) -> Mapping[str, str]:
    """Participants that failed, each with the reason the coordinator gives."""
    said = report.verdicts if isinstance(report, RoundComplete) else report.failed
    return {who: why for who, why in sorted(said.items()) if kind(why) not in _NO_FAULT}


def _task_states(
    wire: Wire, report: RoundComplete | RoundState, names: Iterable[str]
) -> dict[str, TaskState]:
    """The tasks of these participants that ended without success."""
    ids = {who: task_of(report, who) for who in names if re.fullmatch(ID_PATTERN, who)}
    return {
        who: state
        for who, state in states_of(wire, ids).items()
        if state.state.final and state.state is not TaskStatus.SUCCEEDED
    }


def _more(state: TaskState, said: str) -> list[str]:
    """The task's message and what its program complained of, if `said` does not hold them yet."""
    cause = complaint(state.stderr_tail or "")
    # "it ended with exit code 2" is nothing new beside the reason and the program's own words.
    known = cause and state.reason == FailureReason.EXIT_CODE
    message = "" if known else state.message or ""
    told = [message, "" if cause in message else cause, still_ran(state) or ""]
    return [text.strip() for text in dict.fromkeys(told) if text.strip() not in said]


def still_ran(state: TaskState) -> str | None:
    """What a program printed last whose time was up, since it may hang; None for other ends."""
    if not state.attempt or state.reason not in _TOO_LONG or state.state is TaskStatus.SUCCEEDED:
        return None
    printed = (state.progress or {}).get(_PRINTED)
    said = f"It printed last: {printed}" if printed else "It printed nothing"
    return f"{said}. If it should be done by then, it hangs there"


def task_fault(state: TaskState) -> str:
    """Why a task ended without success, and all that is kept of its program's standard error."""
    why = state.message or state.reason or state.state.value
    stderr = readable(state.stderr_tail or "").strip()
    if not stderr:
        return why
    # "exit code 1: ValueError: …" says nothing beside the traceback that ends so.
    cause = complaint(stderr)
    if stderr.splitlines()[-1].strip() not in cause:
        stderr = f"{stderr}\n{cause}"  # people read the end first
    told = state.reason == FailureReason.EXIT_CODE and why.endswith(cause)
    if not told:
        return f"{why}\n{stderr}"
    return f"\n{stderr}" if "\n" in stderr else stderr
