"""Events that the coordinator handles. Every event has a timestamp in epoch seconds."""

from collections.abc import Mapping
from dataclasses import dataclass, field

from roost.chassis.core import Event
from roost.coordinator.core.effects import FetchUpdate
from roost.coordinator.core.external_state import PropletCapabilities, TaskInfo
from roost.coordinator.core.model.new_classes import NewClasses
from roost.coordinator.core.model.tensor_shapes import Tensors
from roost.coordinator.core.planning.client_sampling import PowerState
from roost.coordinator.core.round.participants import ReceivedUpdate
from roost.coordinator.core.round.secure_aggregation import SecureSum
from roost.coordinator.core.states import RoundBindings
from roost.protocol.round.formats.frozen_ranges import FrozenPart
from roost.protocol.round.messages import (
    Adopt,
    Evaluation,
    ExperimentResume,
    ExperimentStart,
    ModelIndex,
    Rollback,
    RoundStart,
)
from roost.protocol.round.pooled_metrics import PooledValues
from roost.protocol.round.preparation import Preparation
from roost.protocol.round.provenance import Provenance
from roost.protocol.round.topics import ROUND_START
from roost.protocol.task.request import Limits
from roost.protocol.task.state import TaskState
from roost.wire.blob import Manifest
from roost.wire.refusal import Refusal
from roost.wire.requester import Requester
from roost.wire.transfers import TransferProgress


@dataclass(frozen=True, slots=True)
class RoundRequested(Event):
    """A valid round start request arrived. ``payload`` is its original text.

    ``secret`` seeds the random numbers of a custom strategy, and is otherwise empty.
    ``is_redelivery`` is set if the broker may have delivered the message before.
    ``is_fit`` is set if an experiment starts a fit of boosted trees, for which no message is sent.
    """

    start: RoundStart
    payload: str
    sha256: str
    requester: Requester | None = None
    secret: str = field(default="", repr=False)
    is_redelivery: bool = False
    is_fit: bool = False


@dataclass(frozen=True, slots=True)
class RoundRequestInvalid(Event):
    """An invalid round start request arrived, of which only the id could be parsed."""

    round_id: str
    sha256: str
    refusal: Refusal
    detail: str
    topic: str = ROUND_START.template
    payload: bytes = b"{}"


@dataclass(frozen=True, slots=True)
class RequestRejected(Event):
    """A request or update was rejected and cannot be attributed to any round."""

    refusal: Refusal
    detail: str


@dataclass(frozen=True, slots=True)
class UpdateArrived(Event):
    """A well-formed update was spooled. ``round_id`` comes from the source topic."""

    round_id: str
    arrival: ReceivedUpdate


@dataclass(frozen=True, slots=True)
class SecureTotalArrived(Event):
    """A round's secure aggregation total was spooled."""

    round_id: str
    total: SecureSum


@dataclass(frozen=True, slots=True)
class SecureTotalManifestArrived(Event):
    """The blob manifest of a round's secure aggregation total arrived, without the content."""

    round_id: str
    manifest: Manifest


@dataclass(frozen=True, slots=True)
class SecureSumFinished(Event):
    """The sum server reported the outcome of a secure sum.

    Attributes:
        round_id: The id of the round, if the sum belongs to one.
        missing: The devices that are not included in the sum.
        problem: The reason why there is no total, or None.
        unextended: The devices that sent no extension, if others did.
        excluded: The missing devices whose inputs arrived but could not be added.
        exclusion: The reason for that, or None.
    """

    round_id: str
    missing: tuple[str, ...] = ()
    problem: str | None = None
    unextended: tuple[str, ...] = ()
    excluded: tuple[str, ...] = ()
    exclusion: str | None = None


@dataclass(frozen=True, slots=True)
class EvaluationArrived(Event):
    """A participant evaluated the base model without training it.

    ``not_finite`` names the metrics that were NaN or infinite. ``is_private`` is set if the
    participant reports that it added noise. ``pooled`` holds its counts and arrays, and
    ``provenance`` any settings that its script has not read.
    """

    round_id: str
    sender: str
    evaluation: Evaluation
    not_finite: tuple[str, ...] = ()
    is_private: bool = False
    pooled: Mapping[str, PooledValues] = field(default_factory=dict)
    provenance: Provenance | None = None


@dataclass(frozen=True, slots=True)
class UpdateManifestArrived(Event):
    """The blob manifest of a large update arrived, and its content has yet to be downloaded."""

    round_id: str
    sender: str
    manifest: Manifest


