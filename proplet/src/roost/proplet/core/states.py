"""What a proplet remembers beside its tasks."""

from collections.abc import Mapping
from dataclasses import dataclass, field, replace

from roost.proplet.core.events import BudgetsFound, MountsFound, ProgramsFound
from roost.protocol.task.budgets import Budget
from roost.protocol.task.presence import Presence
from roost.protocol.task.sums import DeviceKeys


@dataclass(frozen=True, slots=True)
class Link:
    """The connection and what was last said on it; volatile.

    Attributes:
        connected: Whether the broker is there.
        mounts: Names of the data mounts.
        guarded: Names of those that are not for everybody.
        sums_of: Those of which nothing leaves but sums, each with how many devices these must have.
        readers: The images allowed to read each guarded mount, as in ``Presence.readers``.
        budgets: Those that have a budget, each with it.
        programs: Names of the programs that the device's owner allows.
        runtimes: What runs them.
        presence: The presence last published; None: none on this connection.
        is_behind: Whether a timer will publish which tasks are held now.
        sharing: The tasks that share messages with other devices now.
        keys: Public keys for private sums that are newer than those of the start.
    """

    connected: bool = False
    mounts: tuple[str, ...] = ()
    guarded: tuple[str, ...] = ()
    sums_of: tuple[tuple[str, int], ...] = ()
    readers: Mapping[str, Mapping[str, int]] = field(default_factory=dict)
    budgets: tuple[tuple[str, Budget], ...] = ()
    programs: tuple[str, ...] = ()
    runtimes: tuple[str, ...] = ()
    presence: Presence | None = None
    is_behind: bool = False
    sharing: tuple[str, ...] = ()
    keys: DeviceKeys | None = None

    def learn(self, event: MountsFound | BudgetsFound | ProgramsFound) -> "Link":
        """Return what is known after some news of the device."""
        if isinstance(event, MountsFound):
            return replace(
                self,
                mounts=event.mounts,
                guarded=event.guarded,
                sums_of=event.sums_of,
                readers=event.readers,
            )
        if isinstance(event, BudgetsFound):
            return replace(self, budgets=event.budgets)
        return replace(self, programs=event.programs, runtimes=event.runtimes)

    def describe(self, card: Presence) -> Presence:
        """Return a presence with what this device has."""
        runtimes = tuple(dict.fromkeys((*card.runtimes, *self.runtimes)))
        found = {
            "mounts": self.mounts,
            "guarded": self.guarded,
            "sums_of": dict(self.sums_of),
            "readers": self.readers or None,
            "budgets": dict(self.budgets),
            "programs": self.programs,
            "runtimes": runtimes,
        }
        return card.model_copy(update=found)


@dataclass(frozen=True, slots=True)
class Draining:
    """That no new attempt is taken; durable, and not there while tasks are."""

    since: float
