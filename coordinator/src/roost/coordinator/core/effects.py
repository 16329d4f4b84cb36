"""What the coordinator asks its adapters to do, beside the chassis' effects.

Each may be carried out twice and then does no harm; each answers with events.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field

from roost.coordinator.core.participants import Late
from roost.coordinator.core.states import Averaging
from roost.protocol.round.messages import Evaluation
from roost.protocol.round.privacy import Spent
from roost.wire.blob import Manifest


@dataclass(frozen=True, slots=True)
class FetchModel:
    """Have a model's file at hand; answered by BaseRead or BaseUnavailable."""

    for_id: str
    model_uri: str
    digest: str

    lane = "fetch"  # one model at a time: memory stays bounded
    ahead = True


@dataclass(frozen=True, slots=True)
class FetchUpdate:
    """Fetch an update that came as a manifest; answered as if it had come whole, then FetchOver."""

    round_id: str
    sender: str
    manifest: Manifest

    ahead = True

    @property
    def lane(self) -> str:
        """Beside others: the core says how many at once."""
        return f"intake/{self.round_id}:{self.sender}"


@dataclass(frozen=True, slots=True)
class FetchTotal:
    """Fetch the sum of a round's updates that came as a manifest; answered by TotalArrived."""

    round_id: str
    manifest: Manifest

    @property
    def lane(self) -> str:
        """Beside those of other rounds."""
        return f"total/{self.round_id}"


@dataclass(frozen=True, slots=True)
class FindLost:
    """See which large updates the broker lost while they waited; answered by LostFound."""

    offers: tuple[FetchUpdate, ...]

    lane = "lost"


@dataclass(frozen=True, slots=True)
class SpooledUpdate:
    """One summand: its file and its weight, and what was measured if a strategy may ask for it.

    ``late`` says from which older model it was trained; None: from the round's base. With ``share``
    it is the sum of all, and that of their shares.
    """

    spool: str
    num_samples: int
    metrics: Mapping[str, float] = field(default_factory=dict)
    late: Late | None = None
    share: float | None = None


@dataclass(frozen=True, slots=True)
class Average:
    """Average spooled updates, in this order; answered by Averaged or AverageFailed."""

    round_id: str
    model_uri: str
    base_digest: str
    updates: tuple[SpooledUpdate, ...]
    averaging: Averaging | None = None

    lane = "average"  # one average at a time: memory stays bounded
    ahead = True


@dataclass(frozen=True, slots=True)
class PublishModel:
    """Send a model to the model server; the index answers.

    ``at`` is when that was wanted, in epoch seconds.
    """

    publish_id: str
    name: str
    version: int
    parent: int
    digest: str
    binary: bool
    metrics: Mapping[str, float] = field(default_factory=dict)
    at: float = 0.0
    parent_evaluation: Evaluation = field(default_factory=dict)
    privacy: Spent | None = None

    lane = "publish"  # versions arrive in their order
    ahead = True  # however often it is sent, the model server makes one version of it


@dataclass(frozen=True, slots=True)
class DropOutgoing:
    """Clear what ``PublishModel`` left for the model server to fetch."""

    publish_id: str

    lane = "publish"  # after the publishing itself


@dataclass(frozen=True, slots=True)
class DropSpools:
    """Delete updates that were refused."""

    spools: tuple[str, ...]

    lane = "files"


@dataclass(frozen=True, slots=True)
class Tidy:
    """Delete all updates and models but these.

    Attributes:
        rounds: Whose updates stay.
        models: Digests of the models that stay; None: all stay.
        before: Epoch seconds; what was written or used later stays too.
        spools: Which of those rounds' updates stay; None: all.
        states: Digests of the models whose strategies' states stay; None: all stay.
    """

    rounds: tuple[str, ...]
    models: tuple[str, ...] | None
    before: float
    spools: tuple[str, ...] | None = None
    states: tuple[str, ...] | None = None

    lane = "files"


@dataclass(frozen=True, slots=True)
class ReadClock:
    """Read the wall clock."""

    lane = "clock"


SERVICE_EFFECTS = (
    FetchModel,
    FetchUpdate,
    FetchTotal,
    FindLost,
    Average,
    PublishModel,
    DropOutgoing,
    DropSpools,
    Tidy,
    ReadClock,
)
