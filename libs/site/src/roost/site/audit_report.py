"""Read the services' audit trails as one list, and group the entries of one piece of work."""

import json
import math
import sqlite3
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import asdict, dataclass, field, fields, replace
from datetime import UTC, datetime
from pathlib import Path
from typing import Any, Final, TextIO

from roost.chassis.audit import ACCEPTED, ANONYMOUS, REJECTED, SERVICE
from roost.chassis.csv_output import write_rows
from roost.chassis.storage.audit_trail import RecordedEntry, RecordedTask, read_trail
from roost.chassis.storage.store import open_readonly
from roost.client.errors import RoostError, UsageError
from roost.protocol.round.topics import EXPERIMENT_START, ROUND_EVALUATE, ROUND_START
from roost.site.accounts.user_changes import read_user_changes
from roost.site.paths import SitePaths
from roost.site.state_dir import StateDir
from roost.site.store.location import state_file

_SERVICES: Final = ("manager", "coordinator", "model-server", "sum-server")
_ROUND_TOPICS: Final = (ROUND_START.template, ROUND_EVALUATE.template)
_UNFINISHED: Final = "unfinished"
_SUCCEEDED: Final = "succeeded"
_WITHOUT_FAILURE: Final = (_SUCCEEDED, ACCEPTED)
"""A follow-up run stays `accepted`, because only its task reports an outcome."""
SUCCESSES: Final = (_SUCCEEDED, "completed")
OUTCOMES: Final = (
    *SUCCESSES, "failed", "rejected", "cancelled", "expired", "stopped", "replaced", "accepted",
    _UNFINISHED,
)  # fmt: skip
# Stored: 0.2.0
_HOUSEKEEPING: Final = ("cancel task", "publish model")
"""Actions that the coordinator takes for a round, which earlier releases send unlabeled."""


@dataclass(frozen=True)
class AuditRow:
    """One request, or one round or scheduled run that follows from a request.

    Attributes:
        time: When the service received it, in ISO 8601 and UTC.
        user: The user name, or the role if the request named nobody.
        role: `analyst`, `administrator`, `operator`, `anonymous`, `file`, `service` or `server`.
        action: A verb phrase, such as ``cancel task``.
        subject: The id of the affected item.
        mounts: The mounts that its tasks read.
        devices: The devices that its tasks were meant for or assigned to.
        outcome: Its outcome so far, in one word.
        detail: The reason for the outcome.
        count: The number of requests that the row stands for.
        batch: The id that it shares with related rows.
        topic: The request's ordinary topic.
        sha256: The digest of the request's payload.
        request: The request's fields, abbreviated.
        tasks: The id, devices, outcome and reason of each of its tasks.
    """

    time: str
    user: str
    role: str
    action: str
    subject: str
    mounts: tuple[str, ...]
    devices: tuple[str, ...]
    outcome: str
    detail: str
    count: int
    batch: str
    topic: str
    sha256: str
    request: dict[str, Any] = field(default_factory=dict)
    tasks: tuple[RecordedTask, ...] = ()


def read_audit(state: StateDir, since: float = 0.0, until: float = math.inf) -> list[AuditRow]:
    """Return the audit rows between two Unix times, oldest first. Roost may be running.

    Raises:
        UsageError: If the folder holds no manager's state.
        RoostError: If a state file cannot be read.
    """
    changes = read_user_changes(SitePaths(state.broker))
    recorded = [change for change in changes if since <= change.at <= until]
    for service in _SERVICES:
        with state_file(state, service) as file:
            if file is not None:
                recorded += _read_trail(file, since, until)
            elif service == "manager":
                raise UsageError(
                    f"no audit trail in {state.root}: run this command on the server, and pass the "
                    "folder of `roost up` or of a restored backup as --state"
                )
    in_order = sorted(_merge_rounds(recorded), key=lambda item: item.at)
    return _merge_failed_sums(map(_to_row, in_order))


def _read_trail(file: Path, since: float, until: float) -> list[RecordedEntry]:
    try:
        with open_readonly(file) as database:
            return list(read_trail(database, since, until))
    except sqlite3.Error as error:
        raise RoostError(f"cannot read the audit trail in {file}: {error}") from error


def _merge_failed_sums(rows: Iterable[AuditRow]) -> list[AuditRow]:
    """Fail each launch whose tasks succeeded but whose secure sum did not."""
    merged: list[AuditRow] = []
    launches: dict[str, int] = {}
    for row in rows:
        if row.action != "secure sum":
            if row.tasks:
                launches[row.subject] = len(merged)
            merged.append(row)
        elif row.subject in launches:
            index = launches[row.subject]
            if merged[index].outcome in _WITHOUT_FAILURE:
                merged[index] = replace(merged[index], outcome=row.outcome, detail=row.detail)
    return merged


def _merge_rounds(recorded: Iterable[RecordedEntry]) -> list[RecordedEntry]:
    """Merge the manager's entry for a round, which has its tasks, with the coordinator's."""
    merged: list[RecordedEntry] = []
    launches: dict[tuple[str, str, str], list[int]] = {}
    for item in recorded:
        entry = item.entry
        message = (entry.topic, entry.sha256, entry.user)
        if entry.topic in _ROUND_TOPICS and entry.action.startswith("launch "):
            launches.setdefault(message, []).append(len(merged))
        elif launches.get(message):
            index = launches[message].pop(0)
            launch = merged[index].entry
            result = launch if launch.outcome == REJECTED else entry
            both = replace(
                entry,
                request=launch.request,
                mounts=launch.mounts,
                outcome=result.outcome,
                detail=result.detail,
            )
            merged[index] = replace(merged[index], entry=both)
            continue
        merged.append(item)
    return merged


