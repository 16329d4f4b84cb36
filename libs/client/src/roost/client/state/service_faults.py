"""Reporting faults that stop a service from writing, such as a full disk, to waiting clients."""

from collections.abc import Callable, Iterable
from typing import Final

from roost.chassis.received_message import ReceivedMessage
from roost.client.mqtt.connection import decode_received
from roost.protocol.round.topics import COORDINATOR_STATE, MODEL_INDEX
from roost.protocol.task.topics import WORKLOADS_STATE
from roost.wire.service_messages import TROUBLE, ServiceTrouble

FAULT_TOPICS: Final = TROUBLE.filter
"""The topic filter for fault reports."""
TASK_SERVICES: Final = WORKLOADS_STATE.writers
"""The services that every task depends on."""
ROUND_SERVICES: Final = (
    *COORDINATOR_STATE.writers,
    *TASK_SERVICES,
    *MODEL_INDEX.writers,
    "sum-server",
)
"""The services that rounds depend on."""

Notify = Callable[[str], None]
"""A callback that receives a line of text for the user."""


def noop_notify(_text: str) -> None:
    """Ignore a notice; the callback for callers that do not display notices."""


class FaultTracker:
    """The faults reported by the services that an operation is waiting for.

    Args:
        awaited: The names of those services.
        tell: Receives one line for each service that reports a fault.
    """

    def __init__(self, awaited: Iterable[str], tell: Notify = noop_notify) -> None:
        self._notify = tell
        self._awaited = set(awaited)
        self._faults: dict[str, str] = {}

    def track(self, proplets: Iterable[str]) -> None:
        """Also track the faults of these proplets."""
        self._awaited.update(proplets)

    def record(self, received: ReceivedMessage) -> bool:
        """Record a message if it is a fault report, and return whether it is one."""
        report = decode_received(TROUBLE, received, ServiceTrouble)
        if report is None:
            return False
        if report.service in self._awaited and report.service not in self._faults:
            text = f"{report.service} on {report.machine} {report.trouble}"
            self._faults[report.service] = text
            self._notify(f"{text}; it resumes automatically once that is fixed")
        return True

    def __str__(self) -> str:
        """Return all recorded faults on one line; empty if there are none."""
        return "; ".join(self._faults.values())
