"""One table row per device, and descriptions of why a device takes no tasks."""

from collections.abc import Iterable, Mapping
from typing import cast

from roost.client.formatting.timestamps import format_local_time, unix_seconds
from roost.client.state.read_model import EntityKind, ReadModel
from roost.client.state.task_blockers import INCOMPATIBLE, Blocker
from roost.protocol.task.presence import PresenceStatus
from roost.wire.name_lists import abbreviate_names

Row = dict[str, object]

_NEWER_KEYS = ("device_model", "os", "owner_labels", "operator_labels", "limitations")
_NO_OUTAGE_S = 1.0
"""After a server restart, a device's last will and its presence arrive within this many seconds."""
_RECENT_S = 86_400.0
"""How long a device's past outage is still reported."""


def proplet_rows(site: ReadModel) -> list[Row]:
    """Return one row per proplet in natural order, so that pi-10 follows pi-9."""
    lines, proplets = (
        site.summaries(EntityKind.PROPLET),
        map(site.proplet, site.names(EntityKind.PROPLET)),
    )
    rows: list[Row] = []
    for fields in proplets:
        name = fields.pop("name")
        # New keys go last, because scripts may read the JSON values by position.
        newer = {key: fields.pop(key, {}) for key in _NEWER_KEYS}
        rows.append({"proplet": name, **fields, "waits": _wait_text(lines[name].waits), **newer})
    return rows


def _wait_text(waits: Blocker | None) -> str | None:
    """Describe a device's blocker. An incompatibility never ends by itself, so it has its fix."""
    if waits is not None and waits.reason in INCOMPATIBLE:
        return f"{waits.text}. {waits.cure}"
    return None if waits is None else waits.text


def format_limitations(rows: Iterable[Row]) -> list[str]:
    """Describe each limitation of the devices' machines once, with the devices that have it."""
    devices = dict[str, list[str]]()
    for row in rows:
        for text in cast("Mapping[str, str]", row["limitations"]).values():
            devices.setdefault(text, []).append(str(row["proplet"]))
    return [f"{abbreviate_names(names)}: {text}" for text, names in devices.items()]


def format_pause_reason(row: Row) -> str | None:
    """Explain why an online device is paused, unless its row already shows the reason."""
    is_shown = row["status"] != PresenceStatus.ONLINE or row["drain"] or row["trouble"]
    return None if is_shown or row["waits"] is None else str(row["waits"])


def format_offline_reason(row: Row) -> str | None:
    """Describe since when and why a device is offline, as far as the manager knows."""
    if row["status"] != PresenceStatus.OFFLINE or not (row["since"] or row["why"]):
        return None
    since = f"since {format_local_time(str(row['since']))}" if row["since"] else "for a long time"
    reason = f": {row['why']}" if row["why"] else ""
    trouble = f"; last reported problem: {row['last_trouble']}" if row["last_trouble"] else ""
    return f"{since}{reason}{trouble}"


def duplicate_name_warning(row: Row) -> str | None:
    """Return a warning and its fix if two devices use the row's name, otherwise None."""
    if not row["rivals_at"]:
        return None
    return (
        f"two devices use the name {row['proplet']} (last at "
        f"{format_local_time(str(row['rivals_at']))}), for example after an SD card was cloned: "
        "stop one, remove its `proplet.env`, and enroll it with a new invitation (`roost device "
        "invite`)"
    )


def format_last_outage(row: Row, now: float) -> str | None:
    """Describe the last outage of a device that came back online within the past day."""
    if row["status"] != PresenceStatus.ONLINE or not (row["since"] and row["away_since"]):
        return None
    if now - unix_seconds(str(row["since"])) > _RECENT_S:
        return None
    left_at, back_at = (unix_seconds(str(row[name])) for name in ("away_since", "since"))
    if back_at - left_at <= _NO_OUTAGE_S:
        return None
    start, end = (format_local_time(str(row[name])) for name in ("away_since", "since"))
    return f"was offline from {start} until {end}: {row['why']}"
