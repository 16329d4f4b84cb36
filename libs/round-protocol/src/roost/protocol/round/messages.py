"""JSON payloads of the round protocol. The message reference is generated from these models.

Updates and models, which also have binary formats, are defined in ``update`` and ``model``.
"""

from enum import StrEnum
from typing import Annotated, Any, ClassVar, Final, Literal, Self, TypeAlias

from pydantic import (
    Field,
    StringConstraints,
    ValidationError,
    ValidatorFunctionWrapHandler,
    WrapValidator,
    model_validator,
)
from roost.protocol.round.fit_progress import FitStatus
from roost.protocol.round.model_ranking import Candidate, Origin, select_best
from roost.protocol.round.notices import DeviceFailure, Notice
from roost.protocol.round.objective import ExperimentResult, Objective, VersionRank
from roost.protocol.round.preparation import Waiting
from roost.protocol.round.privacy import Mechanisms, Spent
from roost.protocol.round.promotion import (
    MAX_HISTORY,
    MAX_REASON_CHARS,
    Promotion,
    PromotionDecision,
    PromotionEvidence,
)
from roost.protocol.round.provenance import ModelCode
from roost.protocol.round.publish_ids import is_configure_publish_id
from roost.protocol.round.timeouts import BASE_TIMEOUT_S
from roost.wire.ids import DERIVED_SEPARATOR, ID_PATTERN, DerivedId, Id, Sha256
from roost.wire.json import RawJsonNumber, dump_compact, read_object
from roost.wire.message import (
    MAX_SAFE_INT,
    AnyJson,
    Count,
    Message,
    MessagePart,
    Seconds,
    explain_pattern,
)
from roost.wire.transfers import TransferProgress

MODEL_NAME_PATTERN: Final = r"[A-Za-z0-9][A-Za-z0-9-]{0,31}(?:_[A-Za-z0-9-]{1,32}){0,3}"
DEFAULT_MODEL_NAME: Final = "global_model"
DEFAULT_STRATEGY: Final = "fedavg"
TREES: Final = "trees"
CLIENT_HYPERPARAMS: Final = "client_hyperparams"
MAX_PARTICIPANTS: Final = 10_000
MAX_RESERVE: Final = 20
MAX_SAMPLES: Final = 1_000_000_000
MAX_STEPS: Final = 10_000_000
MAX_VERSION: Final = 999_999_999
ACCEPTED: Final = "accepted"
NOT_ASKED: Final = "not_asked"

ModelName = Annotated[str, StringConstraints(pattern=rf"^{MODEL_NAME_PATTERN}$")]
_VERSION: Final = rf"{MODEL_NAME_PATTERN}_v[0-9]{{1,9}}"
MODEL_URI_PATTERN: Final = explain_pattern(
    rf"^fl/models/(I8/)?{_VERSION}$",
    "Name the topic of one model version, as in fl/models/NAME_vNUMBER",
)
ModelUri = Annotated[str, StringConstraints(pattern=MODEL_URI_PATTERN)]
"""The topic of a model version or of its quantized copy."""
_IMAGE: Final = rf"((oci://|blob:|file:)\S+|program:{ID_PATTERN})"
Images = Annotated[str, StringConstraints(pattern=rf"^{_IMAGE}( {_IMAGE})*$", max_length=2048)]
ShortText = Annotated[str, StringConstraints(max_length=4096)]
StrategyName = Annotated[str, StringConstraints(pattern=r"^[a-z][a-z0-9_]{0,31}$")]
StrategySettings = Annotated[dict[str, int | float], Field(max_length=64)]
Metrics = Annotated[dict[str, float], Field(max_length=64)]
Steps = Annotated[int, Field(ge=1, le=MAX_STEPS)]
UpdateScale = Annotated[float, Field(gt=0, le=10)]
Evaluation = dict[str, int | float]
"""A model's metrics on samples that it was not trained on: means by name, and ``num_samples``."""
RequestFields = dict[str, AnyJson]
_REQUEST_DESCRIPTION: Final = "fields of the request that started it; omitted if larger than 16 KiB"
_PRIVACY_DESCRIPTION: Final = (
    "cumulative differential privacy spend; omitted if there is no guarantee"
)
_FIT_DESCRIPTION: Final = "with boosted trees, the progress of the running or latest fit"
_RESERVE_DESCRIPTION: Final = "reserve proplets that were called, by id; omitted if none was"


class OnTimeout(StrEnum):
    """The action to take when a round times out with fewer than k updates."""

    FAIL = "fail"
    AGGREGATE = "aggregate"


class OnWorse(StrEnum):
    """The action to take when a new version is much worse than the previous one."""

    KEEP = "keep"
    ROLL_BACK = "rollback"


class UpdateType(StrEnum):
    """The encoding in which devices send their updates."""

    F32 = "F32"
    F16 = "F16"
    I8 = "I8"
    SUM = "sum"


TopKFraction: TypeAlias = Annotated[
    str, StringConstraints(max_length=12, pattern=r"^topk:0\.[0-9]*[1-9][0-9]*$")
]
"""Top-k sparsification with the fraction of deltas to send, such as ``topk:0.05``."""


def _validate_update_type(value: object, validate: ValidatorFunctionWrapHandler) -> object:
    """List the choices once, instead of reporting an error for each member of the union."""
    try:
        return validate(value)
    except ValidationError:
        choices = ", ".join(UpdateType)
        raise ValueError(f"must be {choices} or a fraction such as topk:0.05") from None


class MeasureOn(StrEnum):
    """The samples on which a device evaluates a model."""

    HELD_OUT = "held_out"
    ALL = "all"


