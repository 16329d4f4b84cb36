"""What rounds are judged with beside themselves: others' states, and the settings."""

from collections.abc import Mapping
from dataclasses import dataclass, field

from roost.protocol.task.state import TaskStatus

# Names are short; what comes from outside and is told ten thousand times has its limit.
_LONGEST_NAME = 64


@dataclass(frozen=True, slots=True)
class Connection:
    """The present connection.

    Attributes:
        connected_at: Its begin.
        heard_at: When a proplet last showed itself on it that was not known before.
        settled: Whether all was taken in that the broker tells by itself after a connect.
    """

    connected_at: float
    heard_at: float
    settled: bool = False


@dataclass(frozen=True, slots=True)
class Card:
    """What of a presence tells whether its proplet is ready for a round.

    Attributes:
        asleep: Whether it is a phone that sleeps.
        draining: Whether it takes no new task.
        labels: By which it is chosen.
        runtimes: What it can run.
        programs: What its owner allowed.
        mounts: Names of its data.
        sums_of: Of these nothing leaves but private sums of so many devices.
        budgets: The mounts that have a privacy budget.
        readers: The images that may read each guarded mount, where the proplet announces them.
        works_for: How the ids of its unfinished tasks begin; for an experiment's, with its id.
    """

    asleep: bool = False
    draining: bool = False
    labels: Mapping[str, str] = field(default_factory=dict)
    runtimes: tuple[str, ...] = ()
    programs: tuple[str, ...] = ()
    mounts: tuple[str, ...] = ()
    sums_of: Mapping[str, int] = field(default_factory=dict)
    budgets: frozenset[str] = frozenset()
    readers: Mapping[str, Mapping[str, int]] = field(default_factory=dict)
    works_for: frozenset[str] = frozenset()


@dataclass(frozen=True, slots=True)
class PropletInfo:
    """What is known of a proplet; not stored, its topic is retained.

    Attributes:
        offline: Whether its last presence says so.
        card: What else that says.
        away_since: When it was first heard to be offline or asleep; None: it is neither.
    """

    offline: bool = False
    card: Card = field(default_factory=Card)
    away_since: float | None = None


@dataclass(frozen=True, slots=True)
class TaskInfo:
    """What is known of a participant's task; not stored, its topic is retained.

    Attributes:
        task_id: Its id.
        status: Where it stands.
        start_sha256: Digest of the start that launched it.
        reason: Name of its failure.
        detail: The failure, or what it waits for, in words, one short line.
        at: When this was learnt, in epoch seconds.
        ran_s: How long it had run by then; None: not yet, or not in one go.
    """

    task_id: str
    status: TaskStatus
    start_sha256: str
    reason: str | None = None
    detail: str | None = None
    at: float = 0.0
    ran_s: float | None = None

    @property
    def name(self) -> str:
        """The failure's name."""
        return (self.reason or str(self.status))[:_LONGEST_NAME]

    @property
    def why(self) -> str:
        """The failure's name, and what is known beside it."""
        return f"{self.name}: {self.detail}" if self.detail else self.name


@dataclass(frozen=True, slots=True)
class RefusedStart:
    """A start that the manager could not launch; not stored, its topic is retained.

    Attributes:
        reason: What the manager said.
        at: When it was first listed, in epoch seconds.
    """

    reason: str
    at: float


@dataclass(frozen=True, slots=True)
class Retention:
    """How long what has ended is kept.

    Attributes:
        rounds: How many ended rounds are remembered in full.
        spools: Of how many ended rounds the updates are kept.
        expiry_s: Seconds after which outcomes and states leave the broker.
    """

    rounds: int = 200
    spools: int = 5
    expiry_s: float = 604_800.0