def _to_row(item: RecordedEntry) -> AuditRow:
    entry, request = item.entry, json.loads(item.entry.request or "{}")
    outcome, detail = entry.outcome, entry.detail
    if outcome == ACCEPTED and item.tasks:
        outcome, detail = _summarize_tasks(item.tasks)
    elif outcome == ACCEPTED and entry.key is not None:
        outcome = _UNFINISHED
    batch = request.get("batch") if entry.action.startswith("launch ") else None
    return AuditRow(
        time=datetime.fromtimestamp(item.at, UTC).isoformat(timespec="seconds"),
        user=entry.user or entry.role,
        role=entry.role,
        action=entry.action,
        subject=entry.subject,
        mounts=tuple(entry.mounts.split()),
        devices=tuple(sorted({device for task in item.tasks for device in task.devices})),
        outcome=outcome,
        detail=detail,
        count=item.times,
        batch=batch if isinstance(batch, str) and batch else entry.batch,
        topic=entry.topic,
        sha256=entry.sha256,
        request=request,
        tasks=item.tasks,
    )


def _summarize_tasks(tasks: Sequence[RecordedTask]) -> tuple[str, str]:
    """Return the joint outcome of a launch's tasks, and the reasons of those that failed."""
    outcomes = {task.outcome for task in tasks}
    reasons = Counter(
        task.reason or task.outcome for task in tasks if task.outcome not in _WITHOUT_FAILURE
    )
    detail = ", ".join(f"{reason} ({n} of {len(tasks)})" for reason, n in reasons.most_common(5))
    if _UNFINISHED in outcomes:
        return _UNFINISHED, detail
    return outcomes.pop() if len(outcomes) == 1 else "failed", detail


def group_rows(rows: Iterable[AuditRow]) -> list[list[AuditRow]]:
    """Group an experiment with its rounds, a schedule's runs, and the launches of an analysis.

    Rows of different users are never grouped, except for the coordinator's own cancellations and
    model versions, which name no user. Cancelling a task as a whole starts a new group.
    """
    groups: list[list[AuditRow]] = []
    by_user: dict[tuple[str, str, str], list[AuditRow]] = {}
    by_batch: dict[str, list[AuditRow]] = {}
    for row in rows:
        key = (row.role, row.user, row.batch)
        is_housekeeping = row.role in (SERVICE, ANONYMOUS) and row.action in _HOUSEKEEPING
        if is_housekeeping and row.batch in by_batch:
            by_batch[row.batch].append(row)
        elif key in by_user and (row.action, row.subject) != ("cancel task", row.batch):
            by_user[key].append(row)
        else:
            groups.append([row])
            if row.batch and (row.tasks or row.topic == EXPERIMENT_START.template):
                by_user[key] = groups[-1]
                if row.topic in (*_ROUND_TOPICS, EXPERIMENT_START.template):
                    by_batch[row.batch] = groups[-1]
        if row.tasks and key in by_user:  # Requests about its tasks name the launch, not the batch.
            by_user[row.role, row.user, row.subject] = by_user[key]
    return groups


def summarize_group(rows: Sequence[AuditRow]) -> AuditRow:
    """Return one row for a group: its first request, with the data and outcome of the whole."""
    first = rows[0]
    launches = [row for row in rows if row.tasks or row.outcome == REJECTED]
    outcome, detail = first.outcome, first.detail
    if first.tasks and len(launches) > 1:
        counts = Counter(row.outcome for row in launches)
        outcome = ", ".join(f"{n} {name}" for name, n in counts.items())
        detail = next((row.detail for row in reversed(launches) if row.detail), "")
    return replace(
        first,
        subject=first.batch if len(launches) > 1 else first.subject,
        mounts=tuple(sorted({mount for row in rows for mount in row.mounts})),
        devices=tuple(sorted({device for row in rows for device in row.devices})),
        outcome=outcome,
        detail=detail,
        count=sum(row.count for row in rows),
    )


def write_csv(rows: Iterable[AuditRow], out: TextIO) -> None:
    """Write rows as CSV in which a spreadsheet finds no formula. Only JSON lists the tasks."""
    columns = [column.name for column in fields(AuditRow) if column.name != "tasks"]
    write_rows(out, [columns], quote_all=True)
    cells = ([_cell(getattr(row, name)) for name in columns] for row in rows)
    write_rows(out, cells, quote_all=True)


def to_json(rows: Iterable[AuditRow]) -> Iterator[dict[str, Any]]:
    """Yield rows as JSON objects."""
    return map(asdict, rows)


def _cell(value: object) -> str:
    if isinstance(value, dict):
        value = json.dumps(value, ensure_ascii=False, separators=(",", ":")) if value else ""
    text = " ".join(value) if isinstance(value, tuple) else str(value)
    return "".join(char if char.isprintable() else " " for char in text)