class RecipePart(StrEnum):
    """A part of the MLP's training recipe that an option or a device can rule out."""

    CLIPPING = "clipping"
    EQUAL_STEPS = "equal_steps"
    SCAFFOLD = "scaffold"


class RefitPart(StrEnum):
    """A way in which an experiment on a table follows the table's present rows."""

    SCALES = "scales"
    FINAL_FIT = "final_fit"


class RoundPolicy(MessagePart):
    """The settings of a round: image, participants, quorum and timeouts."""

    task_wasm_image: Images = Field(
        description="image that participants run, or a space-separated list in order of "
        "preference: each participant runs the first that it supports"
    )
    participants: tuple[Id, ...] = Field(max_length=MAX_PARTICIPANTS)
    hyperparams: dict[str, AnyJson] = Field(
        default_factory=dict, description="hyperparameters passed to the guest"
    )
    k_of_n: int = Field(
        ge=1, le=MAX_SAFE_INT, description="quorum: the number of updates that closes the round"
    )
    timeout_s: float = Field(
        default=BASE_TIMEOUT_S,
        gt=0,
        le=604_800,
        description="round timeout in seconds, from receipt of the request. If omitted, a model "
        "above 8 MB gets a longer one, which transfers extend",
    )
    deadline_s: float | None = Field(
        default=None,
        gt=0,
        le=604_800,
        description="hard limit in seconds, up to which the transfers of a model above 8 MB extend "
        "timeout_s while they advance; default: timeout_s, or one day if that is omitted too",
    )
    timeout_is_default: bool | None = Field(
        default=None,
        description="true if the user gave no timeout: a round that would fail at timeout_s then "
        "waits for the participants that it needs, up to deadline_s. Set by clients, and by the "
        "coordinator for an experiment without timeout_s",
    )
    guest_s: float = Field(
        default=604_800.0, gt=0, le=604_800, description="time limit of each guest in seconds"
    )
    on_timeout: OnTimeout = Field(default=OnTimeout.FAIL, strict=False)
    min_updates: int = Field(
        default=1,
        ge=1,
        le=MAX_SAFE_INT,
        description="minimum number of updates to aggregate when on_timeout is aggregate",
    )
    max_samples: int = Field(
        default=MAX_SAMPLES, ge=1, le=MAX_SAMPLES, description="maximum num_samples of an update"
    )
    on_worse: OnWorse | None = Field(
        default=None,
        strict=False,
        description="action if the model becomes much worse: keep the new version (the default) or "
        "roll back",
    )
    strategy: StrategyName | None = Field(
        default=None, description=f"aggregation strategy; default: {DEFAULT_STRATEGY}"
    )
    strategy_settings: StrategySettings | None = Field(
        default=None,
        description="numeric settings of the strategy; omitted ones use their defaults",
    )
    update_type: Annotated[
        Annotated[UpdateType, Field(strict=False)] | TopKFraction | None,
        WrapValidator(_validate_update_type),
    ] = Field(
        default=None,
        description="update encoding, if the program supports it: F32 (the default) sends full "
        "parameters; F16 and I8 send deltas quantized to two bytes or one; topk:0.05 sends the "
        "largest 5% of the deltas and carries the rest forward; sum uses secure aggregation",
    )
    sum_of: int | None = Field(
        default=None,
        ge=3,
        le=2_000,
        description="minimum number of participants in secure aggregation; default: 3",
    )
    sum_encoding: Literal["wide", "compatible"] | None = Field(
        default=None,
        description="encoding for secure aggregation: wide takes 12 bytes per parameter and omits "
        "frozen tensors, but every participant's program must support it; compatible takes "
        "16. By default, wide is used once all participants are known to support it",
    )
    epsilon: float | None = Field(
        default=None,
        description="differential privacy budget per row for the final version, 0.1 to 100. The "
        "REST API and the client library convert it to the hyperparameter dp_sgd; the coordinator "
        "rejects it",
    )
    at_least: int | None = Field(
        default=None,
        ge=1,
        le=MAX_PARTICIPANTS,
        description="tolerate dropouts: do not wait for devices that left, and finish with this "
        "many updates if no more can arrive. An experiment waits before each round until this many "
        "devices are ready, and caps k_of_n at the number that are ready",
    )
    reserve: Annotated[tuple[Id, ...], Field(max_length=MAX_RESERVE)] | None = Field(
        default=None,
        description="standby proplets, called in this order if fewer than k_of_n or at_least "
        "participants are available, or have responded after reserve_after_s",
    )
    reserve_after_s: float | None = Field(
        default=None,
        gt=0,
        le=604_800,
        description="seconds to wait before calling the reserve; default: half of timeout_s",
    )
    work_s: float | None = Field(
        default=None,
        gt=0,
        le=604_800,
        description="train for about this many seconds instead of a number of epochs, with steps "
        "assigned by device speed. A single round also requires `steps`",
    )
    recipe: tuple[Annotated[RecipePart, Field(strict=False)], ...] | None = Field(
        default=None,
        description="present if Roost chooses each round's training settings, with the optional "
        "parts of the recipe that apply. Set by clients for a table's MLP",
    )

    _notices: tuple[Notice, ...] = ()

    @property
    def notices(self) -> tuple[Notice, ...]:
        """The notices from the request's preparation, which are sent beside its payload."""
        return self._notices

    def with_notices(self, notices: tuple[Notice, ...]) -> Self:
        """Return a copy of the request with these notices and the same payload."""
        request = self.model_copy()
        request._notices = notices  # noqa: SLF001 - the same class
        return request

    @property
    def has_timeout(self) -> bool:
        """Whether the request specifies `timeout_s`, rather than leaving it to the coordinator."""
        return "timeout_s" in self.model_fields_set


