"""The boards of a site."""

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence

from roost.cli import success
from roost.cli.checks.finding import PROBLEM, WARNING, Finding, fault, ok
from roost.cli.views import Row, rivals_text
from roost.client.moments import unix_seconds
from roost.client.words import counted
from roost.protocol.task import versions
from roost.protocol.task.presence import PresenceStatus

#: Of a thousand boards whose network is away, the first ones are enough.
_NAMED = 20
_TASKS = 5
#: The broker notices within so long that a connection is dead.
_AT_ONCE_S = 90.0
_THERE = "`roost doctor` on that board says more"


def boards(
    proplets: Sequence[Row],
    explained: Collection[str],
    waiting: Mapping[str, Sequence[str]],
    lost: Collection[str],
) -> Iterator[Finding]:
    """All that is known of them.

    Args:
        proplets: the boards.
        explained: those of which it was said why they are away.
        waiting: tasks that have not begun, by board.
        lost: the boards whose connection ended without a clean disconnect.
    """
    online = [row for row in proplets if row["status"] == PresenceStatus.ONLINE]
    others = [row for row in proplets if row["status"] != PresenceStatus.ONLINE]
    yield there(online, others)
    gone = (row for row in others if row["status"] == PresenceStatus.OFFLINE)
    unexplained = [row for row in gone if row["proplet"] not in explained]
    yield from together(row for row in unexplained if row["proplet"] in lost)
    yield from away(unexplained, waiting)
    yield from (*rivals(proplets), *strangers(online), *troubled(online))
    yield from drained(online, waiting)


def there(online: Sequence[Row], others: Sequence[Row]) -> Finding:
    """The proplets that have connected, and those that are gone."""
    here = ", ".join(str(row["proplet"]) for row in online)
    if others:
        gone = ", ".join(str(row["proplet"]) for row in others)
        return Finding("proplets", WARNING, f"{here or 'none'} online; offline: {gone}")
    if not here:
        return Finding("proplets", WARNING, "none online")
    return ok("proplets", success.PROPLETS, names=here)


def away(proplets: Iterable[Row], waiting: Mapping[str, Sequence[str]]) -> Iterator[Finding]:
    """Proplets that are gone: since when and why, as far as they told."""
    for _, row in zip(range(_NAMED), proplets, strict=False):
        name, why, before = row["proplet"], _text(row, "why"), _text(row, "last_trouble")
        told = (why, before and f"it said last: {before}", _kept(waiting.get(str(name), ())))
        yield fault(
            f"proplet {name}",
            "is away",
            f"{_THERE}, also if it runs and is not let in; if it will not come back: "
            f"`roost proplet revoke {name}`",
            since=_text(row, "since"),
            why="; ".join(filter(None, told)),
            level=WARNING,
        )


def together(gone: Iterable[Row]) -> Iterator[Finding]:
    """Boards that were lost at the same moment have one cause, and none of them is it."""
    lost = [row for row in gone if row["since"]]
    last = max((unix_seconds(str(row["since"])) for row in lost), default=0.0)
    rows = [row for row in lost if last - unix_seconds(str(row["since"])) < _AT_ONCE_S]
    if len(rows) > 1:
        yield fault(
            counted(len(rows), "board"),
            "went at once, and are away",
            "Look at what they share: power, the switch or Wi-Fi, and this machine's address and "
            "firewall (`sudo nft list ruleset`). `roost doctor` on one of them says more",
            since=min((str(row["since"]) for row in rows), key=unix_seconds),
            why=", ".join(str(row["proplet"]) for row in rows[:_NAMED]),
        )


def rivals(proplets: Iterable[Row]) -> Iterator[Finding]:
    """Names that two boards use."""
    for row in proplets:
        if (text := rivals_text(row)) is not None:
            yield Finding(f"proplet {row['proplet']}", PROBLEM, text)


def strangers(proplets: Iterable[Row]) -> Iterator[Finding]:
    """Proplets that get no tasks, because their Roost is too old or too new for this one."""
    for row in proplets:
        theirs = int(str(row["protocol"]))
        if versions.work_together(versions.VERSION, theirs):
            continue
        cure = "Update manager and this command, and start them again: `roost up`"
        if theirs < versions.VERSION:
            cure = f"On the broker's machine: `roost proplet update {row['proplet']}`"
        yield fault(
            f"proplet {row['proplet']}",
            "gets no tasks",
            cure,
            since=_text(row, "since"),
            why=f"it speaks version {theirs} of the task protocol, this Roost {versions.VERSION}",
        )


def troubled(proplets: Iterable[Row]) -> Iterator[Finding]:
    """Proplets that something keeps from their work, such as a full disk."""
    for row in proplets:
        if row["trouble"] is not None:
            yield fault(
                f"proplet {row['proplet']}",
                "cannot do its work",
                _THERE,
                since=_text(row, "trouble_since"),
                why=str(row["trouble"]),
            )


def drained(proplets: Iterable[Row], waiting: Mapping[str, Sequence[str]]) -> Iterator[Finding]:
    """Proplets that get no tasks, because somebody wanted so; that is forgotten easily."""
    for row in proplets:
        if row["drain"]:
            name = str(row["proplet"])
            yield fault(
                f"proplet {name}",
                "is drained",
                f"`roost proplet drain {name} --undo` ends that",
                since=_text(row, "drained_since"),
                why=_kept(waiting.get(name, ())) or "it gets no tasks",
                level=WARNING,
            )


def _kept(tasks: Sequence[str]) -> str | None:
    """Say which tasks a board keeps waiting."""
    more = ", …" if len(tasks) > _TASKS else ""
    named = ", ".join(tasks[:_TASKS]) + more
    return f"it keeps {counted(len(tasks), 'task')} waiting: {named}" if tasks else None


def _text(row: Row, name: str) -> str | None:
    found = row[name]
    return None if found is None else str(found)
