"""The wiring of the manager's two lists of problems: those of its work, and those of its host."""

import os
import time
from collections import defaultdict
from collections.abc import Collection, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Final

from roost.chassis.alerts.channels import SUBJECT_KIND
from roost.chassis.alerts.dispatcher import AlertDispatcher
from roost.chassis.heartbeats import SILENT_SERVER_FIX, HeartbeatWatcher
from roost.chassis.host_problems import FILE_NAME, HostProblemMonitor
from roost.chassis.problems.gauge import register_problem_gauge
from roost.chassis.problems.records import RECONNECT_S, Fault
from roost.chassis.problems.reporting_core import ProblemSource
from roost.chassis.service import ServiceContext
from roost.chassis.storage.disk_status import read_disk_status
from roost.manager.adapters import host_faults
from roost.manager.core.effects import Alert
from roost.manager.core.problems import detection, device_setup
from roost.manager.settings import ManagerSettings
from roost.protocol.task.problem_codes import ProblemCode
from roost.protocol.task.topics import HOST_PROBLEMS, MANAGER, PROBLEMS
from roost.wire.service_messages import FailingChannel

_REMOVAL_ADVICE: Final = (
    ". If you removed it, list the remaining services in the manager's ROOST_WATCHED_SERVICES"
)
_CHANNEL_FIX: Final = (
    "Run `roost site test-alert` on the server, and correct or remove the channel. Each alert is "
    "retried for a day"
)


def work_problems(alert_after_s: float | None) -> ProblemSource:
    """Define the problems of devices, services and schedules."""
    return ProblemSource(
        PROBLEMS,
        detection.find_faults,
        detection.SCANNED_KINDS,
        lambda line: Alert(line.subject, line.predicate),
        alert_after_s,
        device_setup.explain_end,
    )


def monitor_host(
    context: ServiceContext, settings: ManagerSettings, alerts: AlertDispatcher
) -> HostProblemMonitor:
    """Create the monitor of the server's own problems, and register the gauge of both lists."""
    servers = HeartbeatWatcher(context, MANAGER, settings.site_services)
    restart_fix = SILENT_SERVER_FIX + ("" if settings.site_services else _REMOVAL_ADVICE)
    bridge = host_faults.BridgeWatcher(context.session)
    watched = [Path(name) for name in settings.watched_certificates.split(os.pathsep) if name]
    backups = host_faults.BackupWatcher(Path(settings.watched_backups))

    def find_faults(at: float) -> Iterator[Fault]:
        yield from servers.find_silent_servers(at, restart_fix)
        yield from servers.find_disk_faults(read_disk_status(settings.state_dir, context.trouble()))
        yield from host_faults.find_certificate_faults(watched, time.time())
        if settings.watched_backups:
            yield from backups.find_faults(at, time.time())
        failing = {**servers.failing_channels(), MANAGER: alerts.failing_channels()}
        yield from _find_channel_faults(failing, servers.unconfirmed_servers(), at)
        yield from bridge.find_faults(at)

    monitor = HostProblemMonitor(
        context,
        HOST_PROBLEMS.template,
        settings.state_dir / FILE_NAME,
        find_faults,
        deliver=alerts.send,
        alert_after_s=settings.alert_after_s,
    )
    register_problem_gauge(context.metrics, map(str, ProblemCode), context.state, monitor.problems)
    return monitor


def _find_channel_faults(
    failing: Mapping[str, Sequence[FailingChannel]], outdated: Collection[str], at: float
) -> Iterator[Fault]:
    """Yield one fault for each failing channel, however many services share it (WIRE-122).

    Args:
        failing: The failing channels of each service.
        outdated: The services whose report may no longer be true, which opens no problem.
        at: The current time on the caller's clock.
    """
    reports: defaultdict[str, dict[str, FailingChannel]] = defaultdict(dict)
    for service, channels in sorted(failing.items()):
        for channel in channels:
            reports[channel.name][service] = channel
    for name, by_service in reports.items():
        current = {service: c for service, c in by_service.items() if service not in outdated}
        yield Fault(
            ProblemCode.ALERTS_UNDELIVERED,
            SUBJECT_KIND,
            name,
            "has not accepted alerts",
            _CHANNEL_FIX,
            "; ".join(f"{service}: {channel.reason}" for service, channel in current.items()),
            since=at - max((channel.for_s for channel in current.values()), default=0.0),
            grace_s=RECONNECT_S,
            is_unproven=not current,
        )