class RoundStart(Message, RoundPolicy):
    """Request to run a round (``fl/rounds/start``)."""

    round_id: DerivedId
    model_uri: ModelUri = Field(
        description="retained topic of the base model, or of its quantized copy (fl/models/I8/…)"
    )
    steps: Annotated[dict[Id, Steps], Field(max_length=MAX_PARTICIPANTS)] | None = Field(
        default=None,
        description="training steps by participant; unlisted participants follow the "
        "hyperparameters. Experiments, the REST API and the client library derive them from work_s",
    )
    update_scales: Annotated[dict[Id, UpdateScale], Field(max_length=MAX_PARTICIPANTS)] | None = (
        Field(default=None, description="multiplier for each participant's delta; default: 1")
    )
    rounds_left: Count | None = Field(
        default=None,
        description="an experiment's rounds from this one to its last, for a program's schedules",
    )
    client_hyperparams: dict[Id, dict[str, AnyJson]] | None = Field(
        default=None,
        description="hyperparameters by participant, which replace `hyperparams` in its training; "
        "`dataset` and `dp_sgd` must stay the same. Set by an experiment's strategy",
    )
    reserve_for: DerivedId | None = Field(
        default=None,
        description="set by the coordinator to call the reserve of this existing round",
    )

    @classmethod
    def decode(cls, payload: bytes) -> Self:
        """Decode a request with the same rules as the manager, which launches tasks from it.

        Raises:
            RejectedError: If the message is invalid. Duplicate keys and deep nesting count as
                malformed.
        """
        content = read_object(payload)
        if isinstance(content.get("round_id"), RawJsonNumber):  # both use the number's literal text
            content["round_id"] = str(content["round_id"])
            payload = dump_compact(content).encode()
        return super().decode(payload)


class EvaluationStart(RoundStart):
    """Request to evaluate a model on the devices' data without training (``fl/rounds/evaluate``).

    It runs like a round. Fields that affect only aggregation are ignored.
    """

    measure_on: MeasureOn = Field(
        default=MeasureOn.HELD_OUT,
        strict=False,
        description="held_out: the samples that a device never trains on; all: every sample, for a "
        "device with a test set",
    )
    local_hyperparams: dict[Id, dict[str, AnyJson]] | None = Field(
        default=None,
        description="hyperparameters by participant, which replace `hyperparams`. Set by the "
        "coordinator for a step of local baselines",
    )
    branch: Id | None = Field(
        default=None,
        description="name of a separate writable layer for the programs' files. Set by the "
        "coordinator for a step of local baselines",
    )
    restart_accounting: bool | None = Field(
        default=None,
        description="set on the row count that starts a fresh private run from version 0, so that "
        "the run does not inherit the privacy spend of earlier rounds on that version",
    )


class RoundStatus(StrEnum):
    """The states of a round."""

    PREPARING = "preparing"
    OPEN = "open"
    AGGREGATING = "aggregating"
    PUBLISHING = "publishing"
    COMPLETED = "completed"
    FAILED = "failed"

    @property
    def final(self) -> bool:
        """Whether the round has ended."""
        return self in (RoundStatus.COMPLETED, RoundStatus.FAILED)


class ReserveCall(MessagePart):
    """A record that a reserve proplet was asked to join a round."""

    why: str = Field(description="human-readable reason")
    after_s: Seconds = Field(description="seconds since the round started")
    launch: DerivedId = Field(description="round_id of the request that launched its task")


class RoundState(Message):
    """Retained live progress of a round."""

    round_id: DerivedId
    state: RoundStatus
    model_uri: str
    k_of_n: Count
    needed: Count | None = Field(
        default=None,
        description="number of invited participants that must respond, if at_least or an uncalled "
        "reserve makes it less than k_of_n",
    )
    participants: Count = Field(description="number of invited participants")
    updates: Count = Field(description="number of accepted updates")
    staleness: dict[str, Count] = Field(
        default_factory=dict,
        description="staleness in rounds of accepted stale updates, by participant (truncated)",
    )
    missing: tuple[str, ...] = Field(
        default=(), description="participants without an accepted update (truncated)"
    )
    offline: tuple[str, ...] = Field(
        default=(), description="missing participants that are offline"
    )
    transfers: dict[str, TransferProgress] | None = Field(
        default=None,
        description="long downloads and uploads of missing participants; omitted if there are none",
    )
    failed: dict[str, str] = Field(
        default_factory=dict, description="task failure reasons by participant (truncated)"
    )
    failures: int = Field(default=0, description="number of failed tasks")
    refusals: dict[str, Count] = Field(
        default_factory=dict, description="number of rejections by reason"
    )
    last_refusal: str | None = None
    ignored_fields: tuple[str, ...] | None = Field(
        default=None, description="first unknown fields of the request, which had no effect"
    )
    time_left_s: float | None = Field(
        default=None, description="seconds until the timeout, at the time of publication"
    )
    timeout_is_default: bool | None = Field(
        default=None, description="true if it waits for its participants until `time_left_s` ends"
    )
    message: str | None = None
    measure_on: MeasureOn | None = Field(
        default=None, strict=False, description="evaluation samples; omitted for a training round"
    )
    evaluation: Evaluation = Field(
        default_factory=dict, description="results of an evaluation round, once they are complete"
    )
    privacy: Spent | None = Field(default=None, description=_PRIVACY_DESCRIPTION)
    reserve: dict[str, ReserveCall] | None = Field(default=None, description=_RESERVE_DESCRIPTION)
    retain_models: tuple[str, ...] | None = Field(
        default=None,
        description="model topics whose chunks must be retained, because a participant cannot "
        "request them",
    )
    notices: tuple[Notice, ...] = Field(
        default=(), description="notes and warnings, including those that arrive after the outcome"
    )
    device_failures: tuple[DeviceFailure, ...] = Field(
        default=(), description="failures of the first 20 devices"
    )
    fit: FitStatus | None = Field(default=None, description=_FIT_DESCRIPTION)

    @property
    def must_answer(self) -> int:
        """The number of invited participants that must send an update for the round to close."""
        return self.k_of_n if self.needed is None else self.needed


