"""Messages that all Roost services have in common.

Every service accepts a request to change its log level temporarily, and reports errors that stop it
from writing its state. None of this outlives the process, so nothing needs cleaning up: requests
are not retained, and the log level reverts automatically.

A server is a service that is not a device. It also publishes a retained heartbeat.
"""

from collections.abc import Collection, Mapping
from enum import StrEnum
from typing import Annotated, Final

from pydantic import Field
from roost.wire.ids import Id
from roost.wire.message import Message, MessagePart
from roost.wire.problems import ProblemList
from roost.wire.releases import Series
from roost.wire.topic import MAX_TOPIC_BYTES, OBSERVER, Topic

DEFAULT_LOG_LEVEL_DURATION_S: Final = 600.0
MAX_LOG_LEVEL_DURATION_S: Final = 604_800.0
MAX_LOCATION_CHARS: Final = 1024
MAX_FAULT_CHARS: Final = 4096
MAX_DENIED_TOPICS: Final = 64
MAX_FAILING_CHANNELS: Final = 64
MAX_FAILING_S: Final = 604_800.0
MAX_EARLY_EXITS: Final = 1_000_000
HEARTBEAT_INTERVAL_S: Final = 3.0
_PLAIN_TOPIC: Final = r"^[a-z]{1,32}(/[a-z]{1,32}){0,3}$"

OPERATOR, SERVICE, SERVER = "operator", "service", "server"


class Level(StrEnum):
    """The severity of a log line."""

    DEBUG = "debug"
    INFO = "info"
    WARNING = "warning"
    ERROR = "error"


class SetLogLevel(Message):
    """Request to change a service's log level temporarily."""

    level: Level | None = Field(
        default=None, description="minimum log level; if absent, the configured level is restored"
    )
    for_s: Annotated[float, Field(gt=0, le=MAX_LOG_LEVEL_DURATION_S)] = Field(
        default=DEFAULT_LOG_LEVEL_DURATION_S,
        description="seconds from receipt until the configured level is restored",
    )
    ask: bool = Field(default=False, description="if true, report the level without changing it")
    probe: Annotated[str, Field(pattern=_PLAIN_TOPIC)] | None = Field(
        default=None,
        description="with `ask`: a retained topic to request once; later replies report whether "
        "the broker delivered it",
    )


class LogLevelNow(Message):
    """A service's current log level, sent when it changes and in reply to a request."""

    service: Id
    level: Level
    for_s: Annotated[float, Field(gt=0, le=MAX_LOG_LEVEL_DURATION_S)] | None = Field(
        default=None,
        description="seconds until the configured level is restored; absent if the level is "
        "permanent or this answers a query",
    )
    place: Annotated[str, Field(max_length=MAX_LOCATION_CHARS)] | None = Field(
        default=None, description="machine and state folder of the service"
    )
    denied_topics: tuple[Annotated[str, Field(max_length=MAX_TOPIC_BYTES)], ...] | None = Field(
        default=None,
        max_length=MAX_DENIED_TOPICS,
        description="topics on which the broker's ACL denied the service's last message",
    )
    probe_delivered: bool | None = Field(
        default=None, description="true if the broker delivered the topic of the last `probe`"
    )


class ServiceTrouble(Message):
    """Report that a service cannot write its state, as on a full disk. Repeated while it lasts."""

    service: Id
    machine: Annotated[str, Field(max_length=MAX_LOCATION_CHARS)] = Field(
        description="host name of the service's machine"
    )
    trouble: Annotated[str, Field(max_length=MAX_FAULT_CHARS)] = Field(
        description="the unwritable folder, the cause and the fix"
    )


class DiskStatus(MessagePart):
    """The status of the disk that holds a server's state."""

    id: Id = Field(description="equal for the servers that share the disk")
    symptom: Annotated[str, Field(max_length=MAX_FAULT_CHARS)] | None = Field(
        default=None, description="its fault, such as `is nearly full`; absent if it has none"
    )
    cause: Annotated[str, Field(max_length=MAX_FAULT_CHARS)] | None = Field(
        default=None, description="the free space or the write error, with the folder"
    )


