"""Checks for online devices: missed heartbeats, clock skew, and lost labels or mounts."""

from collections.abc import Collection, Iterator, Sequence
from datetime import UTC, datetime
from itertools import islice
from typing import NamedTuple

from roost.client.formatting.quantities import format_rough_duration
from roost.client.formatting.timestamps import unix_seconds
from roost.client.state.read_model import EntityKind, ReadModel
from roost.doctor import packet_loss
from roost.doctor.finding import PROBLEM, WARNING, Finding, fault_finding
from roost.protocol.task.presence import (
    TELEMETRY_RETENTION_PERIODS,
    Presence,
    PresenceStatus,
    Telemetry,
)
from roost.protocol.task.proplet_state import PropletState
from roost.protocol.task.topics import PROPLET_STATE, TELEMETRY

SET_CLOCK_REMEDY = (
    "Set the clock with `sudo timedatectl set-ntp true`, or manually with `sudo date -s`"
)
_MAX_FINDINGS = 20
# Allow for one late sample, and for a reconnect, which takes a few seconds.
_SILENT_PERIODS = 2.5
_SILENT_S = 25.0
_MAX_SKEW_S = 300.0
# A removal may be intentional, so stop reporting it after this time.
_RECENT_S = 3600.0
_RESTORE_REMEDIES = {
    "label": "On that device, add it back to ROOST_LABELS in /var/lib/roost/proplet.env, then run "
    "`sudo systemctl restart roost-proplet`",
    "mount": "On that device, check that its disk is mounted (`lsblk`), that ROOST_DATA_DIR is "
    "right and that it contains the folder. `roost doctor` there gives details, and "
    "`roost data import` creates a dataset",
    "program": "Allow it again with `roost program allow` on that device",
}


class _OnlineDevice(NamedTuple):
    """An online device.

    Attributes:
        presence: Its presence message.
        state: The manager's state for it.
        telemetry: Its latest telemetry.
        telemetry_at: When the broker received that telemetry, in Unix seconds, or None if unknown.
    """

    presence: Presence
    state: PropletState | None
    telemetry: Telemetry | None
    telemetry_at: float | None

    @property
    def subject(self) -> str:
        return f"proplet {self.presence.proplet_id}"

    @property
    def last_seen_at(self) -> float | None:
        """The Unix time of the device's latest telemetry or reconnection, whichever is later."""
        if self.telemetry_at is None or self.state is None or self.state.since is None:
            return self.telemetry_at
        return max(self.telemetry_at, unix_seconds(self.state.since))


def check_online_devices(
    site: ReadModel, explained: Collection[str], required_labels: Collection[str]
) -> Iterator[Finding]:
    """Check the devices that are online.

    Args:
        site: A snapshot of the site.
        explained: The devices whose silence another finding already explains.
        required_labels: The labels that schedules require, such as `label room=attic`.
    """
    devices = [*_online_devices(site)]
    unexplained = [device for device in devices if device.presence.proplet_id not in explained]
    yield from islice(_missed_heartbeats(unexplained, site.time), _MAX_FINDINGS)
    yield from islice(_clock_skew(devices), _MAX_FINDINGS)
    yield from islice(_lost_capabilities(devices, required_labels, site.time), _MAX_FINDINGS)
    lossy = (
        finding
        for device in devices
        for finding in packet_loss.check_reported_loss(device.subject, device.telemetry)
    )
    yield from islice(lossy, _MAX_FINDINGS)


def _online_devices(site: ReadModel) -> Iterator[_OnlineDevice]:
    for name in site.names(EntityKind.PROPLET):
        presence, telemetry = site.presence(name), site.read(TELEMETRY, Telemetry, name)
        if presence is None or presence.status is not PresenceStatus.ONLINE:
            continue
        retained, received_at = site.retained.get(TELEMETRY.format(proplet_id=name)), None
        if (
            retained is not None
            and retained.until is not None
            and telemetry is not None
            and telemetry.period_s
        ):
            received_at = retained.until - TELEMETRY_RETENTION_PERIODS * telemetry.period_s
        yield _OnlineDevice(
            presence, site.read(PROPLET_STATE, PropletState, name), telemetry, received_at
        )


def _missed_heartbeats(devices: Sequence[_OnlineDevice], now: float) -> Iterator[Finding]:
    """Report silent devices that the broker has not timed out yet, or whose last will was lost."""
    for device in devices:
        period_s = (device.telemetry and device.telemetry.period_s) or 0.0
        if device.last_seen_at and now - device.last_seen_at > max(
            _SILENT_S, _SILENT_PERIODS * period_s
        ):
            yield fault_finding(
                device.subject,
                "has sent no heartbeat",
                "Run `roost doctor` on that device to find out which",
                since=datetime.fromtimestamp(device.last_seen_at, UTC),
                why="its link is down or stalled, its proplet has hung, or it was locked out",
                level=WARNING,
            )


def _clock_skew(devices: Sequence[_OnlineDevice]) -> Iterator[Finding]:
    """Report clock skew. If all devices are off by the same amount, blame this machine."""
    skews = [
        (device, device.telemetry.clock - device.telemetry_at)
        for device in devices
        if device.telemetry is not None
        and device.telemetry.clock is not None
        and device.telemetry_at is not None
    ]
    skewed = [(device, skew_s) for device, skew_s in skews if abs(skew_s) > _MAX_SKEW_S]
    amounts = [skew_s for _, skew_s in skewed]
    if len(skewed) == len(skews) > 1 and max(amounts) - min(amounts) < _MAX_SKEW_S:
        why = f"it is {_describe_skew(-amounts[0])} those of all {len(skewed)} devices"
        yield fault_finding(
            "this machine", "has a wrong clock", SET_CLOCK_REMEDY, why=why, level=WARNING
        )
        return
    for device, skew_s in skewed:
        yield fault_finding(
            device.subject,
            "has a wrong clock",
            f"{SET_CLOCK_REMEDY} on that device",
            since=device.state.clock_since if device.state else None,
            why=f"it is {_describe_skew(skew_s)} this machine's, and so are the times in its logs",
            level=WARNING,
        )


def _describe_skew(ahead_s: float) -> str:
    return f"{format_rough_duration(abs(ahead_s))} {'ahead of' if ahead_s > 0 else 'behind'}"


def _lost_capabilities(
    devices: Sequence[_OnlineDevice], wanted: Collection[str], now: float
) -> Iterator[Finding]:
    """Report a device's lost labels, mounts and programs, if recent or still required."""
    for device in devices:
        if device.telemetry is not None and device.telemetry.trouble:
            continue  # The cause, such as an unreadable programs file, is reported separately.
        for lost, since in (device.state.lost if device.state else {}).items():
            kind, _, item = lost.partition(" ")
            if kind in _RESTORE_REMEDIES and (
                lost in wanted or now - unix_seconds(since) < _RECENT_S
            ):
                name = item.partition("=")[0]
                instead = device.presence.labels.get(name) if kind == "label" else None
                yield fault_finding(
                    device.subject,
                    f"is missing its {'dataset' if kind == 'mount' else kind} {item}",
                    f"{_RESTORE_REMEDIES[kind]}. Ignore this if the change was intended",
                    since=since,
                    why=instead and f"it has {name}={instead} instead",
                    level=PROBLEM if kind == "mount" else WARNING,
                )