class Work(MessagePart):
    """The number of steps assigned to a participant, and how many it completed in what time."""

    steps: Steps = Field(description="number of steps assigned")
    update_scale: float | None = Field(
        default=None, description="multiplier for its delta; default: 1"
    )
    taken: Count | None = Field(
        default=None,
        description="number of steps taken, as reported or, with secure aggregation, assumed; 0 if "
        "its program ignores them; omitted if it did not finish",
    )
    seconds: Seconds | None = Field(default=None, description="run time of its task, if known")
    next_steps: Steps | None = Field(
        default=None, description="estimated number of steps that fit into work_s"
    )


class Speed(MessagePart):
    """A device's speed, from its last task and its smallest one, which reveals the overhead."""

    steps: Steps
    seconds: float = Field(gt=0, le=604_800)
    finished: bool = Field(
        default=True, description="false if it did not finish the steps in that time"
    )
    fewest_steps: Steps
    shortest_s: float = Field(gt=0, le=604_800)


class Speeds(Message):
    """Retained device speeds for one combination of program, model and work per step."""

    devices: dict[str, Speed] = Field(
        default_factory=dict, description="speed by device, most recently measured last"
    )


class RoundComplete(Message):
    """Retained outcome of a round; written only after the index lists the new version."""

    round_id: DerivedId
    outcome: RoundStatus = Field(description="completed or failed")
    reason: str | None = Field(default=None, description="reason code of the failure")
    message: str | None = Field(default=None, description="explanation of the failure, or warnings")
    worse_than: Count | None = Field(
        default=None, description="version to roll back to, if the model became much worse"
    )
    model_version: Count | None = None
    model_topic: str | None = None
    model_digest: Sha256 | None = None
    base_model: str | None = None
    updates: Count = 0
    staleness: dict[str, Count] = Field(
        default_factory=dict,
        description="staleness in rounds of accepted stale updates, by participant",
    )
    samples: Count = 0
    traffic: Count = Field(
        default=0,
        description="bytes transferred: the base model to each online participant, plus the "
        "accepted updates; an upper bound if devices have cached frozen tensors",
    )
    cached_traffic: Count | None = Field(
        default=None,
        description="estimated bytes of `traffic` that devices had cached and did not download; "
        "omitted if the model has no frozen part",
    )
    metrics: dict[str, float] = Field(
        default_factory=dict, description="averages over participants, weighted by num_samples"
    )
    base_evaluation: Evaluation = Field(
        default_factory=dict, description="evaluation of the base model on held-out samples"
    )
    pooled: tuple[str, ...] | None = Field(
        default=None,
        description="metrics of `base_evaluation` that are pooled; the others are weighted means",
    )
    totals: dict[str, AnyJson] | None = Field(
        default=None, description="counts and arrays of that evaluation, summed over participants"
    )
    measure_on: MeasureOn | None = Field(
        default=None, strict=False, description="evaluation samples; omitted for a training round"
    )
    verdicts: dict[str, str] = Field(
        default_factory=dict,
        description="per participant: accepted, missing, not_asked, or the failure; "
        "'(uninvited)' counts the others",
    )
    duration_s: Seconds = 0.0
    end_time: str | None = Field(
        default=None, description="when it ended, in ISO 8601; omitted by earlier releases"
    )
    strategy: str | None = Field(
        default=None, description="aggregation strategy, if the request specified one"
    )
    strategy_settings: dict[str, int | float] | None = Field(
        default=None, description="all strategy settings, including defaults"
    )
    strategy_resumed: bool | None = Field(
        default=None,
        description="whether the strategy resumed from its state for the base model; omitted if it "
        "is stateless",
    )
    non_trainable: Count | None = Field(
        default=None,
        description="number of non-trainable tensors, such as running statistics, which are "
        "averaged without a server optimizer; omitted by earlier releases, which did not treat "
        "them separately",
    )
    work: dict[str, Work] | None = Field(
        default=None, description="steps and timing of each participant that was assigned steps"
    )
    unchanged: tuple[str, ...] = Field(
        default=(), description="participants whose updates changed no trainable parameter"
    )
    reserve: dict[str, ReserveCall] | None = Field(default=None, description=_RESERVE_DESCRIPTION)
    privacy: Spent | None = Field(default=None, description=_PRIVACY_DESCRIPTION)
    order: RequestFields | None = Field(default=None, description=_REQUEST_DESCRIPTION)
    ignored_fields: tuple[str, ...] | None = Field(
        default=None, description="first unknown fields of the request, which had no effect"
    )
    last_refusal: str | None = Field(
        default=None, description="why the last rejected update was rejected, if the round failed"
    )
    notices: tuple[Notice, ...] = Field(
        default=(), description="notes and warnings known when the round ended"
    )
    device_failures: tuple[DeviceFailure, ...] = Field(
        default=(), description="failures of the first 20 devices"
    )
    fit: FitStatus | None = Field(default=None, description=_FIT_DESCRIPTION)


