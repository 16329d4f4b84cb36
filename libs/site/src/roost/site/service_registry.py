"""The registry of Roost services. To add a service, add an entry here.

The broker's users and ACL, `roost up`, the state directories, log levels, topic cleanup and the
settings and metrics pages all derive from this table. Files that cannot read it (the workspace,
import rules, containers and systemd units) are checked against it by
``tests/architecture/test_registration.py``, which reports each missing line.
"""

from collections.abc import Iterable
from dataclasses import dataclass
from enum import Enum, auto
from typing import Final

from roost.protocol.round.topics import COORDINATOR_STATE, MODEL_INDEX
from roost.protocol.task.topics import WORKLOADS_STATE
from roost.wire.topic import Topic

BRIDGE: Final = "ios-bridge"
"""The name of the service through which phones connect."""


class StartPolicy(Enum):
    """When `roost up` starts a service."""

    ALWAYS = auto()
    """Once. It also has a container in compose.yaml and a systemd unit."""
    PER_DEVICE = auto()
    """Once for each device."""
    ON_REQUEST = auto()
    """Only if an option of `roost up` enables it. Its container and unit are optional too."""


@dataclass(frozen=True)
class ServiceDefinition:
    """A Roost service.

    Attributes:
        name: The name of its broker user, state directory, container and systemd unit.
        started: When `roost up` starts it.
        roles: Its roles in the topic tables, in addition to those of every service. With
            ``operator`` it may also start workloads and read their results.
        runs_tasks: Whether it acts as a proplet. ``acl.py`` grants these services' permissions.
        state: The retained topic that shows it is running, if it has one.
        comes_with: The service or command whose distribution includes it, if it has none itself.
    """

    name: str
    started: StartPolicy
    roles: tuple[str, ...] = ()
    runs_tasks: bool = False
    state: Topic | None = None
    comes_with: str = ""

    @property
    def module(self) -> str:
        """The module to run with `python -m`."""
        return f"roost.{self.name.replace('-', '_')}"

    @property
    def package(self) -> str:
        """The name of the distribution that provides the service."""
        return f"roost-{self.comes_with or self.name}"


SERVICES: Final = (
    ServiceDefinition("manager", StartPolicy.ALWAYS, roles=("manager",), state=WORKLOADS_STATE),
    ServiceDefinition("proplet", StartPolicy.PER_DEVICE, runs_tasks=True),
    ServiceDefinition(
        "coordinator",
        StartPolicy.ALWAYS,
        roles=("coordinator", "launcher"),
        state=COORDINATOR_STATE,
    ),
    ServiceDefinition(
        "model-server", StartPolicy.ALWAYS, roles=("model-server",), state=MODEL_INDEX
    ),
    ServiceDefinition("sum-server", StartPolicy.ALWAYS, roles=("sum-server", "launcher")),
    ServiceDefinition("dashboard", StartPolicy.ALWAYS, roles=("operator",), comes_with="cli"),
    ServiceDefinition(BRIDGE, StartPolicy.ON_REQUEST, runs_tasks=True),
)


def service_names(services: Iterable[ServiceDefinition] = SERVICES) -> tuple[str, ...]:
    """Return the names of services, in order."""
    return tuple(service.name for service in services)


def always_started_services() -> tuple[ServiceDefinition, ...]:
    """Return the services that every site runs exactly once."""
    return tuple(service for service in SERVICES if service.started is StartPolicy.ALWAYS)


def singleton_services() -> tuple[ServiceDefinition, ...]:
    """Return the services that a site runs at most once, rather than once per device."""
    return tuple(service for service in SERVICES if service.started is not StartPolicy.PER_DEVICE)
