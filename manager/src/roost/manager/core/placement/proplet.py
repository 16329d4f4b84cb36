"""The manager's in-memory view of proplets, rebuilt after each start.

A proplet is online if a live (not retained) presence or telemetry message arrived in the last 30 s.
A retained presence only shows that it exists. That is enough to send it a task pinned to it, since
start requests are repeated, but not to select it for an unpinned task.
"""

from collections.abc import Container, Mapping, Sequence
from dataclasses import dataclass, field, replace
from math import inf
from typing import Any, Final

from roost.chassis.pending_changes import Kind
from roost.manager.core.placement.node_pressure import NodePressure
from roost.manager.core.placement.stream_support import stream_runtime
from roost.manager.core.task.model import Task
from roost.manager.core.task.transitions import LEASE_S
from roost.protocol.task.compatibility import Incompatibility, find_incompatibility
from roost.protocol.task.labels import NO_LABELS, with_operator_labels
from roost.protocol.task.presence import Presence, PresenceStatus
from roost.protocol.task.refusals import PROTOCOL_VERSION
from roost.protocol.task.release import UPDATE_IMAGE
from roost.protocol.task.request import TaskRequest
from roost.protocol.task.runtimes import COMPONENTS, GUEST_OPTIONS, can_run_image

ONLINE_S: Final = LEASE_S
_UPDATE_S: Final = 3600.0
"""The shortest deadline for which a task waits until an incompatible proplet is updated."""
NO_TASKS: Final[Mapping[str, Any]] = {"running": (), "serving": None}
"""The fields of a presence that list tasks, with their empty values."""
PROPLET: Final[Kind["Proplet"]] = Kind("proplet")
LINK: Final[Kind["BrokerLink"]] = Kind("link")


@dataclass(frozen=True, slots=True)
class BrokerLink:
    """The state of the manager's broker connection.

    While the connection is down, a proplet's silence does not show that it is offline.

    Attributes:
        up: Whether it is connected.
        since: When ``up`` last changed.
        settled: Whether the retained presences have been processed since connecting.
        alerted: Whether an alert about the lost connection was sent.
    """

    up: bool
    since: float
    settled: bool = False
    alerted: bool = False


