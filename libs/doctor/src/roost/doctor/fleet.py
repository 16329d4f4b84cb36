"""Checks for the presence and machines of a site's devices."""

from collections.abc import Iterable, Iterator, Sequence

from roost.client.state.device_rows import Row, format_limitations
from roost.doctor import success_messages
from roost.doctor.finding import WARNING, Finding, fault_finding, passed_finding


def summarize_presence(online: Sequence[Row], others: Sequence[Row]) -> Finding:
    """Summarize which proplets are online and which are offline."""
    online_names = ", ".join(str(row["proplet"]) for row in online)
    if others:
        offline_names = ", ".join(str(row["proplet"]) for row in others)
        return Finding(
            "proplets", WARNING, f"{online_names or 'none'} online; offline: {offline_names}"
        )
    if not online_names:
        return Finding("proplets", WARNING, "none online")
    return passed_finding("proplets", success_messages.PROPLETS, names=online_names)


def check_limitations(proplets: Iterable[Row]) -> Iterator[Finding]:
    """Report the features that the devices' machines lack, as their presence describes them."""
    for text in format_limitations(proplets):
        yield Finding("devices", WARNING, text)


def list_drained_devices(proplets: Iterable[Row]) -> Iterator[Finding]:
    """Remind of drained proplets, which are no problem but are easily forgotten."""
    for row in proplets:
        if row["drain"]:
            name = str(row["proplet"])
            yield fault_finding(
                f"proplet {name}",
                "is drained",
                f"Run `roost device drain {name} --undo` to resume it",
                since=_optional_text(row, "drained_since"),
                why="it gets no tasks",
                level=WARNING,
            )


def _optional_text(row: Row, name: str) -> str | None:
    value = row[name]
    return None if value is None else str(value)
