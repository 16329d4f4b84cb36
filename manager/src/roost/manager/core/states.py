"""What the manager remembers: the names of its kinds of states, and which of them are stored.

Tasks, proplets, schedules and updates have modules of their own.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any, Final

from roost.manager.core.schedule import Schedule
from roost.manager.core.service_update import Update
from roost.manager.core.task import Task
from roost.protocol.task.presence import Presence
from roost.protocol.task.workloads import BindingState, RefusedLaunch

THE: Final = "the"
"""The id where there is one of a kind."""

TASK: Final = "task"
"""The open tasks."""
ENDED: Final = "ended"
"""The tasks that have ended."""
REQUEST: Final = "request"
"""What a task that has ended was asked to do, so that it can be done again."""
WAITING: Final = "waiting"
"""The tasks that wait for others to end."""
LAUNCH: Final = "launch"
SCHEDULE: Final = "schedule"
UPDATE: Final = "update"
WORKLOADS: Final = "workloads"
RESOLVING: Final = "resolving"
OFFERED: Final = "offer"
"""The images that devices can get from the broker."""
KNOWN: Final = "known"
"""The proplets that ever joined."""
HEARD: Final = "heard"
"""Until when proplets could be heard, at least."""

# What is learnt again after a start:

PROPLET: Final = "proplet"
LINK: Final = "link"
BINDINGS: Final = "bindings"
CLOCK: Final = "clock"
PLACE: Final = "place"
"""Ids of the open tasks that are at a proplet or wait for it alone."""
ORDER: Final = "order"
"""Start orders that were not accepted yet."""
PACE: Final = "pace"
"""How far the reading of acceptances has come."""
WHY: Final = "why"
"""Why nobody can run what tasks want, and when that was found."""
FOLLOWERS: Final = "followers"
"""Which tasks wait for one."""
QUEUE: Final = "queue"
QUEUED: Final = "queued"
"""Each task's place in its queue."""
TICKET: Final = "ticket"
"""How many tasks have entered queues."""
LOAD: Final = "load"
"""How many tasks each proplet has."""
RANK: Final = "rank"
"""The proplets with room that are as good as each other."""
RANKED: Final = "ranked"
"""Each proplet's place among these."""
FITTING: Final = "fitting"
"""The proplets that have what tasks want, where many others have not."""
SLOW: Final = "slow"
"""How many tasks are long in preparation, by their proplet and image."""


@dataclass(frozen=True, slots=True)
class Launched:
    """The memory of a launch, kept for ever.

    Attributes:
        sha256: Digest of the message that launched it.
        at: When.
        tasks: How many tasks it launched.
        stays_up: Whether it launched a service, whose id is free again once that has ended.
    """

    sha256: str
    at: float
    tasks: int
    stays_up: bool = False


@dataclass(frozen=True, slots=True)
class Waiting:
    """A task that waits for others.

    Attributes:
        task: The task, queued.
        left: The tasks that have not ended yet.
        failed: One that did not succeed, if there is one.
    """

    task: Task
    left: tuple[str, ...]
    failed: str | None = None


@dataclass(frozen=True, slots=True)
class Workloads:
    """What ``workloads/state`` shows.

    Attributes:
        bindings: The files in force.
        launches: Topic filters of their launch rules.
        forwards: Sources of their forward rules.
        refused: Why the last reload was refused.
        reload_id: Id of the last reload.
        refusals: Orders and forwards refused, by reason.
        last_refusal: The last of them.
        refused_launches: The last launching messages that bindings refused.
        published_at: When this was last published.
        folders: The folders that the files were read from.
    """

    bindings: tuple[BindingState, ...] = ()
    launches: tuple[str, ...] = ()
    forwards: tuple[str, ...] = ()
    refused: str | None = None
    reload_id: str | None = None
    refusals: Mapping[str, int] = field(default_factory=dict)
    last_refusal: str | None = None
    refused_launches: tuple[RefusedLaunch, ...] = ()
    published_at: float = 0.0
    folders: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class Resolving:
    """A registry is being asked what a reference stands for.

    Attributes:
        image: The reference.
        tasks: Ids of the tasks of one launch that wait for the answer.
        update: The service whose update waits for it.
    """

    image: str
    tasks: tuple[str, ...]
    update: str | None = None


@dataclass(frozen=True, slots=True)
class OfferedImage:
    """An image that devices without a way to its registry get from the broker.

    Attributes:
        used_at: When a task wanted it and it was looked after, to the minute.
        ready: Whether the broker has it.
        blobs: Digests of its blobs, once they are known.
    """

    used_at: float
    ready: bool = False
    blobs: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class KnownProplet:
    """A proplet that joined once.

    Attributes:
        card: What it said of itself last, but for its tasks.
        since: Since when it is online, offline or asleep; None: it was so before it was known.
        why: Why it is away; once it is back, why it was.
        away_since: Once it is back: when it had gone.
        trouble: What keeps it from its work, as far as it has said.
        trouble_since: When it first said so.
        drained_since: When it began to take no new tasks; None: it takes them, or nobody knows.
        starts: The last starts of devices, each with that of its process, that said this id.
        rivals_at: When one of them spoke again after another one; None: that is long ago.
        alerted: What a person was told of last, until it is over.
        clock_ahead_s: How far its clock was ahead when it last jumped.
        clock_since: When that was.
        lost: The last labels, mounts and programs that it has no more, and since when.
        why_code: The `OfflineCode` of `why`; None unless it is offline.
    """

    card: Presence
    since: float | None = None
    why: str | None = None
    away_since: float | None = None
    trouble: str | None = None
    trouble_since: float | None = None
    drained_since: float | None = None
    starts: tuple[tuple[str, str], ...] = ()
    rivals_at: float | None = None
    alerted: str | None = None
    clock_ahead_s: float = 0.0
    clock_since: float | None = None
    lost: tuple[tuple[str, float], ...] = ()
    why_code: str | None = None


STORED: Final[Mapping[str, type[Any]]] = {
    TASK: Task,
    ENDED: Task,
    REQUEST: str,
    WAITING: Waiting,
    LAUNCH: Launched,
    SCHEDULE: Schedule,
    UPDATE: Update,
    WORKLOADS: Workloads,
    RESOLVING: Resolving,
    OFFERED: OfferedImage,
    KNOWN: KnownProplet,
    HEARD: float,
}
# Launches are remembered for ever: 427 bytes each on disk, none in memory.
ON_DISK_ONLY: Final = frozenset({LAUNCH, REQUEST})
LEARNT_AGAIN: Final = frozenset(
    {PROPLET, LINK, BINDINGS, CLOCK, PLACE, ORDER, PACE, WHY, FOLLOWERS, QUEUE, QUEUED, TICKET,
     LOAD, SLOW, RANK, RANKED, FITTING}
)  # fmt: skip