@dataclass(frozen=True, slots=True)
class Proplet:
    """The current state of one proplet.

    Attributes:
        id: The proplet's id.
        presence: Its last presence, retained or not; None if it sent only telemetry or reports.
        seen_at: When its last live message arrived.
        hinted_at: When a retained presence last showed it as online.
        heard_at: When any message last arrived, including retained ones and last wills.
        memory_free_mb: The free memory that it last reported.
        telemetry_at: When it reported that.
        silent: Whether it was found silent for 30 s and has sent nothing since.
        rests: Why it is paused and gets no unpinned tasks; None if it is not.
        strain: Its resource pressure, which lowers its rank.
        idle_period_s: The long heartbeat period that it last reported, or 0 for a short one.
        operator_labels: A copy of the operator's labels in its stored record.
    """

    id: str
    presence: Presence | None = None
    seen_at: float | None = None
    hinted_at: float | None = None
    heard_at: float = 0.0
    memory_free_mb: int | None = None
    telemetry_at: float = 0.0
    silent: bool = False
    rests: str | None = None
    strain: NodePressure = NodePressure.NONE
    idle_period_s: float = 0.0
    operator_labels: Mapping[str, str] = field(default_factory=lambda: NO_LABELS)

    @property
    def labeled_presence(self) -> Presence | None:
        """Its presence, with the labels that selectors match."""
        return self.presence and with_operator_labels(self.presence, self.operator_labels)

    @property
    def grace_s(self) -> float:
        """The seconds after a message that do not count as silence; none after a last will."""
        return 2 * self.idle_period_s if self.online_status else 0.0

    @property
    def online_status(self) -> bool:
        """Whether the proplet's last presence message, if any, has the status online."""
        return self.presence is None or self.presence.status is PresenceStatus.ONLINE

    @property
    def draining(self) -> bool:
        """Whether the proplet has announced that it takes no new tasks."""
        return self.presence is not None and self.presence.draining

    @property
    def slots(self) -> float:
        """The number of tasks that the proplet can run concurrently; infinite if not announced."""
        announced = self.presence.slots if self.presence is not None else None
        return inf if announced is None else announced

    @property
    def incompatibility(self) -> Incompatibility | None:
        """The reason why this server does not support the proplet, or None if it does."""
        return None if self.presence is None else find_incompatibility(self.presence)

    @property
    def takes_tasks(self) -> bool:
        """Whether the proplet can be given any new task: it is compatible and not draining."""
        return not self.draining and self.incompatibility is None

    def accepts_new(self, request: TaskRequest) -> bool:
        """Return whether the proplet may get this request. Any release gets its own update."""
        return not self.draining if request.image == UPDATE_IMAGE else self.takes_tasks

    def accepts(self, task: Task) -> bool:
        """Return whether the proplet may get this task. Any release keeps its services."""
        is_own_service = task.request.is_service and task.attempt > 0  # A restart continues it.
        return not self.draining if is_own_service else self.accepts_new(task.request)

    def cannot_be_updated_in_time(self, task: Task, at: float) -> bool:
        """Return whether a task would expire before an operator can update this online proplet."""
        is_urgent = not task.request.is_service and task.request.deadline_s < _UPDATE_S
        is_left_out = self.incompatibility is not None and not self.accepts(task)
        return is_urgent and is_left_out and self.online(at)

    @property
    def unavailable_reason(self) -> str:
        """The reason that the proplet takes no tasks; meaningless if ``takes_tasks`` is True."""
        if incompatibility := self.incompatibility:
            text = incompatibility.describe(f"proplet '{self.id}'")
            return f"{PROTOCOL_VERSION.name} ({PROTOCOL_VERSION.code}): {text}"
        return f"proplet '{self.id}' is being drained and takes no new task"

    def online(self, at: float) -> bool:
        """Return whether the proplet is online, and has not been silent for 30 s."""
        return self.online_status and not self.silent and _recent(self.seen_at, at - self.grace_s)

    def is_selectable(self, at: float) -> bool:
        """Return whether the proplet can be selected for a task now."""
        return self.takes_tasks and not self.rests and self.online(at)

    def reachable(self, at: float) -> bool:
        """Return whether the proplet would act on a start request that was sent now."""
        if self.draining:
            return False
        return self.online(at) or (self.online_status and _recent(self.hinted_at, at))

    def with_heartbeat(self, at: float) -> "Proplet":
        """Return the proplet's state after a heartbeat, which overrides an earlier last will."""
        presence = self.presence
        if presence is not None and presence.status is PresenceStatus.OFFLINE:
            presence = presence.model_copy(
                update={"status": PresenceStatus.ONLINE, "stopped": False}
            )
        return replace(self, presence=presence, seen_at=at, silent=False)

    def is_only_refresh_of(self, before: "Proplet", at: float) -> bool:
        """Return whether the proplet stayed online and changed nothing that placement uses."""
        return (
            self.presence is not None
            and before.presence is not None
            and differ_only_in_tasks(self.presence, before.presence)
            and (self.rests, self.strain) == (before.rests, before.strain)
            and before.online(at)
            and self.online(at)
        )

    @property
    def runtimes_and_programs(self) -> tuple[tuple[str, ...], tuple[str, ...]]:
        """The runtimes and program names that the proplet has announced."""
        presence = self.presence
        return (presence.runtimes, presence.programs) if presence is not None else ((), ())

    def capabilities_differ(self, before: "Proplet") -> bool:
        """Return whether the proplet's capabilities for placement differ from an earlier state."""
        presences = [proplet.labeled_presence for proplet in (self, before)]
        traits = [
            p and (p.runtimes, p.programs, p.mounts, p.labels, p.resources, p.slots)
            for p in presences
        ]
        return traits[0] != traits[1]

    @property
    def runs_components(self) -> bool:
        """Whether the proplet has announced that it runs WebAssembly components."""
        return self.presence is not None and COMPONENTS in self.presence.runtimes

    def pick_image(self, images: Sequence[str], components: Container[str]) -> str | None:
        """Return the first of the given task images that the proplet can run, or None.

        Args:
            images: The image references, in order of preference.
            components: The references that are known to be WebAssembly components.
        """
        for image in images:
            has_runtime = can_run_image(image, *self.runtimes_and_programs)
            if has_runtime and (image not in components or self.runs_components):
                return image
        return None

    def cannot_run_images(
        self, images: Sequence[str], components: Container[str], at: float
    ) -> bool:
        """Return whether the proplet is online or asleep and known to run none of the images."""
        if self.presence is None or not self.takes_tasks or self.pick_image(images, components):
            return False
        return self.online(at) or self.presence.status is PresenceStatus.ASLEEP

    def meets_requirements(self, request: TaskRequest, components: Container[str]) -> bool:
        """Return whether the proplet has the labels, hardware, data and runtime a task needs."""
        return (
            self.presence is not None
            and self.matches_selector(request.selector)
            and (not request.has_guest_options or GUEST_OPTIONS in self.presence.runtimes)
            and self.presence.has_hardware(request.cores, gpu=request.gpu)
            and self.presence.has_mounts(request.mounts)
            and (request.stream is None or stream_runtime(request.stream) in self.presence.runtimes)
            and self.pick_image(request.images, components) is not None
        )

    def matches_selector(self, selector: Mapping[str, str]) -> bool:
        """Return whether the proplet's labels match a label selector."""
        if not selector:
            return True
        presence = self.labeled_presence
        return presence is not None and presence.has_labels(selector)


def differ_only_in_tasks(first: Presence, second: Presence) -> bool:
    """Return whether two presences are equal apart from the tasks that they list."""
    return first is second or {**vars(first), **NO_TASKS} == {**vars(second), **NO_TASKS}


def _recent(moment: float | None, at: float) -> bool:
    return moment is not None and at - moment < ONLINE_S


def quiet_since(proplet: Proplet | None, link: BrokerLink) -> float:
    """Return when a proplet fell silent, but no earlier than the last broker connection change."""
    if proplet is None or proplet.seen_at is None:
        return link.since
    return max(link.since, proplet.seen_at) + proplet.grace_s


def is_offline(proplet: Proplet | None, link: BrokerLink, at: float) -> bool:
    """Return whether a proplet has been silent for 30 s since the last connection change."""
    return quiet_since(proplet, link) + ONLINE_S <= at