class ModelVersion(MessagePart):
    """One version in the index."""

    version: int = Field(ge=0, le=MAX_VERSION)
    topic: str
    digest: Sha256 = Field(description="digest of the tensors")
    sha256: Sha256 = Field(description="digest of the file")
    size: Count = Field(description="file size in bytes")
    form: str = Field(description="json or safetensors")
    parent: Count | None = None
    publish_id: DerivedId
    metrics: dict[str, float] = Field(
        default_factory=dict, description="training metrics of the round that produced it"
    )
    evaluation: Evaluation = Field(
        default_factory=dict,
        description="mean metrics on held-out samples, and `num_samples`, from the rounds that "
        "used it as their base model",
    )
    test: Evaluation = Field(default_factory=dict, description="metrics on the test device's data")
    measured_by: tuple[DerivedId, ...] = Field(
        default=(), description="most recent evaluation rounds for this version"
    )
    architecture: str | None = None
    label_scale: float | None = Field(
        default=None,
        description="for a table's regression, the divisor that standardizes the label",
    )
    privacy: Spent | None = Field(default=None, description=_PRIVACY_DESCRIPTION)
    parameters: Count | None = Field(
        default=None, description="number of parameters of a large safetensors model, if known"
    )
    code: ModelCode | None = Field(
        default=None, description="the code that trained it, if its devices reported any"
    )
    rank: VersionRank | None = Field(default=None, description="its experiment's verdict on it")
    proposed_by: Id | None = Field(
        default=None,
        description="for a protected model, the analyst who published it or a version that it "
        "derives from; absent once an administrator has promoted it",
    )

    @property
    def mechanisms(self) -> Mechanisms | None:
        """The Gaussian mechanisms behind this version, or None if it may lack DP protection."""
        if self.privacy is not None:
            return self.privacy.gaussian
        return None if self.version else ()


class ModelLine(MessagePart):
    """All stored versions of one model, oldest first."""

    latest: int = Field(ge=0, le=MAX_VERSION)
    versions: tuple[ModelVersion, ...]
    promotions: tuple[Promotion, ...] | None = Field(
        default=None,
        description=f"last {MAX_HISTORY} moves of the production alias; the final one is in effect",
    )
    protected: bool | None = Field(
        default=None, description="true if analysts may not change what is in production"
    )

    @property
    def production(self) -> ModelVersion | None:
        """The version in production, or None if none has been promoted."""
        number = self.promotions[-1].version if self.promotions else None
        return next((version for version in self.versions if version.version == number), None)

    @property
    def promotion_sequence(self) -> int:
        """The number of times that the production alias has moved."""
        return self.promotions[-1].sequence if self.promotions else 0

    def find_promotion(self, sha256: str) -> Promotion | None:
        """Return the latest promotion of the file with this digest, even if it has been deleted."""
        return next((p for p in reversed(self.promotions or ()) if p.sha256 == sha256), None)

    def has_noisy_evaluation(self, version: ModelVersion) -> bool:
        """Return whether a version's held-out metrics are presumed to have DP noise (DP-018).

        An initial version has no privacy spend, but the round that continued it evaluated it.
        """
        if version.privacy is not None:
            return True
        child = next((v for v in reversed(self.versions) if v.parent == version.version), None)
        return child is not None and child.privacy is not None

    @property
    def best(self) -> ModelVersion | None:
        """The best version (MODEL-022), or None if no version has a score."""
        number, _ = self._select_best()
        return next((version for version in self.versions if version.version == number), None)

    @property
    def objective(self) -> str | None:
        """The objective that selects the best version, or None if there is no best version."""
        return self._select_best()[1]

    def _select_best(self) -> tuple[int, str] | tuple[None, None]:
        candidates: dict[int | None, Candidate] = {}
        digests = {version.version: version.digest for version in self.versions}
        objective = None
        for v in self.versions:
            rank, origin = v.rank, Origin(v.version, v.rank) if v.rank else None
            if rank is not None:
                objective, prefix = rank.objective, rank.experiment_id + DERIVED_SEPARATOR
                if v.measured_by and not v.measured_by[-1].startswith(prefix):
                    rank = None  # A later evaluation replaced the score behind the verdict.
            elif (parent := candidates.get(v.parent)) and digests[parent.version] == v.digest:
                # A rollback has the scores of the version that it restored.
                rank, origin = parent.rank, parent.origin
            candidates[v.version] = Candidate(v.version, v.evaluation, v.test, rank, origin)
        copies = (v for v in self.versions if is_configure_publish_id(v.publish_id))
        tested = {v.version for v in self.versions if v.test}
        replaced = {c.parent for c in copies if c.test or (c.evaluation and c.parent not in tested)}
        return select_best([c for c in candidates.values() if c.version not in replaced], objective)


class RefusedPublish(MessagePart):
    """A publish request that was rejected."""

    publish_id: str | None = None
    name: str | None = None
    version: Count | None = None
    sha256: str | None = Field(default=None, description="digest of the submitted file, if known")
    code: Count
    reason: str


class ModelAction(StrEnum):
    """The operations that an operator can request from the model server."""

    DELETE = "delete"
    RETAIN = "retain"
    PROMOTE = "promote"
    PROTECT = "protect"
    UNPROTECT = "unprotect"


