"""The proplet's state other than its tasks."""

from collections.abc import Mapping
from dataclasses import dataclass, field, fields, replace

from roost.proplet.core.events import (
    AllowedProgramsReported,
    DataMountsReported,
    PrivacyBudgetsReported,
)
from roost.proplet.core.terms_announcement import TermsAnnouncement
from roost.protocol.task.consent import ConsentStatus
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
        terms: The mounts' terms, as the presence describes them.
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
    terms: TermsAnnouncement = field(default_factory=TermsAnnouncement)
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
                self, mounts=event.mounts, terms=event.terms, mount_tags=event.mount_tags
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
        current = {
            "mounts": self.mounts,
            **{term.name: getattr(self.terms, term.name) for term in fields(self.terms)},
            "mount_tags": self.mount_tags or None,
            "budgets": dict(self.budgets),
            "programs": self.programs,
            "projects": self.projects or None,
            "consents": self.consents or None,
            "program_memory_mb": dict(self.memory_limits) or card.program_memory_mb,
            "runtimes": runtimes,
        }
        return card.model_copy(update=current)


@dataclass(frozen=True, slots=True)
class Draining:
    """A persistent marker that exists only while the proplet rejects new attempts."""

    since: float
