"""How a terminal shows a site as it is now."""

from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Final

from roost.cli.views import Row, away_text, proplet_rows, rest_text, round_rows, task_rows
from roost.client.read_model import SOURCES, Kind, Site
from roost.client.table import harmless, table
from roost.client.time_left import time_left_of_round
from roost.client.words import image_text
from roost.protocol.task.presence import PresenceStatus, Telemetry
from roost.protocol.task.state import TaskStatus
from roost.protocol.task.topics import TELEMETRY
from roost.wire.message import Message

TOPICS: Final = tuple(
    topic.filter for topic, kind in SOURCES if kind in (Kind.PROPLET, Kind.TASK, Kind.ROUND)
)
_DEVICES: Final = ("device", "state", "tasks", "load", "free MB", "battery", "about")
_TASKS: Final = ("task", "image", "state", "device", "seconds", "about")
_ROUNDS: Final = ("round", "state", "updates", "of", "time", "about")


def told(site: Site) -> dict[str, object]:
    """Return all devices, and what runs or waits, for a program."""
    names = site.names(Kind.PROPLET)
    rounds = (site.round(name).state for name in _unfinished(site, Kind.ROUND))
    feels = {name: site.read(TELEMETRY, Telemetry, name) for name in names}
    return {
        "devices": _plain(filter(None, map(site.presence, names))),
        "tasks": _plain(site.task(name) for name in _unfinished(site, Kind.TASK)),
        "rounds": _plain(filter(None, rounds)),
        "telemetry": {name: each.model_dump(mode="json") for name, each in feels.items() if each},
    }


def _plain(messages: Iterable[Message]) -> list[dict[str, object]]:
    return [each.model_dump(mode="json", exclude_none=True) for each in messages]


def screen(site: Site, lines: int, now: float) -> Iterator[str]:
    """Yield what a terminal with so many lines shows, the busiest and troubled first."""
    devices = proplet_rows(site)
    devices.sort(key=_urgency)
    tasks = task_rows(site, now, _unfinished(site, Kind.TASK))
    rounds = round_rows(site, _unfinished(site, Kind.ROUND))
    online = sum(each["status"] == PresenceStatus.ONLINE for each in devices)
    waiting = sum(each["state"] == TaskStatus.QUEUED for each in tasks)
    away = sum(bool(each["away"]) for each in tasks)
    yield (
        f"{online} of {len(devices)} devices online, {len(tasks) - waiting - away} tasks run, "
        f"{waiting} wait, {len(rounds)} rounds"
        + (f"; {away} on devices that are away" if away else "")
    )
    tables: list[tuple[Sequence[str], list[Row], Callable[[Row], Row]]] = [
        (_ROUNDS, rounds, lambda row: _round(site, row, now)),
        (_TASKS, tasks, _task),
        (_DEVICES, devices, _device),
    ]
    left = lines - 1
    for number, (columns, rows, in_words) in enumerate(tables):
        if rows:
            shown = _cut(columns, rows, in_words, left // (len(tables) - number))
            left -= len(shown)
            yield from shown


def _unfinished(site: Site, kind: Kind) -> list[str]:
    return [line.id for line in site.unfinished(kind)][::-1]


def _urgency(row: Row) -> tuple[bool, bool, int]:
    running = row["running"]
    assert isinstance(running, int)
    return row["trouble"] is None, row["status"] != PresenceStatus.ONLINE, -running


def _device(row: Row) -> Row:
    is_draining = row["drain"] and row["status"] == PresenceStatus.ONLINE
    return {
        **row,
        "device": row["proplet"],
        "state": row["drain"] if is_draining else row["status"],
        "tasks": row["running"],
        "free MB": row["memory_free_mb"],
        "battery": None if row["battery"] is None else f"{row['battery']:.0f} %",
        "about": row["trouble"] or away_text(row) or rest_text(row) or row["labels"],
    }


def _task(row: Row) -> Row:
    image = image_text(str(row["image"])) if row["image"] else None
    state = "away" if row["away"] else row["state"]
    return {
        **row,
        "state": state,
        "image": image,
        "device": row["proplet"],
        "about": row["message"],
    }


def _round(site: Site, row: Row, now: float) -> Row:
    left = time_left_of_round(site, str(row["round"]), now)
    return {**row, "time": left and str(left), "about": row["message"]}


def _cut(
    columns: Sequence[str], rows: Sequence[Row], in_words: Callable[[Row], Row], lines: int
) -> list[str]:
    """Return an empty line and a table, so many lines in all; rows left out are counted."""
    room = max(1, lines - 2)
    left_out = len(rows) - room
    shown = rows if left_out <= 0 else rows[: max(1, room - 1)]
    more = [] if left_out <= 0 else [f"… {len(rows) - len(shown)} more"]
    return ["", *map(harmless, table(columns, [*map(in_words, shown)])), *more]
