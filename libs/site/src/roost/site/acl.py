"""Generate Mosquitto's ACL file from the topic tables and the workload bindings.

The file lists every user by name: ``manager``, ``manager-fwd`` (forwarding has its own
connection and permissions), ``coordinator``, ``model-server``, people and proplets, whose user
name is their id. Unlisted users have no permissions. In a large site,
`roost.site.accounts.role_acl` replaces the proplets' sections with patterns.

Analysts and administrators may send requests only under their own names (`roost.wire.requester`).

The manager's permissions come from the task protocol's table and from the bindings, never from
the tables of a workload's own protocol, so it can access only the workload topics in bindings.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final

from roost.manager.core.bindings.topics import RESULTS, USER, WorkloadTopics
from roost.protocol.phone.topics import BRIDGE as BRIDGE_ROLE
from roost.protocol.phone.topics import CARD, OWNTRACKS
from roost.protocol.phone.topics import PHONE as PHONE_ROLE
from roost.protocol.phone.topics import PHONES as PHONE_LIST
from roost.protocol.phone.topics import TOPICS as PHONE_TOPICS
from roost.protocol.round.topics import COORDINATOR_STATE, MODEL, MODEL_INDEX
from roost.protocol.round.topics import TOPICS as ROUND_TOPICS
from roost.protocol.task.topics import (
    FLEET_PAGE,
    FLEET_QUERY,
    FOLLOW,
    LAUNCH_REPLY,
    LOG,
    SUM_DISCARD,
    SUM_RESEND,
    SUM_SERVER,
)
from roost.protocol.task.topics import TOPICS as TASK_TOPICS
from roost.site.sensor_acl import sensor_rules
from roost.site.service_registry import BRIDGE, ServiceDefinition, service_names
from roost.site.service_registry import SERVICES as ALL_SERVICES
from roost.site.topic_filters import ANY, minimal_filters, template_to_filter
from roost.wire.blob import BLOB_REQUEST
from roost.wire.blob import TOPICS as ALL_BLOB_TOPICS
from roost.wire.redaction import REDACTED_SUFFIX, copy_suffixes, topics_with_copies
from roost.wire.requester import Requester, RequesterRole, attributed_filters, attributed_topic
from roost.wire.service_messages import SERVER, SERVICE
from roost.wire.service_messages import TOPICS as SERVICE_TOPICS
from roost.wire.topic import OBSERVER, Topic, covers, overlaps

MANAGER, FORWARDER = "manager", "manager-fwd"
OPERATOR = "operator"
_OTHER_SERVICES: Final = tuple(
    service for service in ALL_SERVICES if not service.runs_tasks and service.name != MANAGER
)
SERVICES: Final = (MANAGER, FORWARDER, *service_names(_OTHER_SERVICES))
"""The user names of all services that do not run tasks."""
PHONES = "phones"
"""The user of the phone bridge, and the user that all phones behind it share."""
PROPLET, OWNER, ANYONE = "proplet", "owner", "anyone"

BLOB_TOPICS: Final = tuple(topic for topic in ALL_BLOB_TOPICS if topic is not BLOB_REQUEST)
"""The blob topics that need rules. The rules for a user's chunks also cover its requests."""
_OWN_NAME_FIELDS: Final = frozenset({"proplet_id", "owner", "service"})
"""Topic fields that hold the user's own name."""
_PUBLIC_OWNERS: Final = tuple(
    name for name in (OPERATOR, MANAGER, *service_names(_OTHER_SERVICES)) if name != SUM_SERVER
)
"""Owners whose blobs (images, inputs, models) are public. Other blobs are private results."""
_EVERYONE: Final = (ANYONE, OBSERVER)
"""The roles that every person and service has. Devices have only the first."""
_SERVER_ROLES: Final = (OWNER, SERVICE, SERVER, *_EVERYONE)
_TASK_SIDE: Final = (*TASK_TOPICS, *BLOB_TOPICS, *SERVICE_TOPICS)
_SERVED: Final = (*_TASK_SIDE, *ROUND_TOPICS)
_ALL_TOPICS: Final = (*_SERVED, *PHONE_TOPICS)
_STATES: Final = (*TASK_TOPICS, *SERVICE_TOPICS, *ROUND_TOPICS, *PHONE_TOPICS)
REDACTING_SERVICES: Final = frozenset(
    writer for topic in topics_with_copies(_STATES) for writer in topic.writers
)
"""The services that publish redacted copies of their states, for viewers."""
_AUDITING_SERVICES: Final = frozenset({MANAGER, "coordinator", "model-server"})
_REQUESTS: Final = tuple(
    topic.filter
    for topic in _SERVED
    if OPERATOR in topic.writers
    and _AUDITING_SERVICES.issuperset(topic.readers)
    and topic is not FLEET_QUERY
)
"""The requests that can be attributed, besides the launches of workloads."""
_ANALYST_TOPICS: Final = (FOLLOW, LOG, SUM_RESEND, SUM_DISCARD)
"""The other topics that analysts need to follow their work and collect its results."""
_INVITATION_TOPICS: Final = (MODEL.filter, MODEL_INDEX.filter, COORDINATOR_STATE.filter)
"""The topics on which the bridge looks up an invitation's model, and whether it still trains."""
_DEVICE_SUBTREES: Final = (f"proplets/{USER}/#", f"tasks/sums/+/+/{USER}")
"""Filters that each cover several topics of one device, and no topic of another user."""


