"""What the manager knows of proplets: kept in memory, learnt again after a start.

A proplet is online while its presence or telemetry came, not as a retained message, within the
last 30 s. A retained presence only tells that it exists; that is enough to send a start order to
the one proplet a task is pinned to, for orders are repeated, but not to choose it for a task.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from math import inf
from typing import Final

from roost.manager.core.strain import Strain
from roost.manager.core.task_steps import LEASE_S
from roost.protocol.task import versions
from roost.protocol.task.presence import Presence, PresenceStatus
from roost.protocol.task.refusals import PROTOCOL_VERSION
from roost.protocol.task.request import TaskRequest
from roost.protocol.task.runtimes import can_run
from roost.wire.refusal import Refused

ONLINE_S: Final = LEASE_S


@dataclass(frozen=True, slots=True)
class Link:
    """The manager's own connection: without it nobody else's silence means anything.

    Attributes:
        up: Whether it stands.
        since: Since when.
        settled: Whether all was taken in that the broker tells of proplets after a connect.
        alerted: Whether a person was told that there is none.
    """

    up: bool
    since: float
    settled: bool = False
    alerted: bool = False


@dataclass(frozen=True, slots=True)
class Proplet:
    """One proplet.

    Attributes:
        id: Its id.
        presence: Its last presence, retained or not; None: only telemetry or reports came.
        seen_at: When it last showed life itself.
        hinted_at: When a retained presence last said that it was online.
        heard_at: When anything of it came last, be it kept by the broker or a last will.
        memory_free_mb: What its device had free when it said so last.
        felt_at: When that was.
        silent: Whether it was found to show no life for 30 s, and has shown none since.
        rests: Why it gets no task now that others could take; None: it does.
        strain: What speaks against it, though it does.
    """

    id: str
    presence: Presence | None = None
    seen_at: float | None = None
    hinted_at: float | None = None
    heard_at: float = 0.0
    memory_free_mb: int | None = None
    felt_at: float = 0.0
    silent: bool = False
    rests: str | None = None
    strain: Strain = Strain.NONE

    @property
    def online_status(self) -> bool:
        """Whether its last presence does not say otherwise."""
        return self.presence is None or self.presence.status is PresenceStatus.ONLINE

    @property
    def draining(self) -> bool:
        """Whether it said that it takes no new tasks."""
        return self.presence is not None and self.presence.draining

    @property
    def slots(self) -> float:
        """How many tasks it runs at once; without limit if it has not said so."""
        said = self.presence.slots if self.presence is not None else None
        return inf if said is None else said

    @property
    def version(self) -> int:
        """Which version of the task protocol it speaks."""
        return versions.version_of(self.presence.protocols if self.presence is not None else {})

    @property
    def takes_tasks(self) -> bool:
        """Whether it may be given new tasks, as far as it has said."""
        if self.presence is None:
            return True
        return not self.draining and versions.work_together(versions.VERSION, self.version)

    @property
    def why_not(self) -> str:
        """Why it takes no tasks, if so."""
        if not versions.work_together(versions.VERSION, self.version):
            text = (
                f"proplet '{self.id}' speaks version {self.version} of the task protocol, "
                f"this manager version {versions.VERSION}"
            )
            return str(Refused(PROTOCOL_VERSION, text))
        return f"proplet '{self.id}' is being drained and takes no new task"

    def online(self, at: float) -> bool:
        """Whether it showed life itself within the last 30 s."""
        return self.online_status and not self.silent and _recent(self.seen_at, at)

    def serves_now(self, at: float) -> bool:
        """Whether it may be chosen for a task."""
        return self.takes_tasks and not self.rests and self.online(at)

    def reachable(self, at: float) -> bool:
        """Whether a start order sent now has a chance."""
        if not self.takes_tasks:
            return False
        return self.online(at) or (self.online_status and _recent(self.hinted_at, at))

    def alive(self, at: float) -> "Proplet":
        """Return what it is after a life sign: a last will that came before was an old one's."""
        card = self.presence
        if card is not None and card.status is PresenceStatus.OFFLINE:
            card = card.model_copy(update={"status": PresenceStatus.ONLINE, "stopped": False})
        return replace(self, presence=card, seen_at=at, silent=False)

    @property
    def abilities(self) -> tuple[tuple[str, ...], tuple[str, ...]]:
        """Its runtimes and the names of its programs, as far as it has said."""
        card = self.presence
        return (card.runtimes, card.programs) if card is not None else ((), ())

    def differs(self, before: "Proplet") -> bool:
        """Whether it has told something new that tasks may ask for."""
        cards = [each.presence for each in (self, before)]
        told = [
            c and (c.runtimes, c.programs, c.mounts, c.labels, c.resources, c.slots) for c in cards
        ]
        return told[0] != told[1]

    def pick(self, images: Sequence[str]) -> str | None:
        """Return the first of these images that it can run, if there is one."""
        return next((image for image in images if can_run(image, *self.abilities)), None)

    def refuses(self, images: Sequence[str], at: float) -> bool:
        """Whether it can run none of these images, and is there, or asleep, to say so."""
        if self.presence is None or not self.takes_tasks or self.pick(images) is not None:
            return False
        return self.online(at) or self.presence.status is PresenceStatus.ASLEEP

    def fits(self, request: TaskRequest) -> bool:
        """Whether it has what a task wants: labels, hardware, data, and what runs its image."""
        return (
            self.presence is not None
            and self.serves(request.selector)
            and self.presence.has_hardware(request.cores, gpu=request.gpu)
            and self.presence.has_mounts(request.mounts)
            and (request.stream is None or self.presence.reads_topics)
            and self.pick(request.images) is not None
        )

    def serves(self, selector: Mapping[str, str]) -> bool:
        """Whether its labels are what a task asks for."""
        return not selector or (self.presence is not None and self.presence.has_labels(selector))


def _recent(moment: float | None, at: float) -> bool:
    return moment is not None and at - moment < ONLINE_S


def quiet_since(proplet: Proplet | None, link: Link) -> float:
    """Return the moment of the last life sign that the manager could have heard of."""
    seen = proplet.seen_at if proplet is not None else None
    return max(link.since, seen) if seen is not None else link.since


def is_away(proplet: Proplet | None, link: Link, at: float) -> bool:
    """Whether it has shown no life for 30 s in which the manager could have heard of it."""
    return quiet_since(proplet, link) + ONLINE_S <= at
