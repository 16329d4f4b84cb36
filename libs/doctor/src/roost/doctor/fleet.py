"""Checks for the availability and compatibility of a site's devices."""

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence

from roost.client.formatting.quantities import format_count
from roost.client.formatting.timestamps import unix_seconds
from roost.client.state.device_rows import Row, duplicate_name_warning, format_limitations
from roost.doctor import success_messages
from roost.doctor.finding import PROBLEM, WARNING, Finding, fault_finding, passed_finding
from roost.protocol.task import protocol_versions
from roost.protocol.task.presence import PresenceStatus
from roost.wire.name_lists import abbreviate_names

# An outage can affect a thousand devices, so list only the first few.
_MAX_NAMES_SHOWN = 20
# The broker detects a dead connection within this time.
_OUTAGE_WINDOW_S = 90.0
_RUN_DOCTOR_THERE = "Run `roost doctor` on that device for details"


def check_fleet(
    proplets: Sequence[Row],
    explained: Collection[str],
    waiting: Mapping[str, Sequence[str]],
    lost: Collection[str],
) -> Iterator[Finding]:
    """Run all fleet checks.

    Args:
        proplets: A row for each device.
        explained: The devices whose absence another finding already explains.
        waiting: The IDs of tasks that have not started, by device.
        lost: The devices whose connection ended without a clean disconnect.
    """
    online = [row for row in proplets if row["status"] == PresenceStatus.ONLINE]
    others = [row for row in proplets if row["status"] != PresenceStatus.ONLINE]
    yield summarize_presence(online, others)
    offline = (row for row in others if row["status"] == PresenceStatus.OFFLINE)
    unexplained = [row for row in offline if row["proplet"] not in explained]
    yield from check_correlated_outage(row for row in unexplained if row["proplet"] in lost)
    yield from check_offline_devices(unexplained, waiting)
    yield from (
        *check_duplicate_names(proplets),
        *check_limitations(online),
        *check_protocol_versions(online),
        *check_faulty_devices(online),
    )
    yield from check_drained_devices(online, waiting)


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


def check_offline_devices(
    proplets: Iterable[Row], waiting: Mapping[str, Sequence[str]]
) -> Iterator[Finding]:
    """Report each offline proplet, with the time and the reason if known."""
    for _, row in zip(range(_MAX_NAMES_SHOWN), proplets, strict=False):
        name, why, last_error = (
            row["proplet"],
            _optional_text(row, "why"),
            _optional_text(row, "last_trouble"),
        )
        details = (
            why,
            last_error and f"last error: {last_error}",
            _describe_waiting(waiting.get(str(name), ())),
        )
        yield fault_finding(
            f"proplet {name}",
            "is offline",
            f"{_RUN_DOCTOR_THERE}, even if it is running but cannot log in. If it will not "
            f"return, run `roost device remove {name}`",
            since=_optional_text(row, "since"),
            why="; ".join(filter(None, details)),
            level=WARNING,
        )


def check_correlated_outage(offline: Iterable[Row]) -> Iterator[Finding]:
    """Report devices that dropped out at the same time, which suggests a shared cause."""
    lost = [row for row in offline if row["since"]]
    last = max((unix_seconds(str(row["since"])) for row in lost), default=0.0)
    rows = [row for row in lost if last - unix_seconds(str(row["since"])) < _OUTAGE_WINDOW_S]
    if len(rows) > 1:
        yield fault_finding(
            format_count(len(rows), "board"),
            "went offline together, and have been offline",
            "Check what they share: power, the switch or Wi-Fi, and this machine's address and "
            "firewall (`sudo nft list ruleset`). Run `roost doctor` on one of them for details",
            since=min((str(row["since"]) for row in rows), key=unix_seconds),
            why=", ".join(str(row["proplet"]) for row in rows[:_MAX_NAMES_SHOWN]),
        )


def check_duplicate_names(proplets: Iterable[Row]) -> Iterator[Finding]:
    """Report proplet names that two devices are using."""
    for row in proplets:
        if (text := duplicate_name_warning(row)) is not None:
            yield Finding(f"proplet {row['proplet']}", PROBLEM, text)


def check_limitations(proplets: Iterable[Row]) -> Iterator[Finding]:
    """Report the features that the devices' machines lack, as their presence describes them."""
    for text in format_limitations(proplets):
        yield Finding("devices", WARNING, text)


def check_protocol_versions(proplets: Iterable[Row]) -> Iterator[Finding]:
    """Report proplets that get no tasks because their protocol version is incompatible."""
    for row in proplets:
        device_version = int(str(row["protocol"]))
        if protocol_versions.are_compatible(protocol_versions.VERSION, device_version):
            continue
        remedy = "Upgrade the manager and this command, then restart them with `roost up`"
        if device_version < protocol_versions.VERSION:
            remedy = f"On the broker's machine, run `roost device update {row['proplet']}`"
        yield fault_finding(
            f"proplet {row['proplet']}",
            "gets no tasks",
            remedy,
            since=_optional_text(row, "since"),
            why=f"it uses version {device_version} of the task protocol, "
            f"not {protocol_versions.VERSION}",
        )


def check_faulty_devices(proplets: Iterable[Row]) -> Iterator[Finding]:
    """Report proplets that have a fault, such as a full disk."""
    for row in proplets:
        if row["trouble"] is not None:
            yield fault_finding(
                f"proplet {row['proplet']}",
                "has a fault",
                _RUN_DOCTOR_THERE,
                since=_optional_text(row, "trouble_since"),
                why=str(row["trouble"]),
            )


def check_drained_devices(
    proplets: Iterable[Row], waiting: Mapping[str, Sequence[str]]
) -> Iterator[Finding]:
    """Warn about drained proplets, which are easily forgotten."""
    for row in proplets:
        if row["drain"]:
            name = str(row["proplet"])
            yield fault_finding(
                f"proplet {name}",
                "is drained",
                f"Run `roost device drain {name} --undo` to resume it",
                since=_optional_text(row, "drained_since"),
                why=_describe_waiting(waiting.get(name, ())) or "it gets no tasks",
                level=WARNING,
            )


def _describe_waiting(tasks: Sequence[str]) -> str | None:
    """Describe the tasks that are waiting for a device, or return None if there are none."""
    named = abbreviate_names(tasks)
    return f"it keeps {format_count(len(tasks), 'task')} waiting: {named}" if tasks else None


def _optional_text(row: Row, name: str) -> str | None:
    value = row[name]
    return None if value is None else str(value)
