"""The ACL file for mosquitto, from the topic tables and the workload bindings.

Every user is named: ``manager`` and ``manager-fwd`` (forwarding has a connection of its own, and
rights of its own), ``coordinator``, ``model-server``, operators, viewers, and proplets, whose user
name is their id. Who is not named may nothing. There are no ``pattern`` lines: mosquitto applies
those to every user.

The manager's rights come from the task protocol's table and from the bindings, never from the
tables of a workload's own protocol: it can do what bindings name and nothing else.
"""

from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from typing import Final

from roost.protocol.phone.topics import BRIDGE as BRIDGE_ROLE
from roost.protocol.phone.topics import OWNTRACKS
from roost.protocol.phone.topics import PHONE as PHONE_ROLE
from roost.protocol.phone.topics import TOPICS as PHONE_TOPICS
from roost.protocol.round.topics import TOPICS as ROUND_TOPICS
from roost.protocol.task.topics import LAUNCH_REPLY, SUM_SERVER
from roost.protocol.task.topics import TOPICS as TASK_TOPICS
from roost.site.services import SERVICES as TABLE
from roost.site.services import Service, names
from roost.site.templates import ANY, as_filter
from roost.site.workloads import USER, WorkloadTopics
from roost.wire.blob import TOPICS as BLOB_TOPICS
from roost.wire.service import SERVICE
from roost.wire.service import TOPICS as SERVICE_TOPICS
from roost.wire.topic import Topic, overlaps

MANAGER, FORWARDER = "manager", "manager-fwd"
OPERATOR = "operator"
_OTHERS: Final = tuple(each for each in TABLE if not each.runs_tasks and each.name != MANAGER)
SERVICES: Final = (MANAGER, FORWARDER, *names(_OTHERS))
"""The users of all services that run no tasks."""
BRIDGE, PHONES = "ios-bridge", "phones"
"""The bridge for phones, and the user that all phones share behind it."""
PROPLET, OWNER, ANYONE = "proplet", "owner", "anyone"

_SELF: Final = frozenset({"proplet_id", "owner", "service"})
"""Fields that name the user itself."""
_PUBLIC_OWNERS: Final = (OPERATOR, MANAGER, *names(_OTHERS))
"""Whose blobs everyone may read: images, inputs, models. A proplet's own are what it answers."""
_RESULTS: Final = f"outputs/{USER}/#"
"""Below its name a proplet may put out the files of tasks that no binding describes."""
_TASK_SIDE: Final = (*TASK_TOPICS, *BLOB_TOPICS, *SERVICE_TOPICS)
_SERVED: Final = (*_TASK_SIDE, *ROUND_TOPICS)
_ALL_TOPICS: Final = (*_SERVED, *PHONE_TOPICS)
_STATES: Final = (*TASK_TOPICS, *SERVICE_TOPICS, *ROUND_TOPICS, *PHONE_TOPICS)


@dataclass
class _Rights:
    """What one user may read and write, as filters."""

    read: list[str] = field(default_factory=list)
    write: list[str] = field(default_factory=list)
    deny: list[str] = field(default_factory=list)


