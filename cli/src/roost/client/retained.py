"""What a broker keeps about proplets, tasks, rounds, experiments and models, as typed values."""

import time
from collections.abc import Iterable, Mapping
from types import MappingProxyType

from roost.chassis.received import Received
from roost.client.connection import Wire, all_kept, kept, read
from roost.client.read_model import SOURCES, Kind, Site
from roost.client.things import Proplet, Round, budgets_of
from roost.protocol.round import topics as rounds
from roost.protocol.round.messages import ExperimentState, ModelIndex
from roost.protocol.task import topics as tasks
from roost.protocol.task.presence import Presence, PresenceStatus
from roost.protocol.task.runtimes import can_run
from roost.protocol.task.state import TaskState

_AT_ONCE = 50


def look(wire: Wire, *kinds: Kind) -> Site:
    """What the broker keeps of all things of these kinds."""
    site = Site(keeps_read=True)
    filters = [topic.filter for topic, kind in SOURCES if kind in kinds]
    for received in wire.collect(*filters):
        site.apply(received, time.time())
    return site


def proplets(wire: Wire) -> list[Proplet]:
    """Every proplet that the broker has heard of, by name."""
    site = look(wire, Kind.PROPLET)
    return [
        Proplet(**site.proplet(name), budgets=budgets_of(site.presence(name)))
        for name in site.names(Kind.PROPLET)
    ]


def online_proplets(
    wire: Wire,
    *,
    draining: bool = True,
    image: str | None = None,
    labels: Mapping[str, str] = MappingProxyType({}),
) -> list[str]:
    """Ids of the proplets whose presence says online.

    Args:
        wire: to the broker.
        draining: whether those count that take no new tasks.
        image: only those that can run it, or one of several.
        labels: only those that have all of these.
    """
    return [
        p.proplet_id
        for p in all_kept(wire, tasks.PRESENCE, Presence)
        if p.status is PresenceStatus.ONLINE
        and (draining or not p.draining)
        and (image is None or takes(p, image))
        and p.has_labels(labels)
    ]


def takes(presence: Presence | None, image: str) -> bool:
    """Whether a proplet can run this image, or one of several."""
    return presence is not None and any(
        can_run(each, presence.runtimes, presence.programs) for each in image.split(" ")
    )


def model_index(wire: Wire) -> ModelIndex | None:
    """The model server's index, or None if it never wrote one."""
    return kept(wire, rounds.MODEL_INDEX, ModelIndex)


def collect_each(wire: Wire, topics: Iterable[str]) -> list[Received]:
    """What is retained on many topics, some at a time.

    The embedded broker hands out 100 retained messages at once and drops others.
    """
    names = list(topics)
    parts = (names[begin : begin + _AT_ONCE] for begin in range(0, len(names), _AT_ONCE))
    return [received for part in parts for received in wire.collect(*part)]


def states_of(wire: Wire, task_ids: Mapping[str, str]) -> dict[str, TaskState]:
    """How tasks stand that the broker still knows, by the names that they are given here."""
    whose = {tasks.STATE.format(task_id=task_id): name for name, task_id in task_ids.items()}
    found = {
        whose[received.topic]: read(tasks.STATE, received, TaskState)
        for received in collect_each(wire, whose)
    }
    return {name: state for name in task_ids if (state := found.get(name)) is not None}


def all_rounds(wire: Wire) -> list[Round]:
    """Every round that the broker still knows of, by id."""
    site = look(wire, Kind.ROUND)
    return [site.round(name) for name in site.names(Kind.ROUND)]


def experiment_states(wire: Wire) -> list[ExperimentState]:
    """Every experiment whose state the broker still keeps."""
    return all_kept(wire, rounds.EXPERIMENT_STATE, ExperimentState)


def task_states(wire: Wire) -> list[TaskState]:
    """Every task whose state the broker still keeps."""
    site = look(wire, Kind.TASK)
    return [site.task(name) for name in site.names(Kind.TASK)]
