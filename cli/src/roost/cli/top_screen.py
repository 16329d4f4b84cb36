"""The terminal view of a site's current devices, tasks and rounds."""

from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Final

from roost.cli.table_rows import round_rows, task_rows
from roost.client.formatting.quantities import shorten_digests
from roost.client.formatting.text_table import escape_control_characters, format_table
from roost.client.state.device_rows import (
    Row,
    format_offline_reason,
    format_pause_reason,
    proplet_rows,
)
from roost.client.state.read_model import SOURCE_TOPICS, EntityKind, ReadModel
from roost.client.state.time_left import estimate_round_time_left
from roost.protocol.task.presence import PresenceStatus, Telemetry
from roost.protocol.task.state import TaskStatus
from roost.protocol.task.topics import TELEMETRY
from roost.wire.message import Message

TOPICS: Final = tuple(
    topic.filter
    for topic, kind in SOURCE_TOPICS
    if kind in (EntityKind.PROPLET, EntityKind.TASK, EntityKind.ROUND)
)
_DEVICE_COLUMNS: Final = ("device", "state", "tasks", "load", "free MB", "battery", "about")
_TASK_COLUMNS: Final = ("task", "image", "state", "device", "seconds", "about")
_ROUND_COLUMNS: Final = ("round", "state", "updates", "of", "time", "about")


def fleet_as_json(site: ReadModel) -> dict[str, object]:
    """Return all devices, their telemetry, and unfinished tasks and rounds as JSON data."""
    names = site.names(EntityKind.PROPLET)
    rounds = (site.round(name).state for name in _unfinished(site, EntityKind.ROUND))
    telemetry = {name: site.read(TELEMETRY, Telemetry, name) for name in names}
    return {
        "devices": _dump_messages(filter(None, map(site.presence, names))),
        "tasks": _dump_messages(site.task(name) for name in _unfinished(site, EntityKind.TASK)),
        "rounds": _dump_messages(filter(None, rounds)),
        "telemetry": {
            name: reading.model_dump(mode="json") for name, reading in telemetry.items() if reading
        },
    }


def _dump_messages(messages: Iterable[Message]) -> list[dict[str, object]]:
    return [message.model_dump(mode="json", exclude_none=True) for message in messages]


def render_screen(site: ReadModel, lines: int, now: float) -> Iterator[str]:
    """Yield the lines of the `roost top` screen, with faulty and busy devices first.

    The screen is at most `lines` lines high.
    """
    devices = proplet_rows(site)
    devices.sort(key=_urgency)
    tasks = task_rows(site, now, _unfinished(site, EntityKind.TASK))
    rounds = round_rows(site, _unfinished(site, EntityKind.ROUND))
    online = sum(row["status"] == PresenceStatus.ONLINE for row in devices)
    waiting = sum(row["state"] == TaskStatus.QUEUED for row in tasks)
    offline = sum(bool(row["away"]) for row in tasks)
    yield (
        f"{online} of {len(devices)} devices online, {len(tasks) - waiting - offline} tasks "
        f"running, {waiting} queued, {len(rounds)} rounds"
        + (f"; {offline} on offline devices" if offline else "")
    )
    tables: list[tuple[Sequence[str], list[Row], Callable[[Row], Row]]] = [
        (_ROUND_COLUMNS, rounds, lambda row: _format_round(site, row, now)),
        (_TASK_COLUMNS, tasks, _format_task),
        (_DEVICE_COLUMNS, devices, _format_device),
    ]
    lines_left = lines - 1
    for number, (columns, rows, format_row) in enumerate(tables):
        if rows:
            shown = _fit_table(columns, rows, format_row, lines_left // (len(tables) - number))
            lines_left -= len(shown)
            yield from shown


def _unfinished(site: ReadModel, kind: EntityKind) -> list[str]:
    return [line.id for line in site.unfinished(kind)][::-1]


def _urgency(row: Row) -> tuple[bool, bool, int]:
    running = row["running"]
    assert isinstance(running, int)
    return row["trouble"] is None, row["status"] != PresenceStatus.ONLINE, -running


def _format_device(row: Row) -> Row:
    is_draining = row["drain"] and row["status"] == PresenceStatus.ONLINE
    return {
        **row,
        "device": row["proplet"],
        "state": row["drain"] if is_draining else row["status"],
        "tasks": row["running"],
        "free MB": row["memory_free_mb"],
        "battery": None if row["battery"] is None else f"{row['battery']:.0f} %",
        "about": row["trouble"]
        or format_offline_reason(row)
        or format_pause_reason(row)
        or row["labels"],
    }


def _format_task(row: Row) -> Row:
    image = shorten_digests(str(row["image"])) if row["image"] else None
    state = "away" if row["away"] else row["fault"] or row["state"]
    return {
        **row,
        "state": state,
        "image": image,
        "device": row["proplet"],
        "about": row["message"],
    }


def _format_round(site: ReadModel, row: Row, now: float) -> Row:
    left = estimate_round_time_left(site, str(row["round"]), now)
    return {**row, "time": left and str(left), "about": row["message"]}


def _fit_table(
    columns: Sequence[str], rows: Sequence[Row], format_row: Callable[[Row], Row], lines: int
) -> list[str]:
    """Format a blank line and a table within a height limit, with a count of omitted rows."""
    room = max(1, lines - 2)
    left_out = len(rows) - room
    shown = rows if left_out <= 0 else rows[: max(1, room - 1)]
    more = [] if left_out <= 0 else [f"… {len(rows) - len(shown)} more"]
    return [
        "",
        *map(escape_control_characters, format_table(columns, [*map(format_row, shown)])),
        *more,
    ]
