"""The client object for a Roost deployment: its devices, tasks, rounds, experiments and models."""

from collections.abc import Callable, Iterable, Mapping
from contextlib import AbstractContextManager
from dataclasses import dataclass, field

from roost.client.experiments import Experiments
from roost.client.formatting.text_table import TabularList
from roost.client.labels import label_proplet
from roost.client.model_api import Models
from roost.client.mqtt.connection import BrokerConnection
from roost.client.rounds import ConnectionFactory, Rounds
from roost.client.state import queries
from roost.client.state.entities import Proplet
from roost.client.tasks import Tasks
from roost.stats.api import Stats
from roost.stats.scaling import measure_scaling
from roost.wire.problems import ProblemList

_COLUMNS: Mapping[str, Callable[[Proplet], object]] = {
    "name": lambda proplet: proplet.name,
    "status": lambda proplet: proplet.status.value,
    "running": lambda proplet: proplet.running,
    "load": lambda proplet: proplet.load,
    "mounts": lambda proplet: proplet.mounts,
    "labels": lambda proplet: [f"{name}={value}" for name, value in proplet.labels.items()],
    "message": lambda proplet: proplet.trouble or proplet.drain,
}


@dataclass(frozen=True)
class Roost:
    """A client for one Roost deployment, identified by its broker.

    Every call opens its own connection. The client therefore needs no closing, can be shared
    between threads, and survives broker restarts.

    Attributes:
        broker: The broker's URL.
        connect: A custom connection factory; None opens a new connection to `broker`.
    """

    broker: str
    connect: ConnectionFactory | None = field(default=None, repr=False)

    def wire(self) -> AbstractContextManager[BrokerConnection]:
        """Open a low-level broker connection, for messages that this API does not cover."""
        return BrokerConnection.connect(self.broker) if self.connect is None else self.connect()

    def proplets(self) -> list[Proplet]:
        """List every device that has ever connected, whether or not it is online."""
        with self.wire() as wire:
            return TabularList(queries.list_proplets(wire), _COLUMNS)

    def problems(self) -> ProblemList:
        """Return the open problems that `roost status` shows."""
        with self.wire() as wire:
            return queries.fetch_problems(wire)

    def label_proplet(
        self,
        name: str,
        labels: Mapping[str, str] | None = None,
        *,
        remove: Iterable[str] = (),
        timeout_s: float = 30.0,
    ) -> Proplet:
        """Set or remove a device's operator labels, online or not. Requires an administrator.

        Args:
            name: The device.
            labels: The labels to add or replace. Each overrides an owner's label of that name.
            remove: The names of the operator labels to remove.
            timeout_s: How long to wait for the manager's confirmation.

        Returns:
            The device with its new labels.
        """
        with self.wire() as wire:
            return label_proplet(wire, name, labels or {}, remove, timeout_s)

    @property
    def tasks(self) -> Tasks:
        """The task API: `tasks()` lists tasks, and `tasks.launch()` runs a program."""
        return Tasks(self.wire)

    @property
    def rounds(self) -> Rounds:
        """The round API: `rounds()` lists training rounds, and `rounds.start()` starts one."""
        return Rounds(self.wire)

    @property
    def experiments(self) -> Experiments:
        """The experiment API: `experiments()` lists experiments, and `experiments(ID)` gets one."""
        return Experiments(self.wire)

    @property
    def models(self) -> Models:
        """The model API: `models()` lists versions, and `models.pull()` downloads one."""
        return Models(self.wire, measure_scaling)

    @property
    def stats(self) -> Stats:
        """The statistics API: `stats.describe()` summarizes a table, and `stats.glm()` fits it."""
        return Stats(self.wire)
