"""Checks based on a site's retained topics: its devices, tasks, schedules and models."""

from collections.abc import Collection, Iterator

from roost.client.state.device_rows import proplet_rows
from roost.client.state.read_model import EntityKind, ReadModel
from roost.doctor import (
    device_health,
    fleet,
    queued_tasks,
    round_failures,
    schedules,
    streams,
    task_failures,
)
from roost.doctor.finding import Finding
from roost.doctor.legacy_messages import offline_reason_code
from roost.protocol.task.presence import PresenceStatus
from roost.protocol.task.proplet_state import PropletState
from roost.protocol.task.reason_codes import OfflineCode
from roost.protocol.task.schedule import ScheduleState
from roost.protocol.task.topics import PROPLET_STATE, SCHEDULE_STATE, WORKLOADS_STATE
from roost.protocol.task.workloads import WorkloadsState


def check_site(
    site: ReadModel, explained: Collection[str], now: float, troubled: Collection[str] = ()
) -> Iterator[Finding]:
    """Run all checks on a snapshot of the site.

    Args:
        site: The snapshot.
        explained: The devices whose absence another finding already explains.
        now: The current time, in Unix seconds.
        troubled: The experiments that have an open problem.
    """
    rows, launched = proplet_rows(site), [site.task(name) for name in site.names(EntityKind.TASK)]
    states = (
        site.read(PROPLET_STATE, PropletState, name) for name in site.names(EntityKind.PROPLET)
    )
    lost = {
        state.proplet_id
        for state in states
        if state and offline_reason_code(state) == OfflineCode.LOST
    }
    yield from fleet.check_fleet(
        rows, explained, queued_tasks.pending_tasks_by_device(launched), lost
    )
    planned = [
        site.require_message(SCHEDULE_STATE, ScheduleState, name)
        for name in site.names(EntityKind.SCHEDULE)
    ]
    yield from schedules.check_paused_schedules(planned)
    planned = [schedule for schedule in planned if not schedule.paused]
    required_labels = {
        f"label {k}={v}" for schedule in planned for k, v in (schedule.selector or {}).items()
    }
    yield from device_health.check_online_devices(site, explained, required_labels)
    unavailable = {
        str(row["proplet"])
        for row in rows
        if row["drain"] or row["status"] == PresenceStatus.OFFLINE
    }
    presences = [*filter(None, map(site.presence, site.names(EntityKind.PROPLET)))]
    labels = {presence.proplet_id: presence.effective_labels for presence in presences}
    yield from schedules.check_schedules(planned, labels)
    unmatched = {
        schedule.schedule_id
        for schedule in planned
        if not schedules.selector_matches_any_device(schedule, labels)
    }
    launched = [
        task for task in launched if task_failures.schedule_id_of_task(task) not in unmatched
    ]
    devices = {*site.names(EntityKind.PROPLET)}
    current = [
        task
        for task in launched
        if not task_failures.is_old_task_of_revoked_device(task, devices, now)
    ]
    projects = {
        f"program:{project.digest}": project.name
        for presence in presences
        for project in presence.projects or ()
    }
    yield from task_failures.check_tasks(current, now, projects)
    reported = unavailable - {*explained}
    yield from queued_tasks.check_longest_blocked_task(
        (task for task in launched if task.tally is None and task.proplet not in reported), now
    )
    yield from streams.check_streams(launched, site.read(WORKLOADS_STATE, WorkloadsState))
    slots = {presence.proplet_id: presence.slots for presence in presences if presence.slots}
    yield from queued_tasks.check_saturated_devices(
        launched, {name: slots[name] for name in slots.keys() - unavailable}
    )
    yield from round_failures.check_failed_training(site, now, troubled)
    yield from round_failures.check_model_regressions(site, now)
