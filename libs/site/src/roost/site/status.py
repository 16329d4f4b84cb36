"""A summary of a running site: its services, devices, work, models and open problems."""

from collections import Counter
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import Final

from roost.client.mqtt.connection import BrokerConnection
from roost.client.state.production import list_serving_devices
from roost.client.state.queries import fetch_problems, load_snapshot, model_index
from roost.client.state.read_model import EntityKind, ReadModel
from roost.site.device.device_problems import LocalProblem, find_machine_problems
from roost.site.lockout import Lockout, describe_restored_options, find_lockout
from roost.site.service_status import DOWN, check_services
from roost.site.state_dir import StateDir
from roost.wire.problems import ProblemList

_KINDS: Final = (EntityKind.PROPLET, EntityKind.TASK, EntityKind.EXPERIMENT)


@dataclass(frozen=True)
class ServedModel:
    """A model's version in production, and the number of devices that serve it."""

    name: str
    version: int
    devices: int


@dataclass(frozen=True)
class SiteStatus:
    """The state of a site at one moment.

    Attributes:
        services: The result of `check_services`.
        devices: The number of devices with each presence status.
        experiments: The ids of the unfinished experiments.
        tasks: The number of unfinished tasks by status or fault. A group counts once.
        models: The models that have a version in production.
        problems: The open problems.
        lockout: The enrolled devices for which `roost up` has opened no port, or None.
        restored: The warning that backups or alerts have been off since a restore, or None.
        local_problems: The problems of this machine's own devices that `problems` lacks, because
            their owner has not allowed reports.
    """

    services: Mapping[str, str]
    devices: Mapping[str, int]
    experiments: tuple[str, ...]
    tasks: Mapping[str, int]
    models: tuple[ServedModel, ...]
    problems: ProblemList
    lockout: Lockout | None = None
    restored: str | None = None
    local_problems: tuple[LocalProblem, ...] = ()

    @property
    def is_healthy(self) -> bool:
        """Whether no service is down, no problem is open and there is no warning."""
        has_warning = self.lockout or self.restored or self.local_problems
        return not (DOWN in self.services.values() or self.problems.problems or has_warning)


def read_status(connection: BrokerConnection, state: StateDir | None = None) -> SiteStatus:
    """Read a site's status from its broker, and check its services.

    Args:
        connection: The connection to the site's broker.
        state: The site's state folder, or None if it may be on another machine.
    """
    site = load_snapshot(connection, *_KINDS)
    devices = site.summaries(EntityKind.PROPLET).values()
    problems = fetch_problems(connection)
    listed = {(problem.code, problem.subject) for problem in problems.problems}
    local = () if state is None else find_machine_problems(state)
    return SiteStatus(
        services=check_services(connection, state),
        devices=dict(Counter(str(row.status) for row in devices)),
        experiments=tuple(row.id for row in site.unfinished(EntityKind.EXPERIMENT)),
        tasks=dict(Counter(_task_statuses(site))),
        models=tuple(_served_models(connection)),
        problems=problems,
        lockout=None if state is None else find_lockout(state),
        restored=None if state is None else describe_restored_options(state),
        local_problems=tuple(p for p in local if (p.code, p.subject) not in listed),
    )


def _task_statuses(site: ReadModel) -> Iterator[str]:
    tasks = (site.task(row.id) for row in site.unfinished(EntityKind.TASK) if not row.is_of_round)
    for task in tasks:
        if task.group is None:
            counts = task.deployment
            yield "offline" if counts and 0 < counts.offline == counts.desired else task.condition


def _served_models(connection: BrokerConnection) -> Iterator[ServedModel]:
    index = model_index(connection)
    for name, line in sorted(index.models.items()) if index else ():
        if line.production is not None:
            version, devices = line.production.version, list_serving_devices(connection, name)
            serving = (d for d in devices if d.version == version and d.is_serving)
            yield ServedModel(name, version, sum(1 for _ in serving))
