"""Typed access to the retained state of proplets, tasks, rounds, experiments and models."""

import time
from collections.abc import Iterable, Mapping
from contextlib import suppress
from types import MappingProxyType

from roost.chassis.received_message import ReceivedMessage
from roost.client.errors import WaitTimeoutError
from roost.client.mqtt.connection import (
    BrokerConnection,
    decode_received,
    get_retained,
    list_retained,
)
from roost.client.state.entities import Proplet, Round, device_budgets
from roost.client.state.problems import PROBLEM_TOPICS, read_problems
from roost.client.state.read_model import SOURCE_TOPICS, EntityKind, ReadModel
from roost.protocol.phone import topics as phones
from roost.protocol.round import topics as rounds
from roost.protocol.round.messages import ExperimentState, ModelIndex
from roost.protocol.task import runtimes
from roost.protocol.task import topics as tasks
from roost.protocol.task.compatibility import takes_work
from roost.protocol.task.labels import OperatorLabels, with_operator_labels
from roost.protocol.task.presence import Presence, PresenceStatus
from roost.protocol.task.state import TaskState
from roost.wire.problems import ProblemList
from roost.wire.topic import Topic

_BATCH_SIZE = 50
_MIN_WAIT_S = 0.1


def load_snapshot(wire: BrokerConnection, *kinds: EntityKind) -> ReadModel:
    """Load a snapshot of the retained state of all objects of the given kinds."""
    site = ReadModel(keeps_read=True)
    filters = [topic.filter for topic, kind in SOURCE_TOPICS if kind in kinds]
    for received in wire.collect(*filters):
        site.apply(received, time.time())
    return site


def fetch_problems(connection: BrokerConnection) -> ProblemList:
    """Return the open problems of all services, oldest first.

    The list of a service that is down is the last one that it published.
    """
    site = ReadModel()
    for received in connection.collect(*(topic.filter for topic in PROBLEM_TOPICS)):
        site.apply(received, time.time())
    return read_problems(site)


def list_proplets(wire: BrokerConnection) -> list[Proplet]:
    """Return every proplet known to the broker, sorted by name."""
    site = load_snapshot(wire, EntityKind.PROPLET)
    return [
        Proplet(**site.proplet(name), budgets=device_budgets(site.presence(name)))
        for name in site.names(EntityKind.PROPLET)
    ]


def get_proplet(connection: BrokerConnection, name: str) -> Proplet | None:
    """Return one proplet, or None if the broker does not know it."""
    site = ReadModel(keeps_read=True)
    topics = (tasks.PRESENCE, tasks.TELEMETRY, tasks.PROPLET_STATE, tasks.LABELS)
    names = [topic.format(proplet_id=name) for topic in topics]
    for received in connection.collect(*names, phones.CARD.template, phones.PHONES.template):
        site.apply(received, time.time())
    presence = site.presence(name)
    if presence is None:
        return None
    return Proplet(**site.proplet(name), budgets=device_budgets(presence))


def list_labeled_presences(connection: BrokerConnection) -> list[Presence]:
    """Return all retained presences, with the operator's labels, for matching against selectors."""
    presences, labels = [], {}
    for received in connection.collect(tasks.PRESENCE.filter, tasks.LABELS.filter):
        if presence := decode_received(tasks.PRESENCE, received, Presence):
            presences.append(presence)
        elif message := decode_received(tasks.LABELS, received, OperatorLabels):
            labels[received.topic] = message.labels
    return [
        with_operator_labels(
            presence, labels.get(tasks.LABELS.format(proplet_id=presence.proplet_id), {})
        )
        for presence in presences
    ]


def online_proplets(
    wire: BrokerConnection,
    *,
    draining: bool = True,
    image: str | None = None,
    labels: Mapping[str, str] = MappingProxyType({}),
) -> list[str]:
    """Return the IDs of the proplets that are online.

    Args:
        wire: The broker connection.
        draining: Whether to include proplets that get no new tasks: drained or incompatible ones.
        image: Include only proplets that can run this image, or one of a space-separated list.
        labels: Include only proplets that have all these labels.
    """
    return [
        presence.proplet_id
        for presence in list_labeled_presences(wire)
        if presence.status is PresenceStatus.ONLINE
        and (draining or takes_work(presence, wire.releases))
        and (image is None or can_run_image(presence, image))
        and presence.has_labels(labels)
    ]


def can_run_image(presence: Presence | None, image: str) -> bool:
    """Return whether a proplet can run an image, or one of a space-separated list of images."""
    return presence is not None and any(
        runtimes.can_run_image(candidate, presence.runtimes, presence.programs)
        for candidate in image.split(" ")
    )


def fetch_model_catalog(
    connection: BrokerConnection,
    timeout_s: float,
    topics: tuple[Topic, ...] = (rounds.MODEL_INDEX, rounds.MODEL_CATALOG),
) -> ModelIndex:
    """Return the model index or its copy without scores, trying `topics` in turn.

    Raises:
        WaitTimeoutError: If neither arrives in time.
    """
    # A device is denied the index; a server without logins has no catalog.
    deadline, wait_s = time.monotonic() + timeout_s, min(1.0, timeout_s)
    while True:
        for topic in topics:
            with suppress(WaitTimeoutError):
                return ModelIndex.decode(connection.fetch(topic.template, wait_s))
        if (wait_s := min(2 * wait_s, (deadline - time.monotonic()) / 2)) < _MIN_WAIT_S:
            raise WaitTimeoutError(f"timed out after {timeout_s:g} s waiting for the model index")


def model_index(wire: BrokerConnection) -> ModelIndex | None:
    """Return the model server's index, or None if it has never published one."""
    return get_retained(wire, rounds.MODEL_INDEX, ModelIndex)


def collect_in_batches(wire: BrokerConnection, topics: Iterable[str]) -> list[ReceivedMessage]:
    """Return the messages retained on many topics, subscribing in batches.

    Brokers may limit a connection's subscriptions and queued messages.
    """
    names = list(topics)
    batches = (names[start : start + _BATCH_SIZE] for start in range(0, len(names), _BATCH_SIZE))
    return [received for batch in batches for received in wire.collect(*batch)]


def get_task_states(wire: BrokerConnection, task_ids: Mapping[str, str]) -> dict[str, TaskState]:
    """Return retained task states, keyed as in the mapping `task_ids`, omitting unknown tasks."""
    name_by_topic = {
        tasks.STATE.format(task_id=task_id): name for name, task_id in task_ids.items()
    }
    states = {
        name_by_topic[received.topic]: decode_received(tasks.STATE, received, TaskState)
        for received in collect_in_batches(wire, name_by_topic)
    }
    return {name: state for name in task_ids if (state := states.get(name)) is not None}


def list_rounds(wire: BrokerConnection) -> list[Round]:
    """Return every round that the broker still retains, sorted by ID."""
    site = load_snapshot(wire, EntityKind.ROUND)
    return [site.round(name) for name in site.names(EntityKind.ROUND)]


def experiment_states(wire: BrokerConnection) -> list[ExperimentState]:
    """Return every experiment state that the broker still retains."""
    return list_retained(wire, rounds.EXPERIMENT_STATE, ExperimentState)


def task_states(wire: BrokerConnection) -> list[TaskState]:
    """Return every task state that the broker still retains."""
    site = load_snapshot(wire, EntityKind.TASK)
    return [site.task(name) for name in site.names(EntityKind.TASK)]
