"""The content of retained topics, as rows for tables."""

import re
from collections import Counter
from collections.abc import Container, Iterable, Sequence, Sized
from datetime import datetime

from roost.cli.options import Call
from roost.cli.tasks.text import reported, update_news
from roost.client.lines import Name, natural
from roost.client.moments import unix_seconds
from roost.client.read_model import Kind, Site
from roost.client.waits import Wait
from roost.client.words import image_text
from roost.protocol.task.health import Health
from roost.protocol.task.presence import PresenceStatus
from roost.protocol.task.state import TaskState, TaskStatus
from roost.wire.ids import DERIVED_SEPARATOR

Row = dict[str, object]
#: The time in an id that `fresh_id` made.
_MADE_AT = re.compile(r"(?<=-)[0-9]{4}-[0-9]{6}(?=-)")

#: What rows of rounds have, and how the wire calls it.
_OF_ROUNDS = {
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

#: States in which a task is at a device.
_AT_DEVICE = (TaskStatus.DISPATCHED, TaskStatus.RUNNING)

#: After a server restart, a device's last will and its presence arrive within this many seconds.
_NO_OUTAGE_S = 1.0
#: So long it is told that a device was away.
_RECENT_S = 86_400.0

#: The embedded broker hands out no more retained messages than this for one wildcard.
_EMBEDDED_LIMIT = 100


def tell_if_cut(call: Call, rows: Sized) -> None:
    """Note that a list may be cut, which the embedded broker does after 100 topics."""
    instance = call.state.read_instance()
    embedded = instance is not None and instance.kind == "embedded"
    if embedded and len(rows) >= _EMBEDDED_LIMIT:
        call.out.note(
            "There may be more: the embedded broker lists 100 at most, mosquitto lists all."
        )


def proplet_rows(site: Site) -> list[Row]:
    """One row a proplet: pi-10 comes after pi-9."""
    lines, found = site.lines(Kind.PROPLET), map(site.proplet, site.names(Kind.PROPLET))
    return [
        {"proplet": (name := fields.pop("name")), **fields, "waits": _words(lines[name].waits)}
        for fields in found
    ]


def _words(waits: Wait | None) -> str | None:
    return None if waits is None else waits.text


def rest_text(row: Row) -> str | None:
    """Why a device that is online begins nothing, unless its row says so anyway."""
    is_told = row["status"] != PresenceStatus.ONLINE or row["drain"] or row["trouble"]
    return None if is_told or row["waits"] is None else str(row["waits"])


def away_text(row: Row) -> str | None:
    """Since when a device is away and why, as far as its manager knows."""
    if row["status"] != PresenceStatus.OFFLINE or not (row["since"] or row["why"]):
        return None
    since = f"since {local_time(str(row['since']))}" if row["since"] else "for long"
    why = f": {row['why']}" if row["why"] else ""
    trouble = f"; it said last: {row['last_trouble']}" if row["last_trouble"] else ""
    return f"{since}{why}{trouble}"


def rivals_text(row: Row) -> str | None:
    """That two devices use one name, and what to do."""
    if not row["rivals_at"]:
        return None
    return (
        f"two boards use the name {row['proplet']} (last at {local_time(str(row['rivals_at']))}), "
        "as after a memory card was copied: stop one, remove its `proplet.env`, and let it join by "
        "an invitation of its own (`roost proplet invite`)"
    )


def back_text(row: Row, now: float) -> str | None:
    """When and why a device was away that came back within a day."""
    if row["status"] != PresenceStatus.ONLINE or not (row["since"] and row["away_since"]):
        return None
    if now - unix_seconds(str(row["since"])) > _RECENT_S:
        return None
    left_at, back_at = (unix_seconds(str(row[name])) for name in ("away_since", "since"))
    if back_at - left_at <= _NO_OUTAGE_S:
        return None
    went, came = (local_time(str(row[name])) for name in ("away_since", "since"))
    return f"was away from {went} until {came}: {row['why']}"


def round_rows(site: Site, names: Iterable[str] | None = None) -> list[Row]:
    """One row a round; of all that are known, or of these."""
    found = [site.round(name).fields for name in _these(site, Kind.ROUND, names)]
    return [
        {name: fields[told] for name, told in _OF_ROUNDS.items() if told in fields}
        for fields in found
    ]


def _these(site: Site, kind: Kind, names: Iterable[str] | None) -> Iterable[str]:
    return site.names(kind) if names is None else names


def newest(rows: Sequence[Row], number: int) -> list[Row]:
    """The last `number` rows of tasks, newest last, as far as states and ids tell."""
    return sorted(rows, key=_age)[-number:]


def _age(row: Row) -> tuple[bool, str, bool, str, Name]:
    name = str(row["task"])
    made = _MADE_AT.search(name)
    running = not TaskStatus(str(row["state"])).final
    since = str(row.get("since") or "")  # managers of before do not tell
    return running, since, DERIVED_SEPARATOR not in name, made[0] if made else "", natural(name)


def seconds(state: TaskState, now: float) -> float | None:
    """How long a task ran, or has been in its state since its last start if it has not ended.

    What it said of that itself may be days old. None: its manager is of before, and does not tell.
    """
    if state.state.final:
        return state.durations.running_s
    if state.since is None:
        return None
    return max(0, round(now - unix_seconds(state.since)))


def local_time(moment: str) -> str:
    """A moment of a message as this machine's clock shows it."""
    return f"{datetime.fromisoformat(moment).astimezone():%Y-%m-%d %H:%M:%S}"


def for_people(rows: Iterable[Row]) -> list[Row]:
    """Return rows as a table shows them: short digests, which nobody copies, and local time.

    What a task did when its device was heard last is not what it does.
    """
    rows = ({**row, "state": "away"} if row.get("away") else row for row in rows)
    shown = {"image": image_text, "since": local_time}
    return [
        {**row, **{name: how(str(row[name])) for name, how in shown.items() if row.get(name)}}
        for row in rows
    ]


def well(states: Sequence[TaskState], away: Container[str | None] = ()) -> Counter[str]:
    """On how many devices each service for several does well, but for those that are away."""
    found: Counter[str] = Counter()
    for state in states:
        if state.group is not None and state.service is not None and not state.state.final:
            found[state.group] += not (_is_ill(state) or state.proplet in away)
    return found


def unwell(states: Sequence[TaskState], away: Container[str | None] = ()) -> dict[str, str]:
    """Why parts of tasks for several proplets do not run well; the first one is enough."""
    found: dict[str, str] = {}
    for state in states:
        if state.group is None or state.state.final or not state.message:
            continue
        if _is_ill(state):
            found.setdefault(state.group, f"{state.proplet}: {state.message}")
        elif state.proplet in away:
            found.setdefault(state.group, state.message)
    return found


def _is_ill(state: TaskState) -> bool:
    return state.service is not None and state.service.health is Health.UNHEALTHY


def task_rows(site: Site, now: float, names: Iterable[str] | None = None) -> list[Row]:
    """One row a task; of all that are known, or of these."""
    states = [site.task(name) for name in _these(site, Kind.TASK, names)]
    proplets = site.lines(Kind.PROPLET).values()
    away = {each.id for each in proplets if each.status != PresenceStatus.ONLINE}
    ill, up = unwell(states, away), well(states, away)

    def where(state: TaskState) -> str | None:
        if state.tally is None:
            return state.proplet
        return f"{up.get(state.task_id, state.tally.succeeded)} of {state.tally.proplets}"

    def held_up(state: TaskState) -> str | None:
        waits = None if state.state.final else site.holds_up(state)
        return None if waits is None else f"{state.proplet} {waits.text}"

    return [
        {
            "task": state.task_id,
            "image": state.image,
            "state": state.state.value,
            "proplet": where(state),
            "group": state.group,
            "attempt": state.attempt,
            "since": state.since,
            "seconds": seconds(state, now),
            "away": state.proplet in away and state.state in _AT_DEVICE,
            "reason": state.reason,
            "message": state.message
            or held_up(state)
            or ill.get(state.task_id)
            or update_news(state)
            or (None if state.state.final else reported(state) or None),
        }
        for state in states
    ]
