"""The wiring of the coordinator's problems and alerts."""

from collections.abc import Callable, Iterator
from dataclasses import replace

from roost.chassis.alerts.dispatcher import AlertDispatcher
from roost.chassis.heartbeats import HeartbeatWatcher
from roost.chassis.host_problems import FILE_NAME, HostProblemMonitor
from roost.chassis.pending_changes import TypedChanges
from roost.chassis.problems.gauge import register_problem_gauge
from roost.chassis.problems.records import Fault
from roost.chassis.problems.reporting_core import ProblemSource
from roost.chassis.service import ServiceContext
from roost.coordinator.core import problems
from roost.coordinator.core.effects import SendAlert
from roost.coordinator.core.round_problems import RoundProblemCode
from roost.coordinator.settings import CoordinatorSettings
from roost.protocol.round.topics import COORDINATOR, COORDINATOR_PROBLEMS, MODEL_SERVER
from roost.protocol.task.problem_codes import ProblemCode
from roost.protocol.task.topics import MANAGER
from roost.wire.service_messages import SERVICE_PROBLEMS


def experiment_problems(
    settings: CoordinatorSettings, was_silent: Callable[[str], bool] = lambda _server: False
) -> ProblemSource:
    """Define the problems of experiments, given `HeartbeatWatcher.was_silent`."""

    def find_faults(state: TypedChanges, at: float) -> Iterator[Fault]:
        for fault in problems.find_faults(state, at):
            # The manager reports a silent model server, and one fault must alert only once.
            is_effect = fault.code == RoundProblemCode.PUBLISHING_STUCK and was_silent(MODEL_SERVER)
            yield replace(fault, is_unproven=True) if is_effect else fault

    return ProblemSource(
        COORDINATOR_PROBLEMS,
        find_faults,
        problems.SCANNED_KINDS,
        lambda line: SendAlert(" ".join(line)),
        settings.alert_after_s,
        problems.explain_end,
    )


def monitor_host(
    context: ServiceContext,
    settings: CoordinatorSettings,
    alerts: AlertDispatcher,
    servers: HeartbeatWatcher,
) -> HostProblemMonitor:
    """Create the monitor of the manager, which cannot report itself, and register the gauge."""

    def find_faults(at: float) -> Iterator[Fault]:
        silent = servers.find_silent_servers(at)
        yield from (fault for fault in silent if fault.subject == MANAGER)

    monitor = HostProblemMonitor(
        context,
        SERVICE_PROBLEMS.format(service=COORDINATOR),
        settings.state_dir / FILE_NAME,
        find_faults,
        deliver=alerts.send,
        alert_after_s=settings.alert_after_s,
    )
    codes = (*problems.ExperimentProblemCode, *RoundProblemCode, ProblemCode.SERVER_DOWN)
    register_problem_gauge(context.metrics, map(str, codes), context.state, monitor.problems)
    return monitor