class ModelRequest(Message):
    """Request to delete, retain, promote or protect a model (``fl/models/publish``)."""

    action: ModelAction = Field(strict=False)
    request_id: Id
    name: ModelName
    versions: (
        Annotated[
            tuple[Annotated[int, Field(ge=0, le=MAX_VERSION)], ...],
            Field(min_length=1, max_length=1000),
        ]
        | None
    ) = Field(
        default=None, description="default: delete the whole model; otherwise its latest version"
    )
    seconds: Seconds = Field(
        default=600.0, description="how long to retain the chunks; 0 ends an earlier request"
    )
    reason: Annotated[str, StringConstraints(max_length=MAX_REASON_CHARS)] | None = Field(
        default=None, description="why the version is promoted"
    )
    evidence: PromotionEvidence | None = Field(
        default=None, description="set by the coordinator for an automatic promotion"
    )
    if_sequence: Count | None = Field(
        default=None,
        description="promote only if the model's last promotion has this sequence; 0 for none",
    )


class ModelRequestOutcome(MessagePart):
    """The model server's response to a `ModelRequest`."""

    request_id: Id
    action: ModelAction = Field(strict=False)
    name: ModelName
    versions: Count = Field(default=0, description="number of versions affected")
    size: Count = Field(default=0, description="their total size in bytes")
    code: Count | None = Field(default=None, description="reason code, if it was rejected")
    reason: str | None = None


class ModelIndex(Message):
    """Retained list of model versions; always written last."""

    models: dict[str, ModelLine] = Field(default_factory=dict)
    refusals: tuple[RefusedPublish, ...] = Field(
        default=(), description="most recently rejected publish requests"
    )
    on_demand: bool | None = Field(
        default=None,
        description="true if the model server serves and accepts on-demand blobs, and accepts "
        "requests to delete and retain versions",
    )
    accepts_scores: bool | None = Field(
        default=None, description="true if a model's metrics may be sent outside its file"
    )
    retains_all: bool | None = Field(
        default=None, description="true if the broker retains every version up to 64 MiB"
    )
    requests: tuple[ModelRequestOutcome, ...] | None = Field(
        default=None, description="outcomes of the latest requests to delete or retain versions"
    )
    promotion_requests: tuple[ModelRequestOutcome, ...] | None = Field(
        default=None, description="outcomes of the latest requests to promote"
    )
    protection_requests: tuple[ModelRequestOutcome, ...] | None = Field(
        default=None, description="outcomes of the latest requests to protect or unprotect a model"
    )

    def find_outcome(self, request_id: str) -> ModelRequestOutcome | None:
        """Return the outcome of a recent request, or None if it has not been answered."""
        lists = self.requests, self.promotion_requests, self.protection_requests
        outcomes = (outcome for outcomes in lists for outcome in outcomes or ())
        return next((outcome for outcome in outcomes if outcome.request_id == request_id), None)

    def find(self, model_uri: str) -> ModelVersion | None:
        """Return the version published on the topic ``model_uri``, or None if there is none."""
        for model in self.models.values():
            for version in model.versions:
                if version.topic == model_uri:
                    return version
        return None


class Rollback(Message):
    """Request to create a new model version with the content of an old one."""

    name: ModelName = DEFAULT_MODEL_NAME
    version: int = Field(ge=0, le=MAX_VERSION)
    rollback_id: Id | None = Field(
        default=None, description="default: derived from the version numbers"
    )


class Adopt(Message):
    """Request to continue from a model whose versions this coordinator did not create."""

    name: ModelName = DEFAULT_MODEL_NAME
    version: int = Field(ge=0, description="the model's latest version in the index")


class Until(MessagePart):
    """Early stopping criteria. The experiment ends as soon as any of them is met."""

    accuracy: float | None = Field(
        default=None, ge=0, description="stop at this accuracy or higher"
    )
    loss: float | None = Field(default=None, ge=0, description="stop at this loss or lower")
    target: float | None = Field(
        default=None, description="stop when the objective's metric is at least this good"
    )
    patience: int | None = Field(
        default=None,
        ge=1,
        le=MAX_SAFE_INT,
        description="stop after this many rounds without improvement",
    )
    seconds: float | None = Field(
        default=None, gt=0, description="time limit in seconds, checked after each round"
    )
    megabytes: float | None = Field(
        default=None,
        gt=0,
        description="traffic limit in MB (1,000,000 bytes), checked after each round",
    )


class Choose(StrEnum):
    """The client sampling method: how an experiment selects each round's participants."""

    RANDOM = "random"
    FAIR = "fair"


class Among(MessagePart):
    """A filter for the proplets that an experiment invites, of all that can run its image.

    It also applies to proplets that join later.
    """

    labels: dict[Id, ShortText] = Field(
        default_factory=dict, max_length=64, description="only proplets with all of these labels"
    )
    mount: Id | None = Field(default=None, description="only proplets with this dataset")


