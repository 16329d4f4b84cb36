"""Effects that the coordinator's adapters perform, in addition to those of the chassis.

Every effect is idempotent and reports its result as events.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field

from roost.coordinator.core.aggregation.state import StrategyConfig
from roost.coordinator.core.round.fit.effects import FIT_EFFECTS
from roost.coordinator.core.round.participants import StaleUpdateOrigin
from roost.protocol.round.messages import Evaluation
from roost.protocol.round.privacy import Spent
from roost.protocol.round.published_dictionaries import AnnouncedDictionary
from roost.wire.blob import Manifest


@dataclass(frozen=True, slots=True)
class FetchModel:
    """Fetch a model unless it is cached. Results in `BaseModelRead` or `BaseModelUnavailable`.

    With ``sha256``, the whole cached file must match, not only its tensors.
    """

    for_id: str
    model_uri: str
    digest: str
    sha256: str | None = None

    lane = "fetch"  # One model at a time, to bound memory use.
    ahead = True


@dataclass(frozen=True, slots=True)
class FetchInitialModel:
    """Cache a device's initial model, in base64 or a blob. Results in `InitialModelFetched`.

    ``compare_with`` is the topic of a version whose shapes make the model unnecessary, or None.
    """

    order_id: str
    content: str
    manifest: Manifest | None = None
    compare_with: str | None = None

    lane = "initial"


@dataclass(frozen=True, slots=True)
class ExtendModel:
    """Cache the version of a table model that fits the surveys. Results in `TableModelChecked`.

    If ``surveys`` is None, the model is only read. ``needs_two_classes`` forbids a third class.
    ``version`` is the number of ``model_uri``, which an extension records with its new classes.
    With a ``dictionary``, the model is fitted to that instead, and ``surveys`` is empty.
    With ``rescales``, the inputs get the surveys' scales even without a new class.
    ``has_all_devices`` is false if a device that trains the model has no survey.
    """

    check_id: str
    model_uri: str
    digest: str
    sha256: str
    surveys: tuple[str, ...] | None = None
    needs_two_classes: bool = False
    version: int | None = None
    dictionary: AnnouncedDictionary | None = None
    rescales: bool = False
    has_all_devices: bool = True

    lane = "fetch"


@dataclass(frozen=True, slots=True)
class FetchUpdate:
    """Download an update's blob.

    Results in the same event as an inline update, then `UpdateFetchFinished`.
    """

    round_id: str
    sender: str
    manifest: Manifest

    ahead = True

    @property
    def lane(self) -> str:
        """The effect queue to run in: one per update, so that downloads run concurrently.

        The core limits the number of concurrent fetches.
        """
        return f"intake/{self.round_id}:{self.sender}"


@dataclass(frozen=True, slots=True)
class CancelFetches:
    """Stop downloading the updates of a round that has closed."""

    round_id: str

    lane = "cancel"


@dataclass(frozen=True, slots=True)
class FetchTotal:
    """Download a round's secure aggregation total, which was sent as a chunked blob.

    Results in `SecureTotalArrived`.
    """

    round_id: str
    manifest: Manifest

    @property
    def lane(self) -> str:
        """The effect queue to run in: one per round, so that downloads run concurrently."""
        return f"total/{self.round_id}"


@dataclass(frozen=True, slots=True)
class FindLost:
    """Check which queued large updates the broker has lost. Results in `LostUpdatesFound`."""

    offers: tuple[FetchUpdate, ...]

    lane = "lost"


@dataclass(frozen=True, slots=True)
class SpooledUpdate:
    """One input to aggregation: its spool file, its weight and any metrics a strategy may use.

    ``late`` identifies the older model that a stale update was trained from, and is None if it was
    trained from the round's base model. If ``share`` is set, the file holds the sum of all updates,
    and ``share`` is the sum of their shares.
    """

    spool: str
    num_samples: int
    metrics: Mapping[str, float] = field(default_factory=dict)
    late: StaleUpdateOrigin | None = None
    share: float | None = None


@dataclass(frozen=True, slots=True)
class Average:
    """Aggregate a round's spooled updates, in the given order, into a new model.

    Results in `AggregationSucceeded` or `AggregationFailed`. ``clients`` holds the sender of each
    update for a strategy, and is empty under secure aggregation. ``base_sha256`` is the digest of
    the base model's file if a file with other metadata may have the same tensors.
    """

    round_id: str
    model_uri: str
    base_digest: str
    updates: tuple[SpooledUpdate, ...]
    averaging: StrategyConfig | None = None
    clients: tuple[str, ...] = ()
    base_sha256: str | None = None

    lane = "average"  # One aggregation at a time, to bound memory use.
    ahead = True


@dataclass(frozen=True, slots=True)
class PublishModel:
    """Send a model to the model server, which confirms it by updating the model index.

    ``at`` is the time of the request, in epoch seconds. ``on_demand`` is whether the model server
    can request a large model, so that no chunks need to be retained. ``accepts_scores`` is whether
    it accepts the metrics outside the model's file. ``analyst`` is as in `ModelPublication`.
    """

    publish_id: str
    name: str
    version: int
    parent: int | None
    digest: str
    binary: bool
    metrics: Mapping[str, float] = field(default_factory=dict)
    at: float = 0.0
    parent_evaluation: Evaluation = field(default_factory=dict)
    privacy: Spent | None = None
    on_demand: bool = False
    ancestry: str | None = None
    code: str | None = None
    accepts_scores: bool = False
    analyst: str | None = None

    lane = "publish"  # Versions must arrive in order.
    ahead = True  # The model server creates one version, however often the model is sent.


@dataclass(frozen=True, slots=True)
class DropOutgoing:
    """Clear the data that ``PublishModel`` staged for the model server to fetch."""

    publish_id: str

    lane = "publish"  # Runs after the publication itself.


@dataclass(frozen=True, slots=True)
class DropSpools:
    """Delete the spool files of rejected updates."""

    spools: tuple[str, ...]

    lane = "files"


@dataclass(frozen=True, slots=True)
class Tidy:
    """Delete all spooled updates, cached models and strategy states except those listed.

    Attributes:
        rounds: The rounds whose updates are retained.
        models: Digests of the models to retain, or None to retain all.
        before: Cutoff in epoch seconds. Files written or used later are also retained.
        spools: The updates to retain within those rounds, or None to retain all.
        states: Digests of the models whose strategy states to retain, or None to retain all.
        latest: Digests of each model's latest version, whose states stay whatever their size.
    """

    rounds: tuple[str, ...]
    models: tuple[str, ...] | None
    before: float
    spools: tuple[str, ...] | None = None
    states: tuple[str, ...] | None = None
    latest: tuple[str, ...] = ()

    lane = "files"


@dataclass(frozen=True, slots=True)
class SendAlert:
    """Send a line of text to the alert channels, if any are configured.

    Attributes:
        text: The alert.
        is_information: Whether it needs no action, so that the operator may silence it.
    """

    text: str
    is_information: bool = False

    lane = "alerts"


SERVICE_EFFECTS = (
    SendAlert,
    FetchModel,
    FetchInitialModel,
    ExtendModel,
    FetchUpdate,
    CancelFetches,
    FetchTotal,
    FindLost,
    Average,
    PublishModel,
    DropOutgoing,
    DropSpools,
    Tidy,
    *FIT_EFFECTS,
)