@dataclass(frozen=True, slots=True)
class UpdateUnreadable(Event):
    """An update arrived that no round could use. Its content is discarded."""

    round_id: str
    sender: str
    refusal: Refusal
    detail: str


@dataclass(frozen=True, slots=True)
class UpdateFetchFinished(Event):
    """A `FetchUpdate` finished. It follows the event that delivers or rejects the update."""

    offer: FetchUpdate


@dataclass(frozen=True, slots=True)
class LostUpdatesFound(Event):
    """The result of `FindLost`: the large updates that the broker no longer has."""

    offers: tuple[FetchUpdate, ...]


@dataclass(frozen=True, slots=True)
class TaskStateChanged(Event):
    """A task launched by a round start request changed its state."""

    round_id: str
    participant: str
    task: TaskInfo


@dataclass(frozen=True, slots=True)
class PropletPresenceReceived(Event):
    """A presence message arrived, retained or live. It may report the proplet as offline."""

    proplet_id: str
    offline: bool = False
    capabilities: PropletCapabilities = field(default_factory=PropletCapabilities)


@dataclass(frozen=True, slots=True)
class PropletPresenceCleared(Event):
    """A proplet's retained presence was cleared: by its removal, or else by a broker cleanup."""

    proplet_id: str
    is_removal: bool = True


@dataclass(frozen=True, slots=True)
class OperatorLabelsReceived(Event):
    """The manager published or cleared the labels that an operator gave a proplet."""

    proplet_id: str
    labels: Mapping[str, str]


@dataclass(frozen=True, slots=True)
class TelemetryReceived(Event):
    """A device's telemetry changed in a way that may affect rounds.

    Attributes:
        proplet_id: The device's id.
        power: Its power state, which affects client sampling.
        disk_free_mb: Its free disk space in MiB, rounded up, or None if it reports none.
        transfers: The progress of its long transfers, at most one per task.
    """

    proplet_id: str
    power: PowerState
    disk_free_mb: int | None = None
    transfers: tuple[TransferProgress, ...] = ()


@dataclass(frozen=True, slots=True)
class ServiceFaultReported(Event):
    """A service, possibly the coordinator itself, reported that it cannot write its state."""

    service: str


@dataclass(frozen=True, slots=True)
class ModelIndexReceived(Event):
    """The model index arrived on the current connection."""

    index: ModelIndex


@dataclass(frozen=True, slots=True)
class BaseModelRead(Event):
    """The result of a successful `FetchModel`: the file was fetched, verified and cached."""

    for_id: str
    shapes: str
    tensors: Tensors
    f16: tuple[str, ...] = ()
    bf16: tuple[str, ...] = ()
    frozen: tuple[str, ...] = ()
    frozen_part: FrozenPart | None = None
    new_classes: NewClasses = field(default_factory=NewClasses)


@dataclass(frozen=True, slots=True)
class BaseModelUnavailable(Event):
    """The result of a failed `FetchModel`: the model file could not be fetched."""

    for_id: str
    detail: str


@dataclass(frozen=True, slots=True)
class UntrainedCategories:
    """The categories of one input column that a round did not train."""

    column: str
    categories: tuple[str, ...]
    is_whole_column: bool


@dataclass(frozen=True, slots=True)
class AggregationSucceeded(Event):
    """The result of a successful `Average`: the aggregated model is on disk.

    Attributes:
        round_id: The round that was aggregated.
        digest: The digest of the resulting model.
        resumed: Whether the strategy resumed from its state for the base model, or None if the
            strategy is stateless.
        non_trainable: The number of non-trainable tensors in the model.
        unchanged: The spool files of the updates that changed no trainable tensor.
        lost_attribute: An attribute that the strategy changed on itself, or None.
        untrained: The categories of a public sample whose weights got no gradient.
    """

    round_id: str
    digest: str
    resumed: bool | None = None
    non_trainable: int | None = None
    unchanged: tuple[str, ...] = ()
    lost_attribute: str | None = None
    untrained: tuple[UntrainedCategories, ...] = ()


@dataclass(frozen=True, slots=True)
class AggregationFailed(Event):
    """The result of a failed `Average`: no model was produced."""

    round_id: str
    refusal: Refusal
    detail: str


@dataclass(frozen=True, slots=True)
class RollbackRequested(Event):
    """A model rollback was requested, by the named analyst if `analyst` is not None."""

    request: Rollback
    analyst: str | None = None


@dataclass(frozen=True, slots=True)
class ModelAdoptionRequested(Event):
    """The coordinator was asked to adopt a model and take over its versioning."""

    request: Adopt