@dataclass
class Permissions:
    """One user's permissions, as MQTT topic filters."""

    read: list[str] = field(default_factory=list)
    write: list[str] = field(default_factory=list)
    deny: list[str] = field(default_factory=list)

    def for_user(self, user: str) -> "Permissions":
        """Return the rules, with Mosquitto's %u placeholder replaced by a user's name."""
        return Permissions(
            [topic.replace(USER, user) for topic in self.read],
            [topic.replace(USER, user) for topic in self.write],
            [topic.replace(USER, user) for topic in self.deny],
        )


def mosquitto_acl(  # noqa: PLR0913 - one argument per role
    workloads: WorkloadTopics,
    *,
    prefix: str = "",
    proplets: Iterable[str] = (),
    operators: Iterable[str] = (OPERATOR,),
    administrators: Iterable[str] = (),
    analysts: Iterable[str] = (),
    viewers: Iterable[str] = (),
    sensors: Iterable[str] = (),
    anonymous: bool = False,
    user_prefix: str = "",
) -> str:
    """Return the text of mosquitto's ``acl_file``.

    Args:
        workloads: The topics used by the active bindings.
        prefix: ``ROOST_TOPIC_PREFIX``, including its trailing slash.
        proplets: The proplet ids.
        operators: Users who may submit requests, also anonymously. The blobs of all people belong
            to ``operator``.
        administrators: Users who may submit all requests, under their own names.
        analysts: Like administrators, but without access to devices, phones and log levels.
        viewers: Users who may read states and models, but nothing that a task printed.
        sensors: Users who publish the inputs of streams, or a phone's battery with OwnTracks.
        anonymous: Whether anonymous clients get full access. Use this only if they can connect
            on a loopback listener alone.
        user_prefix: The prefix of every user name at the broker, as used for teams.
    """
    users = user_permissions(
        workloads,
        proplets=proplets,
        operators=operators,
        administrators=administrators,
        analysts=analysts,
        viewers=viewers,
        sensors=sensors,
        user_prefix=user_prefix,
    )
    return render_acl(users, prefix=prefix, anonymous=anonymous, user_prefix=user_prefix)


def user_permissions(
    workloads: WorkloadTopics,
    *,
    proplets: Iterable[str],
    operators: Iterable[str],
    administrators: Iterable[str],
    analysts: Iterable[str],
    viewers: Iterable[str],
    sensors: Iterable[str],
    user_prefix: str,
) -> dict[str, Permissions]:
    """Return the permissions of each user, by name. The arguments are those of `mosquitto_acl`."""
    users = _service_permissions(workloads)
    people = {
        RequesterRole.OPERATOR: operators,
        RequesterRole.ADMINISTRATOR: administrators,
        RequesterRole.ANALYST: analysts,
    }
    for role, members in people.items():
        for name in members:
            users[name] = _requester_permissions(Requester(role, name), user_prefix, workloads)
    users |= {name: _viewer_permissions(user_prefix + name) for name in viewers}
    named = {item.user for item in workloads.sensor_launches}
    rules = {
        user: sensor_rules(workloads, (topic.filter for topic in _ALL_TOPICS), user)
        for user in (None, *named)
    }
    for name in sensors:
        readings, reserved = rules[name if name in named else None]
        own = [topic.replace(USER, name) for topic in readings]
        users[name] = Permissions(write=[_owntracks_of(name), *own], deny=reserved)
    names, device = list(proplets), proplet_permissions(workloads)
    users |= {name: device.for_user(name) for name in names}
    users[BRIDGE] = _bridge_permissions(workloads, names)
    users[PHONES] = _table_permissions(PHONE_TOPICS, PHONE_ROLE)
    return users


