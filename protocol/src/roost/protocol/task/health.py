"""Whether a service is well: how its device finds out, and what it says."""

import re
from enum import StrEnum
from typing import Final

from pydantic import Field
from roost.protocol.task.fields import ProgramRef
from roost.wire.message import Count, Part


class HealthCheck(Part):
    """How a device finds out whether a service is well."""

    interval_s: float = Field(
        ge=1,
        le=604_800,
        description="the service must print a line at least this often; with `program`: how often "
        "that is run",
    )
    program: ProgramRef | None = Field(
        default=None,
        description="`program:name` that the device runs instead: the service is well if it ends "
        "with exit code 0 within `interval_s`",
    )
    retries: int = Field(
        default=3, ge=1, le=1000, description="the service is restarted after this many failures "
        "in a row"
    )  # fmt: skip
    start_period_s: float = Field(
        default=0.0, ge=0, le=604_800, description="failures so soon after a start do not count"
    )


class Health(StrEnum):
    """What the last health checks found."""

    STARTING = "starting"
    HEALTHY = "healthy"
    UNHEALTHY = "unhealthy"


ENDS_APART_S: Final = 3600.0
"""Ends of a service that are nearer to each other are one trouble."""


_RESTARTED: Final = re.compile(r"started again \S+ s after its last end: ")


def restart_message(pause_s: float, reason: str) -> str:
    """Return the message of a service that has exited and is restarted after a pause."""
    return f"started again {pause_s:g} s after its last end: {reason}"


def end_reason(message: str) -> str:
    """Return a service's message without the part about its restart, for display."""
    found = _RESTARTED.match(message)
    return message if found is None else message[found.end() :]


class ServiceStatus(Part):
    """How a service does on its device; the message beside it tells more."""

    restarts: Count = Field(default=0, description="how often it was started again")
    health: Health | None = Field(default=None, description="absent: it has no health check")