@dataclass(frozen=True, slots=True)
class ExperimentRequested(Event):
    """An experiment was requested. ``payload`` is the original text of the request.

    ``is_redelivery`` is set if the broker may have delivered the message before.
    """

    request: ExperimentStart
    payload: str
    sha256: str
    requester: Requester | None = None
    ignored_fields: tuple[str, ...] = ()
    preparation: Preparation | None = None
    is_redelivery: bool = False


@dataclass(frozen=True, slots=True)
class PreparationTaskChanged(Event):
    """A task that delivers a project or creates an initial model changed its state."""

    task: TaskState


@dataclass(frozen=True, slots=True)
class InitialModelArrived(Event):
    """A device sent an initial model that this coordinator may have requested, or its manifest."""

    order_id: str
    sender: str
    payload: bytes
    manifest: Manifest | None = None


@dataclass(frozen=True, slots=True)
class InitialModelFetched(Event):
    """The result of `FetchInitialModel`. An interrupted download sets only the id.

    Attributes:
        order_id: The id of the request for the model.
        digest: The digest of its tensors, if it is now cached.
        size: The size of its file in bytes.
        has_same_shapes: Whether it matches the version that it was compared with.
        problem: Why the output is not a model, or None.
    """

    order_id: str
    digest: str | None = None
    size: int = 0
    has_same_shapes: bool = False
    problem: str | None = None


@dataclass(frozen=True, slots=True)
class ExperimentStopRequested(Event):
    """An experiment was asked to stop: after its current round, or `now`."""

    experiment_id: str
    reason: str
    requester: Requester | None = None
    now: bool = False


@dataclass(frozen=True, slots=True)
class ExperimentResumeRequested(Event):
    """An experiment that has ended was asked to continue."""

    experiment_id: str
    request: ExperimentResume
    requester: Requester | None = None


@dataclass(frozen=True, slots=True)
class RoundStartsRejected(Event):
    """The manager published the list of round start requests that it rejected.

    Attributes:
        reasons: The reason for each rejected start request, keyed by the SHA-256 of its bytes.
        unbound: Whether the manager has no binding for round start requests.
        limits: The size limits that its bindings give the tasks of rounds, by start topic.
        lacks_client_hyperparams: Whether its binding predates per-client hyperparameters.
        bindings: Its handling of start requests; None if its state was cleared.
        lacks_fit_binding: Whether it has no binding for the sums of a fit.
        lacks_follow_ups: Whether its binding for those sums cannot keep their tasks.
    """

    reasons: Mapping[str, str]
    unbound: bool = False
    limits: Mapping[str, Limits] = field(default_factory=dict)
    # Stored: 0.2.0, for a binding that the site has edited.
    lacks_client_hyperparams: bool = False
    bindings: RoundBindings | None = None
    lacks_fit_binding: bool = False
    lacks_follow_ups: bool = False


@dataclass(frozen=True, slots=True)
class FleetPageRead:
    """The events in one of the manager's pages of proplets, and whether the list continues."""

    at: float
    events: tuple[
        PropletPresenceReceived
        | PropletPresenceCleared
        | TelemetryReceived
        | OperatorLabelsReceived,
        ...,
    ]
    is_listing: bool


@dataclass(frozen=True, slots=True)
class TableSurveyAnswered:
    """A device's reply to the survey of a table check, as JSON text; None if its task failed."""

    at: float
    check_id: str
    device: str
    reply: str | None


@dataclass(frozen=True, slots=True)
class TableModelChecked:
    """The result of `ExtendModel`.

    Attributes:
        at: When it was known, in epoch seconds.
        check_id: The id of the check.
        had_surveys: Whether the model was compared with surveys or a dictionary, not only read.
        classes: If it was only read, its number of classes; 0 unless it is a table classifier.
        needs_statistics: If it was only read, whether a new class could rescale an input.
        is_private: If it was only read, whether devices withhold their classes from it.
        extensible_inputs: If it was only read, the inputs that can get new categories.
        is_extended: Whether it, or its extended version, has gained a class since it was created.
        has_scales: If it was only read, whether it has a standardized input.
        digest: The digest of the cached extended model, or None if there is none.
        summary: What that model changes.
        problem: Why the model could not be read or extended, or None.
    """

    at: float
    check_id: str
    had_surveys: bool
    classes: int = 0
    needs_statistics: bool = False
    extensible_inputs: tuple[str, ...] = ()
    is_private: bool = False
    is_extended: bool = False
    has_scales: bool = False
    digest: str | None = None
    summary: str = ""
    problem: str | None = None