def render_acl(
    users: Mapping[str, Permissions],
    *,
    prefix: str,
    anonymous: bool,
    user_prefix: str = "",
    patterns: Permissions | None = None,
) -> str:
    """Render an ACL with a section for each user. Mosquitto applies `patterns` to all users."""
    lines = ["# Generated from the topic tables and the workload bindings; do not edit.", ""]
    if anonymous:
        lines += ["# Without a name: only from this machine.", "topic readwrite #", ""]
    elif patterns is not None:
        lines += ["# Anonymous clients.", "topic deny #", ""]
    if patterns is not None:
        lines += ["# The device role.", *_topic_lines(patterns, prefix, "pattern"), ""]
    for user, rights in users.items():
        rules = list(_topic_lines(rights, prefix))
        if patterns is not None:  # Mosquitto walks past all earlier denials to add each grant.
            rules.sort(key=lambda rule: rule.startswith("topic deny"))
        lines += [f"user {user_prefix}{user}", *rules, ""]
    return "\n".join(lines)


def proplet_owned_topics(proplet: str, workloads: WorkloadTopics) -> list[str]:
    """Return the topic filters that only this proplet may write."""
    writable = proplet_permissions(workloads).write
    return [topic.replace(USER, proplet) for topic in writable if USER in topic]


def _topic_lines(rights: Permissions, prefix: str, keyword: str = "topic") -> Iterator[str]:
    # Mosquitto checks deny rules first, regardless of their position.
    verbs = (("deny", rights.deny), ("read", rights.read), ("write", rights.write))
    for verb, filters in verbs:
        for topic in sorted(set(filters)):
            yield f"{keyword} {verb} {prefix}{topic}"


def _service_permissions(workloads: WorkloadTopics) -> dict[str, Permissions]:
    manager = _table_permissions(_TASK_SIDE, MANAGER, *_SERVER_ROLES).for_user(MANAGER)
    manager.read += (*workloads.launches, *workloads.followed, CARD.filter, PHONE_LIST.filter)
    # It restores the followed inputs and the projects that the broker has lost.
    manager.write += _followed_outside_tables(workloads)
    manager.write += _table_permissions(BLOB_TOPICS, OWNER).for_user(OPERATOR).write
    return {
        MANAGER: _with_attributed(manager, workloads),
        FORWARDER: Permissions(list(workloads.sources), list(workloads.destinations)),
        **{
            service.name: _with_attributed(_role_permissions(service, workloads), workloads)
            for service in _OTHER_SERVICES
        },
    }


def _with_attributed(rights: Permissions, workloads: WorkloadTopics) -> Permissions:
    """Let a service read its requests under any user's name, and send them on users' behalf.

    The coordinator starts the rounds of users' experiments, and the dashboard acts for its users.
    """
    requests = {*_REQUESTS, *workloads.launches}
    read = attributed_filters(requests.intersection(rights.read))
    write = attributed_filters(requests.intersection(rights.write))
    return Permissions([*rights.read, *read], [*rights.write, *write])


def _role_permissions(service: ServiceDefinition, workloads: WorkloadTopics) -> Permissions:
    """Return the permissions of a service's roles. The operator role adds workload topics."""
    if OPERATOR not in service.roles:
        rights = _table_permissions(_SERVED, *service.roles, *_SERVER_ROLES)
        if SUM_SERVER in service.roles:  # it publishes for devices
            rights.write += (*workloads.totals, RESULTS)
        return rights.for_user(service.name)
    operator_rights = _table_permissions(_ALL_TOPICS, *service.roles, *_SERVER_ROLES)
    # Programs and large models that it uploads for people belong to `operator`, like theirs.
    operator_rights.write += _table_permissions(BLOB_TOPICS, OWNER).for_user(OPERATOR).write
    return _with_workloads(operator_rights.for_user(service.name), workloads)


def _requester_permissions(
    requester: Requester, user_prefix: str, workloads: WorkloadTopics
) -> Permissions:
    """Return the permissions of an operator, an administrator or an analyst."""
    table = _table_permissions(_ALL_TOPICS, OPERATOR, OWNER, *_EVERYONE)
    rights = _with_workloads(table.for_user(OPERATOR), workloads)
    requests = (*_REQUESTS, *workloads.launches)
    if requester.role is RequesterRole.ADMINISTRATOR:
        rights.write = [topic for topic in rights.write if topic not in requests]
    elif requester.role is RequesterRole.ANALYST:
        rights.write = [
            *_table_permissions(BLOB_TOPICS, OWNER).for_user(OPERATOR).write,
            *(topic.filter for topic in _ANALYST_TOPICS),
            LAUNCH_REPLY.template.format(client=user_prefix + requester.name),
            FLEET_QUERY.template.format(client=user_prefix + requester.name),
        ]
    rights.write += (attributed_topic(requester, topic) for topic in requests)
    return rights


