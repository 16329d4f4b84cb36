"""The wiring of the coordinator's problems and alerts."""

from roost.chassis.alerts import AlertChannels
from roost.chassis.problems.reporting_core import ProblemSource
from roost.coordinator.core import problems
from roost.coordinator.core.effects import SendAlert
from roost.coordinator.settings import CoordinatorSettings
from roost.protocol.round.topics import COORDINATOR_PROBLEMS


def experiment_problems(settings: CoordinatorSettings) -> ProblemSource:
    """Define the problems of experiments."""
    has_channel = settings.alert_command is not None or settings.alert_url is not None
    return ProblemSource(
        COORDINATOR_PROBLEMS,
        problems.find_faults,
        problems.SCANNED_KINDS,
        lambda line: SendAlert(" ".join(line)),
        60 * settings.alert_after_min if has_channel else None,
    )


def send_alert(settings: CoordinatorSettings, channels: AlertChannels, alert: SendAlert) -> None:
    """Deliver an alert, unless it is information that the operator has silenced."""
    if settings.alert_info or not alert.is_information:
        channels.deliver(alert.text)