class ExperimentStart(Message, RoundPolicy):
    """Request to run a sequence of rounds (``fl/experiments/start``)."""

    experiment_id: Id
    rounds: int = Field(ge=1, le=100_000)
    model_uri: ModelUri = Field(
        description="base model of the first round; with fl/models/I8/…, participants fetch "
        "quantized models in all rounds"
    )
    participants_per_round: int | None = Field(
        default=None,
        ge=1,
        le=MAX_PARTICIPANTS,
        description="client sampling: number of participants per round; default: all",
    )
    choose: Choose | None = Field(
        default=None,
        strict=False,
        description="client sampling method. random (the default): uniform in each round; fair: "
        "least often invited first, then charging, then least loaded, skipping devices that are "
        "too hot or below 20% battery",
    )
    max_staleness: int | None = Field(
        default=None,
        ge=1,
        le=1000,
        description="asynchronous aggregation (FedBuff): accept updates up to this many rounds "
        "stale instead of cancelling stragglers when a round closes; default: off",
    )
    objective: Objective | None = Field(
        default=None,
        description="max:METRIC or min:METRIC, by which versions are ranked; default: the "
        "script's objective, or else max:accuracy, or else min:loss",
    )
    until: Until | None = Field(default=None, description="early stopping criteria")
    evaluate_every: int | None = Field(
        default=None,
        ge=1,
        le=MAX_SAFE_INT,
        description="run federated evaluation on all participants' held-out samples every N rounds "
        "and after the last; default: the next round's participants evaluate before they train",
    )
    test_on: Id | None = Field(
        default=None,
        description="device whose data is a test set; it evaluates every `evaluate_every` rounds, "
        "or by default after each round",
    )
    local_baselines: bool | None = Field(
        default=None,
        description="afterwards, train each device alone with the same initial model and work, and "
        "compare both models on its held-out samples",
    )
    promote: bool | None = Field(
        default=None,
        description="put the final version in production, or with cron each new one, if it scores "
        "no worse than the version in production on the same devices and data (see EXP-100 for "
        "the tolerance of a schedule)",
    )
    refit: tuple[Annotated[RefitPart, Field(strict=False)], ...] | None = Field(
        default=None,
        description="scales: surveys update the inputs' scales; final_fit: a series is trained "
        "on its held-out rows before its promotion. Set by clients for a table",
    )
    among: Among | None = Field(
        default=None,
        description="select devices by filter; requires at_least and an empty participants list",
    )
    idle: bool | None = Field(
        default=None,
        description="invite only devices with no other task and a load below their CPU count; "
        "requires at_least",
    )
    on_power: bool | None = Field(
        default=None, description="skip devices that are running on battery; requires at_least"
    )
    cron: ShortText | None = Field(
        default=None,
        description="cron schedule that starts one round each time, such as `0 2 * * *`; requires "
        "at_least",
    )
    zone: ShortText | None = Field(
        default=None, description="IANA time zone of cron, such as Europe/Berlin; default: UTC"
    )
    within_s: float | None = Field(
        default=None,
        ge=60,
        le=604_800,
        description="seconds by which a scheduled round may start late, if too few devices were "
        "ready or the coordinator was down; default: one hour",
    )
    architecture: Literal["trees"] | None = Field(
        default=None,
        description="trees: each round is a fresh fit of gradient-boosted trees, and "
        "task_wasm_image only evaluates; default: rounds aggregate model updates",
    )
    histogram_image: Images | None = Field(
        default=None, description="with trees, the image of the statistics guest"
    )
    unmasked_histograms: bool | None = Field(
        default=None,
        description="with trees, instead of update_type sum: the server receives each device's own "
        "histograms and scores, which allows fewer than three devices",
    )


class ExperimentStop(Message):
    """Request to stop an experiment."""

    reason: ShortText = "stopped"
    now: bool | None = Field(
        default=None,
        description="cancel the current round and skip the final evaluation; default: finish both",
    )


class ExperimentResume(Message):
    """Request to continue an experiment that has failed, stopped or completed.

    The fields from `participants` on replace those of the experiment's request. They need `v` 2.
    """

    VERSION: ClassVar[int] = 2

    request_id: Id | None = Field(
        default=None, description="identifies the response in `last_resume`, and a repeated request"
    )
    rounds: int | None = Field(
        default=None,
        ge=1,
        le=100_000,
        description="new total number of completed rounds; default: finish the planned rounds",
    )
    epsilon: float | None = Field(
        default=None,
        gt=0,
        description="new total privacy budget, including what was spent; required to extend a "
        "private experiment",
    )
    participants: Annotated[tuple[Id, ...], Field(max_length=MAX_PARTICIPANTS)] | None = None
    among: Among | None = None
    k_of_n: int | None = Field(default=None, ge=1, le=MAX_SAFE_INT)
    at_least: int | None = Field(default=None, ge=1, le=MAX_PARTICIPANTS)
    participants_per_round: int | None = Field(default=None, ge=1, le=MAX_PARTICIPANTS)
    reserve: Annotated[tuple[Id, ...], Field(max_length=MAX_RESERVE)] | None = None
    on_timeout: OnTimeout | None = Field(default=None, strict=False)
    min_updates: int | None = Field(default=None, ge=1, le=MAX_SAFE_INT)

    @property
    def selection(self) -> dict[str, Any]:
        """The participant and quorum settings that the request changes, by field name."""
        own = ("v", "request_id", "rounds", "epsilon")
        return {name: value for name, value in self if value is not None and name not in own}

    @model_validator(mode="after")
    def _check_version(self) -> Self:
        if self.selection and self.v == 1:
            raise ValueError(f'{next(iter(self.selection))} requires "v": 2')
        return self


class ResumeOutcome(MessagePart):
    """The coordinator's response to a request to resume an experiment."""

    request_id: Id | None = None
    problem: str | None = Field(default=None, description="the reason, if it was refused")


class ExperimentStatus(StrEnum):
    """The states of an experiment."""

    RUNNING = "running"
    STOPPING = "stopping"
    COMPLETED = "completed"
    FAILED = "failed"
    STOPPED = "stopped"

    @property
    def final(self) -> bool:
        """Whether the experiment has ended."""
        return self not in (ExperimentStatus.RUNNING, ExperimentStatus.STOPPING)


