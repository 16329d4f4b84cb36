"""What can happen to a proplet, beside what happens to its tasks."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from enum import StrEnum

from roost.agent.events import AttemptEvent, Trigger
from roost.protocol.task.budgets import Budget
from roost.protocol.task.health import Health
from roost.protocol.task.sums import DeviceKeys


@dataclass(frozen=True, slots=True)
class SaidOffline:
    """Somebody said on this proplet's own topic that it is away: an earlier connection's will."""

    at: float


@dataclass(frozen=True, slots=True)
class DrainOrdered:
    """Somebody wants this proplet to take no new attempts, or to take them again."""

    at: float
    drain: bool


@dataclass(frozen=True, slots=True)
class MountsFound:
    """The data mounts, said once at the start and whenever they change.

    Attributes:
        at: When.
        mounts: Their names.
        guarded: The names of those that are not for everybody.
        sums_of: Those of which nothing leaves but sums, each with how many devices these must have.
        readers: The images allowed to read each guarded mount, as in ``Presence.readers``.
    """

    at: float
    mounts: tuple[str, ...]
    guarded: tuple[str, ...] = ()
    sums_of: tuple[tuple[str, int], ...] = ()
    readers: Mapping[str, Mapping[str, int]] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class BudgetsFound:
    """The budgets of the data mounts, said at the start and whenever they change.

    Attributes:
        at: When.
        budgets: Each with the name of its mount.
    """

    at: float
    budgets: tuple[tuple[str, Budget], ...]


@dataclass(frozen=True, slots=True)
class ProgramsFound:
    """What the device's owner allows beside guests, said at the start and whenever it changes.

    Attributes:
        at: When.
        programs: Names of the allowed programs.
        runtimes: What runs them.
    """

    at: float
    programs: tuple[str, ...]
    runtimes: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class SharingChanged:
    """Which tasks read messages now that they share with other devices.

    Attributes:
        at: When.
        tasks: Their ids.
    """

    at: float
    tasks: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class KeysChanged:
    """This device has other public keys for private sums, or another card.

    Attributes:
        at: When.
        keys: What others get from now on.
    """

    at: float
    keys: DeviceKeys


class BoardTrigger(StrEnum):
    """What an event means to a task on a board alone."""

    PUT_OFF = "put off"
    COMPILING = "guest compiling"


@dataclass(frozen=True, slots=True)
class GuestCompiling(AttemptEvent):
    """The attempt's image is here, and is being compiled before its first run on this device."""

    trigger = BoardTrigger.COMPILING


@dataclass(frozen=True, slots=True)
class PreparationEnded(AttemptEvent):
    """An attempt was put off before it had what it needs."""

    trigger = BoardTrigger.PUT_OFF


@dataclass(frozen=True, slots=True)
class HealthChecked(AttemptEvent):
    """A service was found well or not, otherwise than before.

    Attributes:
        health: What was found.
        problem: Why it is not well.
    """

    health: Health
    problem: str | None = None

    trigger = Trigger.PROGRESSED
