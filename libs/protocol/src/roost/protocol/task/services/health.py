"""Health checks and status of long-running tasks (services)."""

import re
from enum import StrEnum
from typing import Final

from pydantic import Field
from roost.protocol.task.field_types import ProgramRef
from roost.wire.message import Count, MessagePart, Seconds


class HealthCheck(MessagePart):
    """The settings with which a device checks the health of a service."""

    interval_s: float = Field(
        ge=1,
        le=604_800,
        description="maximum seconds between lines that the service prints; with `program`, the "
        "seconds between checks",
    )
    program: ProgramRef | None = Field(
        default=None,
        description="`program:name` to run as the check instead; the service is healthy if it "
        "exits with code 0 within `interval_s`",
    )
    retries: int = Field(
        default=3, ge=1, le=1000, description="the service is restarted after this many failures "
        "in a row"
    )  # fmt: skip
    start_period_s: float = Field(
        default=0.0,
        ge=0,
        le=604_800,
        description="seconds after a start during which failures are ignored",
    )


class Health(StrEnum):
    """The result of the most recent health checks."""

    STARTING = "starting"
    HEALTHY = "healthy"
    UNHEALTHY = "unhealthy"


class ServiceFault(StrEnum):
    """The reasons why a service does not work although its task's state is `running`."""

    REFUSED = "refused"
    RESTARTING = "restarting"
    CRASHING = "crashing"
    UNHEALTHY = "unhealthy"
    ERRORS = "erroring"
    FAILING = "failing"
    PENDING = "pending"


CRASH_LOOP_WINDOW_S: Final = 3600.0
"""Exits of a service that are less than this many seconds apart count as one incident."""

LOCAL_BROKER_CHANGED: Final = "the device's owner changed the local broker's declaration"
"""A `data_refused` exit that only restarts a service, so that it is authorized again."""

_RESTARTED: Final = re.compile(
    r"restarted \S+ s after its last exit: "
    # Stored: 0.2.0
    r"|started again \S+ s after its last end: "  # the wording of earlier releases
)


def restart_message(pause_s: float, reason: str) -> str:
    """Return the status message of a long-running task that exited and restarts after a pause."""
    return f"restarted {pause_s:g} s after its last exit: {reason}"


def strip_restart_prefix(message: str) -> str:
    """Return a long-running task's status message without its restart notice, for display."""
    match = _RESTARTED.match(message)
    return message if match is None else message[match.end() :]


class ServiceStatus(MessagePart):
    """The restart count and health of a service. The accompanying message has details."""

    restarts: Count = Field(default=0, description="number of restarts")
    pause_s: Seconds | None = Field(
        default=None,
        description="delay between its last exit and its restart; absent once a health check has "
        "run since",
    )
    health: Health | None = Field(
        default=None, description="absent if the service has no health check"
    )
    restarting: bool | None = Field(
        default=None,
        description="true from an exit until the program has started again; absent before the "
        "first exit, and before 0.5.0",
    )
    has_handled: bool | None = Field(
        default=None, description="true once a stream's program has handled a message"
    )
    early_crashes: Count | None = Field(
        default=None, description="number of crashes of a stream's program before that"
    )
