"""Starting a rollout of the server's Roost release over the dashboard's connection."""

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path

from roost.client.errors import RoostError
from roost.client.mqtt.connection import BrokerConnection
from roost.client.rounds import ConnectionFactory
from roost.client.tasks import update_task
from roost.site.context import SiteContext
from roost.site.fleet.rollout import prepare_rollout
from roost.site.state_dir import StateDir
from roost.wire.notes import NoteLike


@dataclass
class _NoteCollector:
    """A `Reporter` that stores notes and drops everything else."""

    notes: list[str] = field(default_factory=list)
    as_json: bool = True
    shows_status: bool = False

    def note(self, note: NoteLike) -> None:
        self.notes.append(str(note))

    def line(self, text: str = "") -> None:
        """Drop a line of progress."""

    def result(self, value: Mapping[str, object], text: str | None = None) -> None:
        """Drop a result."""

    status = step = line


@dataclass(frozen=True, kw_only=True)
class _SharedContext(SiteContext):
    """A site whose requests are sent under the name of the dashboard's caller."""

    connections: ConnectionFactory

    @contextmanager
    def connect(self) -> Iterator[BrokerConnection]:
        with self.connections() as connection:
            yield connection


def start_rollout(
    connect: ConnectionFactory, site: Path | None, names: tuple[str, ...]
) -> tuple[str, list[str]]:
    """Start updating the named devices, or all, and return the rollout's task id and warnings.

    Raises:
        RoostError: If the broker's folder `site` is not on this machine, or no device qualifies.
    """
    if site is None or (state := StateDir.at(site.parent)).broker.resolve() != site.resolve():
        raise RoostError(
            "cannot update devices from this dashboard: it was not started by `roost up --listen`. "
            "Run `roost device update` on the broker's machine"
        )
    collector = _NoteCollector()
    context = _SharedContext(collector, state, connections=connect)
    with prepare_rollout(context, names, None, site) as (connection, request):
        return next(update_task(connection, request, context.timeout_s)).task_id, collector.notes