def mosquitto_acl(
    workloads: WorkloadTopics,
    *,
    prefix: str = "",
    proplets: Iterable[str] = (),
    operators: Iterable[str] = (OPERATOR,),
    viewers: Iterable[str] = (),
    sensors: Iterable[str] = (),
    anonymous: bool = False,
    user_prefix: str = "",
) -> str:
    """Return the text of mosquitto's ``acl_file``.

    Args:
        workloads: The topics that the bindings in force name.
        prefix: ``ROOST_TOPIC_PREFIX``, with its slash.
        proplets: Ids of the proplets.
        operators: Users who give orders. Their blobs belong to ``operator``, whoever it is.
        viewers: Users who read what everyone may read, and write nothing but to themselves.
        sensors: Users whose OwnTracks app tells the bridge of their phones' batteries.
        anonymous: Whether who connects without a name may do everything: for a listener that
            takes such connections from this machine alone.
        user_prefix: What goes before each user's name at the broker, as for those of a team.
    """
    users = _service_rights(workloads)
    users |= dict.fromkeys(operators, _operator_rights(workloads))
    users |= {name: _viewer_rights(user_prefix + name, workloads) for name in viewers}
    users |= {name: _Rights(write=[_owntracks_of(name)]) for name in sensors}
    names = list(proplets)
    users |= {name: _named(_proplet_rights(workloads), name) for name in names}
    users[BRIDGE] = _bridge_rights(workloads, names)
    users[PHONES] = _of_table(PHONE_TOPICS, PHONE_ROLE)
    lines = ["# Generated from the topic tables and the workload bindings; do not edit.", ""]
    if anonymous:
        lines += ["# Without a name: only from this machine.", "topic readwrite #", ""]
    for user, rights in users.items():
        lines += [f"user {user_prefix}{user}", *_topic_lines(rights, prefix), ""]
    return "\n".join(lines)


def topics_of_its_own(proplet: str, workloads: WorkloadTopics) -> list[str]:
    """Return the filters of all that a proplet may write, and no other one."""
    written = _proplet_rights(workloads).write
    return [each.replace(USER, proplet) for each in written if USER in each]


def topics_it_reads(proplet: str, workloads: WorkloadTopics) -> list[str]:
    """Return the filters of all that a proplet may read."""
    return _named(_proplet_rights(workloads), proplet).read


def _topic_lines(rights: _Rights, prefix: str) -> Iterator[str]:
    # Mosquitto looks at denials first, wherever they stand.
    verbs = (("deny", rights.deny), ("read", rights.read), ("write", rights.write))
    for verb, filters in verbs:
        for each in sorted(set(filters)):
            yield f"topic {verb} {prefix}{each}"


def _service_rights(workloads: WorkloadTopics) -> dict[str, _Rights]:
    manager = _named(_of_table(_TASK_SIDE, MANAGER, OWNER, SERVICE, ANYONE), MANAGER)
    manager.read += workloads.launches
    return {
        MANAGER: manager,
        FORWARDER: _Rights(list(workloads.sources), list(workloads.destinations)),
        **{each.name: _rights_by_roles(each, workloads) for each in _OTHERS},
    }


def _rights_by_roles(service: Service, workloads: WorkloadTopics) -> _Rights:
    """What the tables give to a service's roles; to an operator's, workloads' topics as well."""
    if OPERATOR not in service.roles:
        rights = _of_table(_SERVED, *service.roles, OWNER, SERVICE, ANYONE)
        if SUM_SERVER in service.roles:  # it publishes for devices
            rights.write += (*workloads.totals, _RESULTS)
        return _named(rights, service.name)
    orders = _of_table(_ALL_TOPICS, *service.roles, OWNER, SERVICE, ANYONE)
    return _with_workloads(_named(orders, service.name), workloads)


def _operator_rights(workloads: WorkloadTopics) -> _Rights:
    orders = _of_table(_ALL_TOPICS, OPERATOR, OWNER, ANYONE)
    return _with_workloads(_named(orders, OPERATOR), workloads)


def _with_workloads(rights: _Rights, workloads: WorkloadTopics) -> _Rights:
    """Add launches, and what workloads put out where no topic table says who may read it."""
    written = (_RESULTS, *workloads.outputs, *workloads.totals, *workloads.destinations)
    results = (each.replace(USER, ANY) for each in written)
    tables = [topic.filter for topic in _ALL_TOPICS]
    readable = [each for each in results if not any(overlaps(each, t) for t in tables)]
    return _Rights([*rights.read, *readable], [*rights.write, *workloads.launches])