class ExperimentState(Message):
    """Retained progress of an experiment."""

    experiment_id: Id
    state: ExperimentStatus
    rounds: Count
    rounds_completed: Count
    rounds_failed: Count | None = Field(
        default=None,
        description="the number of failed rounds that it continued after, with cron or after a "
        "storage fault; they count toward `rounds`",
    )
    rounds_replaced: Count | None = Field(
        default=None,
        description="the number of failed or cancelled rounds after which it was resumed; each "
        "used a round id, but does not count toward `rounds`",
    )
    current_round: str | None = None
    model_topic: str | None = Field(default=None, description="newest version that it produced")
    in_use: tuple[str, ...] = Field(
        default=(), description="older versions that stragglers are still training from"
    )
    continues: str | None = Field(
        default=None,
        description="publish_id of its initial version, such as round e:0010 of another "
        "experiment; omitted if it started from the model's first version",
    )
    measuring: bool = Field(
        default=False,
        description="whether it has finished but its final version is still being evaluated; if "
        "so, one more state follows",
    )
    time_left_s: float | None = Field(
        default=None,
        description="estimated seconds remaining, from its recent rounds; early stopping may end "
        "it sooner",
    )
    waits: bool | None = Field(
        default=None, description="true if current_round has not started; message gives the reason"
    )
    waiting: Waiting | None = Field(
        default=None,
        description="what it waits for before its first round; meanwhile, state is running and "
        "waits is true",
    )
    fingerprint: Sha256 | None = Field(
        default=None, description="digest of a submission's options, which identifies a repeat"
    )
    failed_while: Waiting | None = Field(
        default=None, description="what it was waiting for, if it failed before its first round"
    )
    result: ExperimentResult | None = Field(
        default=None, description="objective and best version; omitted by earlier releases"
    )
    promotion: PromotionDecision | None = Field(
        default=None, description="with promote, the decision on its latest candidate"
    )
    end_time: str | None = Field(
        default=None, description="when it ended, in ISO 8601; omitted by earlier releases"
    )
    last_resume: ResumeOutcome | None = Field(
        default=None, description="response to the latest request to resume it"
    )
    dismissed: bool | None = Field(
        default=None,
        description="after a failure: whether a stop request has dismissed it as a problem",
    )
    removed_devices: tuple[Id, ...] | None = Field(
        default=None,
        description="the removed devices without which it could not continue; `message` then has "
        "the command that resumes it",
    )
    next_round_at: str | None = Field(
        default=None, description="next scheduled time, in the request's time zone"
    )
    message: str | None = None
    privacy: Spent | None = Field(default=None, description=_PRIVACY_DESCRIPTION)
    order: RequestFields | None = Field(default=None, description=_REQUEST_DESCRIPTION)
    requested_by: Id | None = Field(
        default=None, description="user who started it; absent if the request named nobody"
    )
    ignored_fields: tuple[str, ...] | None = Field(
        default=None, description="first unknown fields of the request, which had no effect"
    )
    notices: tuple[Notice, ...] = Field(
        default=(), description="notes and warnings from its preparation and all of its rounds"
    )
    device_failures: tuple[DeviceFailure, ...] = Field(
        default=(),
        description="latest failure of each device and cause; the 20 newest, newest first",
    )
    fit: FitStatus | None = Field(default=None, description=_FIT_DESCRIPTION)

    @property
    def rounds_ended(self) -> int:
        """The number of rounds that completed, or that the experiment continued after."""
        return self.rounds_completed + (self.rounds_failed or 0) + (self.rounds_replaced or 0)


class CurvePoint(MessagePart):
    """The metrics and statistics of one round of an experiment."""

    round: int = Field(ge=1, le=MAX_SAFE_INT, description="round number")
    outcome: RoundStatus = Field(strict=False, description="completed or failed")
    base_model: str | None = None
    model_topic: str | None = Field(default=None, description="version that it produced")
    updates: Count = 0
    samples: Count = 0
    duration_s: Seconds = 0.0
    traffic: Count = Field(default=0, description="bytes transferred")
    cached_traffic: Count | None = Field(default=None, description="as in the round's outcome")
    metrics: dict[str, float] = Field(
        default_factory=dict, description="training metrics, averaged over participants"
    )
    base_evaluation: Evaluation = Field(
        default_factory=dict, description="the participants' evaluation of the base model"
    )
    evaluation: Evaluation = Field(
        default_factory=dict, description="metrics of the new version from an evaluation round"
    )
    test: Evaluation = Field(
        default_factory=dict, description="metrics of the new version on the test set"
    )
    privacy: Spent | None = Field(default=None, description=_PRIVACY_DESCRIPTION)

    @classmethod
    def of(cls, number: int, outcome: RoundComplete) -> Self:
        """Build the point for round ``number`` from the outcome of a training round."""
        names = cls.model_fields.keys() & RoundComplete.model_fields.keys()
        return cls(round=number, **{name: getattr(outcome, name) for name in names})


class ExperimentCurve(Message):
    """Retained metrics of a range of an experiment's rounds, kept as long as its state."""

    experiment_id: Id
    points: tuple[CurvePoint, ...] = Field(description="in round order")


class CoordinatorState(Message):
    """Retained summary of the coordinator: open work, and rejections not tied to a round."""

    open_rounds: tuple[str, ...] = ()
    running_experiments: tuple[str, ...] = ()
    active_models: tuple[str, ...] | None = Field(
        default=None,
        description="names of the models of those rounds and experiments; omitted by earlier "
        "releases",
    )
    unadopted: tuple[str, ...] = Field(
        default=(), description="models produced by unknown rounds; adopt them before training"
    )
    spent_beside: dict[str, Mechanisms] = Field(
        default_factory=dict,
        description="by base version, the privacy spend of rounds that produced no version; the "
        "next version derived from it inherits the spend",
    )
    custom_strategies: bool | None = Field(
        default=None,
        description="whether it loads custom strategies from a directory; false lets a "
        "client reject an unknown strategy early",
    )
    refusals: dict[str, Count] = Field(default_factory=dict)
    last_refusal: str | None = None
