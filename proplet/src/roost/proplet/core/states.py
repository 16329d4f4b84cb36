"""The proplet's state other than its tasks."""

from collections.abc import Mapping
from dataclasses import dataclass, field, replace

from roost.proplet.core.events import (
    AllowedProgramsReported,
    DataMountsReported,
    PrivacyBudgetsReported,
)
from roost.protocol.task.consent import ConsentStatus
from roost.protocol.task.owner_policy import MountPolicy
from roost.protocol.task.presence import Presence
from roost.protocol.task.privacy_budgets import Budget
from roost.protocol.task.projects import ProjectStatus
from roost.protocol.task.secure_sum.sums import DeviceKeys


@dataclass(frozen=True, slots=True)
class ConnectionState:
    """The broker connection state and the data for this proplet's presence. Not persisted.

    Attributes:
        connected: Whether the broker is connected.
        mounts: The names of the data mounts.
        guarded: The names of the mounts with restricted access.
        sums_of: The mounts that release only sums, each with its minimum number of devices.
        readers: The images allowed to read each guarded mount, as in ``Presence.readers``.
        policies: The settings and partners of each mount, as in ``Presence.policies``.
        mount_tags: The tag of each mount that has one.
        budgets: Pairs of mount name and budget.
        programs: The names of the owner-approved programs.
        runtimes: The runtimes that are available for those programs.
        memory_limits: The limits that the owner set, as pairs of program name and MiB.
        projects: The state of each received project.
        consents: The state of each request for the owner's consent.
        presence: The last presence published on this connection, or None if there is none.
        is_presence_pending: Whether a timer is set to publish the current task list.
        sharing: The tasks that currently share messages with other devices.
        serving: The tasks that have an unread on-demand output.
        keys: The public secure sum keys, if they have changed since startup.
    """

    connected: bool = False
    mounts: tuple[str, ...] = ()
    guarded: tuple[str, ...] = ()
    sums_of: tuple[tuple[str, int], ...] = ()
    readers: Mapping[str, Mapping[str, int]] = field(default_factory=dict)
    policies: Mapping[str, tuple[MountPolicy, ...]] = field(default_factory=dict)
    mount_tags: Mapping[str, str] = field(default_factory=dict)
    budgets: tuple[tuple[str, Budget], ...] = ()
    programs: tuple[str, ...] = ()
    runtimes: tuple[str, ...] = ()
    memory_limits: tuple[tuple[str, int], ...] = ()
    projects: tuple[ProjectStatus, ...] = ()
    consents: tuple[ConsentStatus, ...] = ()
    presence: Presence | None = None
    is_presence_pending: bool = False
    sharing: tuple[str, ...] = ()
    serving: tuple[str, ...] = ()
    keys: DeviceKeys | None = None

    def updated_with(
        self, event: DataMountsReported | PrivacyBudgetsReported | AllowedProgramsReported
    ) -> "ConnectionState":
        """Return a copy updated with newly reported mounts, budgets or programs."""
        if isinstance(event, DataMountsReported):
            return replace(
                self,
                mounts=event.mounts,
                guarded=event.guarded,
                sums_of=event.sums_of,
                readers=event.readers,
                policies=event.policies,
                mount_tags=event.mount_tags,
            )
        if isinstance(event, PrivacyBudgetsReported):
            return replace(self, budgets=event.budgets)
        return replace(
            self,
            programs=event.programs,
            runtimes=event.runtimes,
            memory_limits=event.memory_limits,
            projects=event.projects,
            consents=event.consents,
        )

    def fill_presence(self, card: Presence) -> Presence:
        """Return a presence message with the current mounts, budgets and programs filled in."""
        runtimes = tuple(dict.fromkeys((*card.runtimes, *self.runtimes)))
        fields = {
            "mounts": self.mounts,
            "guarded": self.guarded,
            "sums_of": dict(self.sums_of),
            "readers": self.readers or None,
            "policies": self.policies or None,
            "mount_tags": self.mount_tags or None,
            "budgets": dict(self.budgets),
            "programs": self.programs,
            "projects": self.projects or None,
            "consents": self.consents or None,
            "program_memory_mb": dict(self.memory_limits) or card.program_memory_mb,
            "runtimes": runtimes,
        }
        return card.model_copy(update=fields)


@dataclass(frozen=True, slots=True)
class Draining:
    """A persistent marker that exists only while the proplet rejects new attempts."""

    since: float