def _viewer_rights(name: str, workloads: WorkloadTopics) -> _Rights:
    """What everyone may read, and a topic to send itself a message on (see LAUNCH_REPLY)."""
    rights = _of_table(_STATES, ANYONE)
    mine = as_filter(LAUNCH_REPLY.template, lambda _field: name)
    return _Rights([*rights.read, *_public_blobs(workloads), mine], [mine])


def _proplet_rights(workloads: WorkloadTopics) -> _Rights:
    """Its own orders and answers, with %u for its name, and what everyone may read."""
    rights = _of_table(_STATES, PROPLET, SERVICE, ANYONE)
    rights.read += (*_public_blobs(workloads), *workloads.inputs, _RESULTS)
    rights.write += (*_of_table(BLOB_TOPICS, OWNER).write, *workloads.outputs, _RESULTS)
    return rights


def _bridge_rights(workloads: WorkloadTopics, proplets: Iterable[str]) -> _Rights:
    """What the proplets that it speaks for may, whatever their names: all but those of devices.

    A denial counts for reading, too. Blobs of devices are inputs where workloads are chained.
    """
    speaks = _of_table((*TASK_TOPICS, *ROUND_TOPICS), PROPLET, ANYONE)
    speaks.read += workloads.inputs
    speaks.write += (*workloads.outputs, _RESULTS)
    blobs = _of_table(BLOB_TOPICS, OWNER).write
    own = [each for each in (*speaks.read, *speaks.write) if USER in each]
    own += () if _is_chained(workloads) else blobs
    mine = _named(_of_table((*PHONE_TOPICS, *SERVICE_TOPICS), BRIDGE_ROLE, SERVICE, ANYONE), BRIDGE)
    anybody = _named(_Rights(speaks.read, [*speaks.write, *blobs]), ANY)
    return _Rights(
        [*mine.read, OWNTRACKS.filter, *anybody.read, *_public_blobs(workloads)],
        [*mine.write, *anybody.write],
        [each.replace(USER, name) for name in proplets for each in own],
    )


def _owntracks_of(name: str) -> str:
    return as_filter(OWNTRACKS.template, lambda field: name if field == "user" else ANY)


def _public_blobs(workloads: WorkloadTopics) -> Iterator[str]:
    """Yield the blobs that proplets and viewers read: others' answers are none of their business.

    Where a task reads what another one wrote, that may come as a blob of any proplet.
    """
    for owner in (ANY,) if _is_chained(workloads) else _PUBLIC_OWNERS:
        yield from (_blobs_of(owner, topic) for topic in BLOB_TOPICS)


def _is_chained(workloads: WorkloadTopics) -> bool:
    inputs = [each.replace(USER, ANY) for each in workloads.inputs]
    written = [each.replace(USER, ANY) for each in (*workloads.outputs, *workloads.destinations)]
    return any(overlaps(read, wrote) for read in inputs for wrote in written)


def _blobs_of(owner: str, topic: Topic) -> str:
    return as_filter(topic.template, lambda name: owner if name == OWNER else ANY)


def _named(rights: _Rights, user: str) -> _Rights:
    """Write the user's name for %u."""
    return _Rights(
        [each.replace(USER, user) for each in rights.read],
        [each.replace(USER, user) for each in rights.write],
    )


def _of_table(topics: Iterable[Topic], *roles: str) -> _Rights:
    """Return what a table gives to these roles."""
    rights = _Rights()
    for topic in topics:
        if readers := frozenset(roles).intersection(topic.readers):
            rights.read.append(_filter(topic, readers))
        if writers := frozenset(roles).intersection(topic.writers):
            rights.write.append(_filter(topic, writers))
    return rights


def _filter(topic: Topic, roles: frozenset[str]) -> str:
    """Narrow a topic to the user's own where the role is one among many like it."""
    own = roles <= {PROPLET, OWNER, SERVICE}
    return as_filter(topic.template, lambda name: USER if own and name in _SELF else ANY)