class FailingChannel(MessagePart):
    """An alert channel that did not accept a server's last attempt. No field has a secret."""

    name: Annotated[str, Field(max_length=MAX_LOCATION_CHARS)] = Field(
        description="type of the channel, numbered from the second of a type, such as `slack-2`"
    )
    for_s: Annotated[float, Field(ge=0, le=MAX_FAILING_S)] = Field(
        description="seconds since the first failure, or a week if that is less"
    )
    reason: Annotated[str, Field(max_length=MAX_FAULT_CHARS)] = Field(
        description="the last error, such as an HTTP status"
    )


class EarlyExits(MessagePart):
    """A server's consecutive runs that ended within a minute, without a request to stop."""

    count: Annotated[int, Field(ge=1, le=MAX_EARLY_EXITS)] = Field(description="number of runs")
    for_s: Annotated[float, Field(ge=0, le=MAX_FAILING_S)] = Field(
        description="seconds from the first run's start to the current run's, at most a week"
    )


class Heartbeat(Message):
    """Evidence that a server is running, unless it is the broker's retained copy."""

    releases: tuple[Series, ...] | None = Field(
        default=None,
        min_length=1,
        max_length=8,
        description="series of Roost that devices and clients may run, ending with the server's",
    )
    disk: DiskStatus | None = Field(
        default=None, description="disk of the server's state; the manager reports its faults"
    )
    site_services: tuple[Id, ...] | None = Field(
        default=None,
        description="from the manager: the site's other servers; if absent, those with a heartbeat",
    )
    failing_channels: tuple[FailingChannel, ...] | None = Field(
        default=None,
        max_length=MAX_FAILING_CHANNELS,
        description="alert channels that fail; the manager reports them as problems",
    )
    early_exits: EarlyExits | None = Field(
        default=None, description="the crashes before this run; absent once it has lasted a minute"
    )
    removed: bool | None = Field(
        default=None, description="true in the last message of an optional server that was stopped"
    )


LOG_LEVEL: Final = Topic(
    "services/{service}/log-level",
    SetLogLevel,
    (OPERATOR,),
    (SERVICE,),
    about="Change the log level temporarily. A proplet's service name is its id.",
)
LOG_LEVEL_NOW: Final = Topic(
    "services/{service}/log-level/now",
    LogLevelNow,
    (SERVICE,),
    (OPERATOR,),
    about="A service's current log level.",
)
TROUBLE: Final = Topic(
    "services/{service}/trouble",
    ServiceTrouble,
    (SERVICE,),
    (OPERATOR, "launcher"),
    about="The error that prevents a service from writing its state.",
)
HEARTBEAT: Final = Topic(
    "services/{service}/heartbeat",
    Heartbeat,
    (SERVER,),
    (OBSERVER,),
    retained=True,
    about="A server's heartbeat, every three seconds.",
)
SERVICE_PROBLEMS: Final = Topic(
    "services/{service}/problems",
    ProblemList,
    (SERVER,),
    (OBSERVER,),
    retained=True,
    about="The open problems that a server other than the manager tracks outside its store.",
)
TOPICS: Final = (LOG_LEVEL, LOG_LEVEL_NOW, TROUBLE, HEARTBEAT, SERVICE_PROBLEMS)
# Stored: 0.5.0
OPTIONAL_TOPICS: Final = (HEARTBEAT, SERVICE_PROBLEMS)
"""The topics that an earlier release's ACL denies. A site works without them."""


def list_site_servers(
    heartbeats: Mapping[str, Heartbeat], listed: Collection[str] | None
) -> set[str]:
    """Return the servers that must be running: the manager's list, or else all known ones."""
    if listed is not None:
        return set(listed)
    return {name for name, heartbeat in heartbeats.items() if not heartbeat.removed}
