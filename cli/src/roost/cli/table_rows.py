"""Table rows built from retained topics."""

import re
from collections.abc import Container, Iterable, Sequence, Sized

from roost.cli.options import CommandContext
from roost.cli.task_formatting import format_rolling_update_note, format_task_progress_values
from roost.client.formatting.quantities import shorten_digests
from roost.client.formatting.timestamps import format_local_time, unix_seconds
from roost.client.formatting.transfers import format_slowest_transfer, format_transfer
from roost.client.state.device_rows import Row
from roost.client.state.entity_summaries import NaturalKey, natural_sort_key
from roost.client.state.read_model import EntityKind, ReadModel
from roost.protocol.task.presence import PresenceStatus
from roost.protocol.task.runtimes import PROGRAM_SCHEME
from roost.protocol.task.state import TaskState, TaskStatus
from roost.wire.ids import DERIVED_SEPARATOR

_ID_TIMESTAMP = re.compile(r"(?<=-)[0-9]{4}-[0-9]{6}(?=-)")
"""The timestamp in an id from `generate_id`."""

# Maps the columns of round rows to their field names on the wire.
_ROUND_FIELDS = {
    "round": "round_id",
    "state": "state",
    "base": "model_uri",
    "updates": "updates",
    "of": "participants",
    "k": "k_of_n",
    "samples": "samples",
    "model": "model_topic",
    "seconds": "duration_s",
    "message": "message",
}

_AT_DEVICE = (TaskStatus.DISPATCHED, TaskStatus.RUNNING)
"""The states in which a task is on a device."""

_COMMON_LIMIT = 1000
"""The most retained messages per wildcard on some brokers, such as ejabberd by default."""


def warn_if_truncated(call: CommandContext, rows: Sized) -> None:
    """Warn that a list may be incomplete, since some brokers cap wildcard results."""
    if len(rows) == _COMMON_LIMIT:
        call.out.note(
            f"The list may be incomplete: some brokers return at most {_COMMON_LIMIT} entries; "
            "`roost doctor` checks this."
        )


def round_rows(site: ReadModel, names: Iterable[str] | None = None) -> list[Row]:
    """Return one row per named round, or for all known rounds if `names` is None."""
    rounds = [_round_fields(site, name) for name in _names_or_all(site, EntityKind.ROUND, names)]
    return [
        {
            name: fields[wire_name]
            for name, wire_name in _ROUND_FIELDS.items()
            if wire_name in fields
        }
        for fields in rounds
    ]


def _round_fields(site: ReadModel, round_id: str) -> Row:
    """Return a round's fields, with its slowest transfer as the message if there is one."""
    round_ = site.round(round_id)
    transfer = {"message": format_slowest_transfer(round_.transfers)} if round_.transfers else {}
    return {**round_.fields, **transfer}


def _names_or_all(site: ReadModel, kind: EntityKind, names: Iterable[str] | None) -> Iterable[str]:
    return site.names(kind) if names is None else names


def newest_tasks(rows: Sequence[Row], number: int) -> list[Row]:
    """Return the table rows of the `number` most recent tasks, newest last.

    Recency is judged by the tasks' states and ids.
    """
    return sorted(rows, key=_age)[-number:]


def _age(row: Row) -> tuple[bool, str, bool, str, NaturalKey]:
    name = str(row["task"])
    made = _ID_TIMESTAMP.search(name)
    running = not TaskStatus(str(row["state"])).final
    since = str(row.get("since") or "")
    return (
        running,
        since,
        DERIVED_SEPARATOR not in name,
        made[0] if made else "",
        natural_sort_key(name),
    )


def task_duration_s(state: TaskState, now: float) -> float | None:
    """Return a finished task's run time, or an unfinished one's seconds in its current state.

    The duration that a running task last reported may be days old, so it is not used. Returns None
    if the manager is too old to report `since`.
    """
    if state.state.final:
        return state.durations.running_s
    if state.since is None:
        return None
    return max(0, round(now - unix_seconds(state.since)))


def format_for_display(rows: Iterable[Row]) -> list[Row]:
    """Format rows for display, with shortened digests and local times.

    Tasks on offline devices are shown as `away`, since their last known state may be stale.
    Services that do not work are shown with their fault instead of `running`.
    """
    rows = ({**row, "state": row["fault"]} if row.get("fault") else row for row in rows)
    rows = ({**row, "state": "away"} if row.get("away") else row for row in rows)
    rows = map(_shorten_programs, rows)
    formatters = {"image": shorten_digests, "since": format_local_time}
    return [
        {**row, **{name: fmt(str(row[name])) for name, fmt in formatters.items() if row.get(name)}}
        for row in rows
    ]


def _shorten_programs(row: Row) -> Row:
    """Abbreviate the digests by which a device lists its approved projects."""
    if not isinstance(programs := row.get("programs"), list | tuple):
        return row
    images = (shorten_digests(PROGRAM_SCHEME + name) for name in programs)
    return {**row, "programs": [image.removeprefix(PROGRAM_SCHEME) for image in images]}


def unhealthy_task_messages(
    states: Sequence[TaskState], offline: Container[str | None] = ()
) -> dict[str, str]:
    """Map each multi-device task to the message of its first unhealthy or offline device."""
    problems: dict[str, str] = {}
    for state in states:
        if state.group is None or state.state.final or not state.message:
            continue
        if state.fault is not None:
            problems.setdefault(state.group, f"{state.proplet}: {state.message}")
        elif state.proplet in offline:
            problems.setdefault(state.group, state.message)
    return problems


def task_rows(site: ReadModel, now: float, names: Iterable[str] | None = None) -> list[Row]:
    """Return one row per named task, or for all known tasks if `names` is None."""
    states = [site.task(name) for name in _names_or_all(site, EntityKind.TASK, names)]
    proplets = site.summaries(EntityKind.PROPLET).values()
    offline = {proplet.id for proplet in proplets if proplet.status != PresenceStatus.ONLINE}
    ill = unhealthy_task_messages(states, offline)

    def where(state: TaskState) -> str | None:
        if state.tally is None:
            return state.proplet
        if state.deployment is not None:  # Only a running service has a deployment.
            return f"{state.deployment.running} of {state.deployment.desired}"
        return f"{state.tally.succeeded} of {state.tally.proplets}"

    def message(state: TaskState) -> str | None:
        has_only_codes = state.deployment is not None and state.deployment.unhealthy
        return (ill.get(state.task_id) if has_only_codes else None) or state.message

    def held_up(state: TaskState) -> str | None:
        waits = None if state.state.final else site.task_blocker(state)
        return None if waits is None else f"{state.proplet} {waits.text}"

    return [
        {
            "task": state.task_id,
            "image": state.image,
            "state": state.state.value,
            "fault": state.fault,
            "proplet": where(state),
            "group": state.group,
            "attempt": state.attempt,
            "since": state.since,
            "seconds": task_duration_s(state, now),
            "away": state.proplet in offline and state.state in _AT_DEVICE,
            "reason": state.reason,
            # A transfer's progress replaces the message that the task is waiting for its inputs.
            "message": (None if (transfer := site.transfer(state)) else message(state))
            or held_up(state)
            or (transfer and format_transfer(transfer))
            or ill.get(state.task_id)
            or format_rolling_update_note(state)
            or (None if state.state.final else format_task_progress_values(state) or None),
        }
        for state in states
    ]
