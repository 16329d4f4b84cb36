"""Explaining why participants delivered no update, based on their tasks' states."""

import re
from collections.abc import Iterable, Mapping
from typing import Any

from roost.client.mqtt.connection import BrokerConnection
from roost.client.privacy_protection import PrivacyProtection
from roost.client.state.queries import get_task_states
from roost.client.state.reserve_devices import participant_task_id
from roost.protocol.round.messages import RoundComplete, RoundState
from roost.protocol.round.topics import model_name, unquantized_topic
from roost.protocol.task.report import FailureReason
from roost.protocol.task.runtimes import PROGRAM_SCHEME
from roost.protocol.task.state import TaskState, TaskStatus
from roost.protocol.task.stderr_summary import clean_stderr, find_error_line
from roost.wire.ids import ID_PATTERN
from roost.wire.name_lists import abbreviate_names

_NON_FAILURE_VERDICTS = ("accepted", "missing", "masked", "not_asked")
_MAX_LOOKUPS = 20
"""The maximum number of participants' tasks to look up; a round may invite thousands."""
_TIMEOUT_REASONS = (FailureReason.TIME_LIMIT, TaskStatus.EXPIRED, None)
"""The reasons of a task that timed out, or None for one that is still running."""
_PRINTED = "printed"
"""The progress key under which `roost.train` reports a script's last output."""
_BAD_INPUT_EXIT_CODE = 2
"""The training guest's exit code for an invalid model, dataset or setting."""
_DATA_MISMATCH_HINT = (
    "  a likely cause is data that does not fit the model. For tables, compare the columns that "
    "`roost data import` and `roost model init` printed, and give both the same options, such as "
    "--leave-out"
)


def rejection_reason_name(verdict: str) -> str:
    """Return the coordinator's verdict on an update, without any trailing explanation."""
    return verdict.partition(":")[0]


def describe_failures(wire: BrokerConnection, report: RoundComplete | RoundState) -> list[str]:
    """Return a few human-readable lines about the participants that failed.

    Each reason appears once, and is omitted if the report's message already contains it.

    Args:
        wire: The connection to the broker that retains the task states.
        report: The round's outcome or state.
    """
    faults = failed_participants(report)
    states = _task_states(wire, report, list(faults)[:_MAX_LOOKUPS])
    by_reason: dict[tuple[str, ...], list[str]] = {}
    for device, reason in faults.items():
        details = _failure_details(states[device], reason) if device in states else []
        by_reason.setdefault((reason, *details), []).append(device)
    lines = []
    for (reason, *details), names in by_reason.items():
        line = f"{abbreviate_names(names)}: {reason}"
        if details or line not in (report.message or ""):
            lines += [f"  {line}", *(f"    {text}" for text in details)]
    if _is_private_guest_round(report) and any(map(_failed_without_details, states.values())):
        lines.append(_DATA_MISMATCH_HINT)
    if _is_private_guest_round(report) and any(map(_may_have_rejected_data, states.values())):
        lines += _suggest_new_class(report)
    if states:
        task_id = next(iter(states.values())).task_id
        lines.append(f"  `roost task show {task_id}` shows the details of one failed task")
    return lines


def _stored_request(report: RoundComplete | RoundState) -> Mapping[str, Any]:
    return (report.order if isinstance(report, RoundComplete) else None) or {}


def _is_private_guest_round(report: RoundComplete | RoundState) -> bool:
    """Return whether a round ran a Wasm guest with secure aggregation or differential privacy."""
    request = _stored_request(report)
    is_script = PROGRAM_SCHEME in str(request.get("task_wasm_image"))
    return PrivacyProtection.of(request).is_private and not is_script


def _failed_without_details(state: TaskState) -> bool:
    return state.reason == FailureReason.EXIT_CODE and not state.stderr_tail


def _may_have_rejected_data(state: TaskState) -> bool:
    return state.exit_code == _BAD_INPUT_EXIT_CODE or _failed_without_details(state)


def _suggest_new_class(report: RoundComplete | RoundState) -> list[str]:
    """Return the fix for a new class, which a private device does not report (TABLE-074).

    The advice is conditional, because the device's error does not say whether that is the cause.
    """
    request = _stored_request(report)
    model = model_name(unquantized_topic(str(request.get("model_uri"))))
    has_dataset = "dataset" in (request.get("hyperparams") or {})
    if request.get("measure_on") or not (model and has_dataset):
        return []
    command = f"roost model extend {model} --class CLASS"
    return [f"  if a table's label has a class that the model lacks, add it with `{command}`"]


def failed_participants(report: RoundComplete | RoundState) -> Mapping[str, str]:
    """Return the participants that failed, each with the coordinator's reason."""
    reasons = report.verdicts if isinstance(report, RoundComplete) else report.failed
    return {
        device: reason
        for device, reason in sorted(reasons.items())
        if rejection_reason_name(reason) not in _NON_FAILURE_VERDICTS
    }


def _task_states(
    wire: BrokerConnection, report: RoundComplete | RoundState, names: Iterable[str]
) -> dict[str, TaskState]:
    """Return the states of these participants' tasks that ended unsuccessfully."""
    # A report names only its first failures' tasks.
    named = {failure.device: failure.task_id for failure in report.device_failures}
    ids = {
        device: named.get(device) or participant_task_id(report, device)
        for device in names
        if re.fullmatch(ID_PATTERN, device)
    }
    return {
        device: state
        for device, state in get_task_states(wire, ids).items()
        if state.state.final and state.state is not TaskStatus.SUCCEEDED
    }


def _failure_details(state: TaskState, shown: str) -> list[str]:
    """Return a failed task's message and program error, omitting text that was already shown."""
    cause = find_error_line(state.stderr_tail or "")
    # "it ended with exit code 2" adds nothing to the reason and the program's own error.
    is_redundant = cause and state.reason == FailureReason.EXIT_CODE
    message = "" if is_redundant else state.message or ""
    details = [message, "" if cause in message else cause, describe_hang(state) or ""]
    return [text.strip() for text in dict.fromkeys(details) if text.strip() not in shown]


def describe_hang(state: TaskState) -> str | None:
    """Describe the last output of a program that timed out and may be hanging; else None."""
    if (
        not state.attempt
        or state.reason not in _TIMEOUT_REASONS
        or state.state is TaskStatus.SUCCEEDED
    ):
        return None
    printed = (state.progress or {}).get(_PRINTED)
    last_output = f"Last output: {printed}" if printed else "It printed nothing"
    return f"{last_output}. If it should have finished by now, it is stuck at that point"


def describe_task_failure(state: TaskState) -> str:
    """Explain why a task failed, including all of its retained standard error."""
    reason = state.message or state.reason or state.state.value
    stderr = clean_stderr(state.stderr_tail or "").strip()
    if not stderr:
        return reason
    # "exit code 1: ValueError: …" adds nothing to a traceback that ends with that error.
    cause = find_error_line(stderr)
    if stderr.splitlines()[-1].strip() not in cause:
        stderr = f"{stderr}\n{cause}"  # People read the end first.
    is_redundant = state.reason == FailureReason.EXIT_CODE and reason.endswith(cause)
    if not is_redundant:
        return f"{reason}\n{stderr}"
    return f"\n{stderr}" if "\n" in stderr else stderr