def _with_workloads(rights: Permissions, workloads: WorkloadTopics) -> Permissions:
    """Extend a user's permissions to launch workloads and read their outputs.

    They may also publish followed inputs. No access is added to the topics of a topic table.
    """
    written = (RESULTS, *workloads.outputs, *workloads.totals, *workloads.destinations)
    results = (pattern.replace(USER, ANY) for pattern in written)
    tables = [topic.filter for topic in _ALL_TOPICS]
    readable = [pattern for pattern in results if not any(overlaps(pattern, t) for t in tables)]
    followed = _followed_outside_tables(workloads)
    return Permissions(
        [*rights.read, *readable, *followed], [*rights.write, *workloads.launches, *followed]
    )


def _followed_outside_tables(workloads: WorkloadTopics) -> list[str]:
    tables = [topic.filter for topic in _ALL_TOPICS]
    return [topic for topic in workloads.followed if not any(overlaps(topic, t) for t in tables)]


def _viewer_permissions(name: str) -> Permissions:
    """Return a viewer's permissions: read public topics, request blobs, and use its reply topic.

    A viewer reads no output of a task: only the redacted copy of a state that can quote it, and no
    blobs of proplets or of the sum server.

    Clients request blobs under the name ``operator``, because they do not know their role.
    """
    states = [
        topic.filter + suffix
        for topic in _STATES
        if any(role in topic.readers for role in _EVERYONE)
        for suffix in copy_suffixes(topic) or ("",)
    ]
    blobs = [_blobs_of(owner, topic) for owner in _PUBLIC_OWNERS for topic in BLOB_TOPICS]
    reply_topic = template_to_filter(LAUNCH_REPLY.template, lambda _field: name)
    query, page = (topic.template.format(client=name) for topic in (FLEET_QUERY, FLEET_PAGE))
    requests = [BLOB_REQUEST.format(reader=OPERATOR, owner=owner) for owner in _PUBLIC_OWNERS]
    return Permissions([*states, *blobs, reply_topic, page], [reply_topic, query, *requests])


def proplet_permissions(workloads: WorkloadTopics) -> Permissions:
    """Return a proplet's permissions: its own topics (%u is its name) and public topics.

    It reads no other device's output or metrics, unless a binding names them as an input.
    """
    rights = _table_permissions(_STATES, PROPLET, SERVICE, ANYONE)
    rights.read += (*_readable_blobs(workloads), *workloads.inputs, RESULTS)
    rights.read += (topic.filter + REDACTED_SUFFIX for topic in _STATES if topic.redact_for_devices)
    rights.deny += _model_siblings(workloads)
    rights.write += (*_table_permissions(BLOB_TOPICS, OWNER).write, *workloads.outputs, RESULTS)
    return rights


def _bridge_permissions(
    workloads: WorkloadTopics, proplets: Iterable[str], phones: Sequence[str] = (ANY,)
) -> Permissions:
    """Return the phone bridge's permissions: it may act as `phones`, but not as a device.

    A deny rule also blocks reading, so devices' blobs are not denied when workloads are chained,
    because they are then inputs.
    """
    as_proplet = _table_permissions((*TASK_TOPICS, *ROUND_TOPICS), PROPLET, ANYONE)
    as_proplet.read += (*workloads.inputs, *_readable_blobs(workloads))
    as_proplet.write += (*workloads.outputs, RESULTS)
    blobs = _table_permissions(BLOB_TOPICS, OWNER).write
    per_proplet = [topic for topic in (*as_proplet.read, *as_proplet.write) if USER in topic]
    per_proplet += () if _is_chained(workloads) else blobs
    as_proplet.write += blobs
    as_bridge = _table_permissions((*PHONE_TOPICS, *SERVICE_TOPICS), BRIDGE_ROLE, SERVICE, OBSERVER)
    grants = [as_bridge.for_user(BRIDGE), *map(as_proplet.for_user, phones)]
    return Permissions(
        [
            OWNTRACKS.filter,
            *_INVITATION_TOPICS,
            *{topic for rights in grants for topic in rights.read},
        ],
        [*{topic for rights in grants for topic in rights.write}],
        [
            *_denied_to_bridge(workloads),
            *(topic.replace(USER, name) for name in proplets for topic in per_proplet),
        ],
    )


