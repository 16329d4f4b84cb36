"""Checks of a site's retained topics for what is not an open problem: connections and upgrades."""

from collections.abc import Iterator
from itertools import islice
from typing import Final

from roost.client.state.device_rows import proplet_rows
from roost.client.state.read_model import EntityKind, ReadModel
from roost.doctor import fleet, packet_loss, streams
from roost.doctor.finding import WARNING, Finding, fault_finding
from roost.protocol.task.presence import PresenceStatus, Telemetry
from roost.protocol.task.schedule import ScheduleState
from roost.protocol.task.topics import SCHEDULE_STATE, TELEMETRY, WORKLOADS_STATE
from roost.protocol.task.workloads import WorkloadsState

KINDS: Final = (EntityKind.PROPLET, EntityKind.TASK, EntityKind.SCHEDULE)
"""The kinds of entities that a snapshot needs for `check_site`."""
_MAX_FINDINGS: Final = 20


def check_site(site: ReadModel) -> Iterator[Finding]:
    """Check the devices' connections and machines, and list what was left paused."""
    rows = proplet_rows(site)
    online = [row for row in rows if row["status"] == PresenceStatus.ONLINE]
    others = [row for row in rows if row["status"] != PresenceStatus.ONLINE]
    yield fleet.summarize_presence(online, others)
    yield from fleet.check_limitations(online)
    lossy = (
        finding
        for name in (str(row["proplet"]) for row in online)
        for finding in packet_loss.check_reported_loss(
            f"proplet {name}", site.read(TELEMETRY, Telemetry, name)
        )
    )
    yield from islice(lossy, _MAX_FINDINGS)
    tasks = map(site.task, site.names(EntityKind.TASK))
    yield from streams.check_streams(tasks, site.read(WORKLOADS_STATE, WorkloadsState))
    yield from fleet.list_drained_devices(online)
    yield from islice(_list_paused_schedules(site), _MAX_FINDINGS)


def _list_paused_schedules(site: ReadModel) -> Iterator[Finding]:
    """Remind of paused schedules, which are no problem but are easily forgotten."""
    for name in site.names(EntityKind.SCHEDULE):
        schedule = site.require_message(SCHEDULE_STATE, ScheduleState, name)
        if schedule.paused:
            remedy = f"Resume it with `roost schedule pause {name} --off`"
            since = schedule.paused_since
            yield fault_finding(f"schedule {name}", "is paused", remedy, since=since, level=WARNING)