def compact_bridge_permissions(
    workloads: WorkloadTopics, devices: Sequence[str], phones: Iterable[str] | None
) -> Permissions:
    """Return the phone bridge's permissions with as few denials per device as possible.

    Args:
        workloads: The topics used by the active bindings.
        devices: The enrolled devices, whose topics the bridge must not access.
        phones: The names under which the bridge may act, or None for any other name.
    """
    names = [ANY] if phones is None else sorted(set(phones).difference(devices))
    rights = _bridge_permissions(workloads, [USER], names)
    granted = (*rights.read, *rights.write)
    denied = minimal_filters(topic for topic in (*rights.deny, *_DEVICE_SUBTREES) if USER in topic)
    # A grant reaches a device's topic through a wildcard, or through a level equal to its name.
    reachable = [topic for topic in denied if any(overlaps(topic, grant) for grant in granted)]
    levels = {level for grant in granted for level in grant.split("/")}
    rights.deny = _denied_to_bridge(workloads) + [
        topic.replace(USER, name)
        for name in devices
        for topic in (denied if name in levels else reachable)
    ]
    return rights


def _owntracks_of(name: str) -> str:
    return template_to_filter(OWNTRACKS.template, lambda field: name if field == "user" else ANY)


def _model_siblings(workloads: WorkloadTopics) -> list[str]:
    """Return the topics that the filter for models also matches, and that no binding asks for.

    The index and the requests to promote hold scores, which can be those of a single test device.
    """
    inputs = [topic for topic in workloads.inputs if topic != MODEL.filter]
    return [
        topic.filter
        for topic in ROUND_TOPICS
        if ANYONE not in topic.readers
        and covers(MODEL.filter, topic.filter)
        and not any(covers(named, topic.filter) for named in inputs)
    ]


def _denied_to_bridge(workloads: WorkloadTopics) -> list[str]:
    return [topic for topic in _model_siblings(workloads) if topic not in _INVITATION_TOPICS]


def _readable_blobs(workloads: WorkloadTopics) -> Iterator[str]:
    """Yield the filters of blobs that proplets may read.

    Results are excluded, unless a binding makes them an input file, which may arrive as a blob.
    """
    owners = [*_PUBLIC_OWNERS]
    if any(_file_inputs_from((RESULTS.replace(USER, SUM_SERVER), *workloads.totals), workloads)):
        owners.append(SUM_SERVER)
    if any(_file_inputs_from(workloads.outputs, workloads)):
        owners.append(USER)
    for owner in (ANY,) if _is_chained(workloads) else owners:
        yield from (_blobs_of(owner, topic) for topic in BLOB_TOPICS)
    yield BLOB_REQUEST.template.format(reader=SUM_SERVER, owner=ANY)


def _is_chained(workloads: WorkloadTopics) -> bool:
    """Return whether a task's input file can be the output of another device."""
    return any(
        (USER, USER) not in zip(read.split("/"), written.split("/"), strict=False)
        for read, written in _file_inputs_from(
            (*workloads.outputs, *workloads.destinations), workloads
        )
    )


def _file_inputs_from(
    written: Sequence[str], workloads: WorkloadTopics
) -> Iterator[tuple[str, str]]:
    """Yield each overlapping pair of an input file's filter and a filter in `written`."""
    streamed = {topic.replace(USER, ANY) for topic in workloads.readings}
    for read in workloads.inputs:
        wide = read.replace(USER, ANY)
        if read in workloads.input_files or wide not in streamed:
            yield from ((read, w) for w in written if overlaps(wide, w.replace(USER, ANY)))


def _blobs_of(owner: str, topic: Topic) -> str:
    return template_to_filter(topic.template, lambda name: owner if name == OWNER else ANY)


def _table_permissions(topics: Iterable[Topic], *roles: str) -> Permissions:
    """Return the permissions that a topic table grants to `roles`."""
    rights = Permissions()
    for topic in topics:
        if readers := frozenset(roles).intersection(topic.readers):
            rights.read.append(_filter(topic, readers))
        if writers := frozenset(roles).intersection(topic.writers):
            rights.write.append(_filter(topic, writers))
            rights.write += (topic.filter + suffix for suffix in copy_suffixes(topic))
            if topic.redact_for_devices:  # Otherwise the devices' permission cannot be a pattern.
                rights.read.append(topic.filter + REDACTED_SUFFIX)
    return rights


def _filter(topic: Topic, roles: frozenset[str]) -> str:
    """Return a topic's ACL filter, limited to the user's own name for roles that users share."""
    own = roles <= {PROPLET, OWNER, SERVICE, SERVER}
    return template_to_filter(
        topic.template, lambda name: USER if own and name in _OWN_NAME_FIELDS else ANY
    )
