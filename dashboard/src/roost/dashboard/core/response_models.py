"""The API's response models: one class per kind of entity, with the protocol's field names."""

from collections.abc import Mapping
from typing import Annotated, Literal

from pydantic import BaseModel, ConfigDict, Field
from roost.client.state.task_blockers import Blocker
from roost.protocol.round.messages import MeasureOn, ModelVersion, ReserveCall
from roost.protocol.round.notices import DeviceFailure, Notice
from roost.protocol.round.objective import ExperimentResult
from roost.protocol.round.preparation import Waiting
from roost.protocol.round.promotion import Promotion, PromotionDecision
from roost.protocol.task.report import Usage
from roost.protocol.task.request import TaskOutput
from roost.protocol.task.schedule import ScheduledRun, SkippedRun
from roost.protocol.task.services.deployment import Deployment
from roost.protocol.task.services.health import ServiceStatus
from roost.protocol.task.services.rolling_update import UpdateStatus
from roost.protocol.task.state import Durations
from roost.wire.transfers import TransferDirection, TransferProgress

Timestamp = Annotated[
    float | None,
    Field(
        description="Unix seconds; null if it was before the dashboard started. End times are "
        "those that the services state, or for earlier releases estimates"
    ),
]
CachedTraffic = Annotated[
    int | None,
    Field(
        description="estimated bytes of `traffic` that devices had cached and did not download; "
        "null if the model has no frozen part"
    ),
]
Epsilon = Annotated[
    float | None,
    Field(
        description="differential privacy budget spent so far, including all ancestor "
        "versions; always round it up. Null if there is no guarantee"
    ),
]


class ResponseModel(BaseModel):
    """The base class of immutable API responses."""

    model_config = ConfigDict(frozen=True, protected_namespaces=())


class Verdict(ResponseModel):
    """An assessment of a model's trend or final result."""

    tone: Literal["early", "better", "same", "worse", "done", "failed"] = Field(
        description="changes only when the difference exceeds the sampling error of the evaluation"
    )
    headline: str
    detail: str


class FailureSummary(ResponseModel):
    """A device's failure, as text."""

    device: str
    round_id: str | None = Field(description="null if it failed to create the initial model")
    task_id: str | None = Field(description="null if it had no task, or that is no longer retained")
    headline: str
    detail: str


class BestVersion(ResponseModel):
    """The recommended model version of an experiment."""

    model: str
    version: int
    topic: str
    round: int = Field(description="number of the round that produced it")
    accuracy: float | None
    loss: float | None


class DataEgress(ResponseModel):
    """A plain-language description of the data that stays on a device and the data that leaves."""

    stays: tuple[str, ...]
    leaves: tuple[str, ...]
    readers: str = Field(description="who can read the data that leaves")
    caution: str


class Transfer(ResponseModel):
    """The progress of a download or upload that takes more than a few seconds."""

    direction: TransferDirection = Field(description="as seen from the device")
    bytes: int = Field(description="bytes transferred so far")
    total: int = Field(description="size of the file in bytes")
    rate: int = Field(description="bytes per second; 0 if stalled")
    time_left_s: float | None = Field(description="at the current rate; null if stalled")

    @classmethod
    def of(cls, progress: TransferProgress | None) -> "Transfer | None":
        """Convert a device's report, or return None if there is none."""
        if progress is None:
            return None
        return cls(**{name: getattr(progress, name) for name in cls.model_fields})


class DeviceProgress(ResponseModel):
    """One device's progress in a round."""

    proplet: str
    done: float | None = Field(
        description="from 0 to 1; null if it is running but reports no progress"
    )
    text: str = Field(description="status, as a phrase that follows the device's name")
    waits: Blocker | None
    transfer: Transfer | None = Field(
        default=None, description="its download or upload, to which `done` then refers"
    )


class PropletItem(ResponseModel):
    """A device that has connected at least once."""

    proplet: str = Field(description="device id")
    status: str = Field(description="online, offline or asleep")
    since: Timestamp = None
    drain: str | None = Field(
        default=None, description="draining or drained, if it accepts no new tasks"
    )
    why: str | None = Field(
        default=None, description="why it is offline or, once reconnected, why it was"
    )
    away_since: str | None = Field(
        default=None, description="once reconnected: when it went offline, in UTC"
    )
    trouble: str | None = Field(
        default=None, description="fault that prevents it from accepting tasks"
    )
    waits: Blocker | None = Field(default=None, description="why it cannot start a task now")
    last_trouble: str | None = Field(
        default=None, description="the last fault that it reported, also while it is offline"
    )
    labels: Mapping[str, str] = Field(
        default={}, description="what selectors match: the owner's, overridden by the operator's"
    )
    owner_labels: Mapping[str, str] = Field(default={}, description="labels set on the device")
    operator_labels: Mapping[str, str] = Field(default={}, description="labels set on the server")
    mounts: tuple[str, ...] = Field(default=(), description="names of its data directories")
    guarded: tuple[str, ...] = Field(
        default=(), description="datasets that only approved programs may read"
    )
    runtimes: tuple[str, ...] = ()
    programs: tuple[str, ...] = Field(
        default=(), description="commands that it allows tasks to run"
    )
    running: int = Field(default=0, description="number of running tasks")
    tasks: tuple[str, ...] = Field(default=(), description="ids of the running tasks")
    load: float | None = Field(default=None, description="one-minute load average")
    memory_free_mb: int | None = None
    memory_mb: int | None = None
    battery: float | None = Field(default=None, description="percent")
    on_power: bool | None = None
    thermal: str | None = None
    readiness: str | None = None
    cpus: int | None = None
    arch: str | None = None
    device_model: str | None = Field(default=None, description="hardware model, if reported")
    os: str | None = Field(default=None, description="operating system and version, if reported")
    limitations: Mapping[str, str] = Field(
        default={}, description="consequence and fix of each feature that its machine lacks"
    )
    protocol: int = 1
    late: int = Field(default=0, description="number of recent rounds in which its update was late")
    recent_rounds: int = Field(
        default=0, description="how many of the last 20 rounds it was selected for"
    )
    release: str | None = Field(default=None, description="Roost version that it runs")


class ScheduleItem(ResponseModel):
    """A task that the manager launches on a schedule."""

    schedule_id: str
    cron: str
    zone: str
    missed: str
    image: str
    proplet: str | None = None
    proplets: str | int | tuple[str, ...] | None = Field(
        default=None,
        description="all, online, a count or a list of ids; each run executes on every one of them",
    )
    selector: Mapping[str, str] | None = Field(
        default=None, description="labels that its devices must have; null if unspecified"
    )
    paused: bool = False
    next_run: str | None = Field(default=None, description="in the schedule's time zone")
    last_run: ScheduledRun | None = None
    last_skipped: SkippedRun | None = None
    problem: str | None = Field(default=None, description="why it cannot be scheduled")


class TaskItem(ResponseModel):
    """One run of one program on one proplet."""

    task_id: str
    state: str
    proplet: str | None = None
    image: str | None = None
    attempt: int = 0
    reason: str | None = None
    message: str | None = None
    waits: Blocker | None = Field(
        default=None, description="why it is blocked on its device, or was rejected there"
    )
    exit_code: int | None = None
    stdout_tail: str | None = Field(default=None, description="the end of its stdout")
    stderr_tail: str | None = None
    progress: dict[str, object] | None = None
    time_left: str | None = Field(
        default=None, description="as text, if its progress counts epochs or steps"
    )
    transfer: Transfer | None = Field(default=None, description="its download or upload")
    usage: Usage | None = None
    durations: Durations = Durations()
    outputs: tuple[TaskOutput, ...] = Field(
        default=(), description="its published outputs and their topics, if it succeeded"
    )
    round_id: str | None = Field(default=None, description="the round that it belongs to")
    devices: int | None = Field(
        default=None, description="number of devices, for a multi-device task"
    )
    ended_at: Timestamp = None
    requested_by: str | None = Field(default=None, description="user who launched it, if known")
    service: ServiceStatus | None = Field(
        default=None, description="for a service on one device: its restarts and health"
    )
    fault: str | None = Field(
        default=None, description="why a service in the state `running` does not work"
    )
    deployment: Deployment | None = Field(
        default=None, description="for a service: its desired and actual devices"
    )
    update: UpdateStatus | None = Field(default=None, description="for a service: its last rollout")


class RoundItem(ResponseModel):
    """A training round: its latest state, and its outcome once it has finished."""

    round_id: str
    state: str
    experiment_id: str | None = None
    message: str | None = None
    reason: str | None = None
    model_uri: str | None = Field(default=None, description="the base model's topic")
    k_of_n: int | None = Field(
        default=None, description="quorum: number of updates that closes the round"
    )
    needed: int | None = Field(
        default=None, description="how many of the selected devices must respond, if fewer"
    )
    reserve: Mapping[str, ReserveCall] | None = Field(
        default=None, description="which reserve devices were called, when and why"
    )
    reserve_told: tuple[str, ...] = Field(default=(), description="`reserve` as text")
    participants: int | None = Field(default=None, description="number of selected devices")
    updates: int = 0
    masked_updates: int = Field(
        default=0, description="updates that were sent to a secure sum, but not unmasked"
    )
    missing: tuple[str, ...] = ()
    offline: tuple[str, ...] = ()
    failed: Mapping[str, str] = {}
    failures: int = 0
    notices: tuple[Notice, ...] = Field(
        default=(), description="notes and warnings, including those that arrive after the outcome"
    )
    device_failures: tuple[DeviceFailure, ...] = Field(
        default=(), description="failures of the first 20 devices"
    )
    failure_summaries: tuple[FailureSummary, ...] = Field(
        default=(), description="`device_failures` as text"
    )
    refusals: Mapping[str, int] = {}
    last_refusal: str | None = None
    time_left_s: float | None = None
    model_version: int | None = None
    model_topic: str | None = Field(default=None, description="topic of the resulting model")
    worse_than: int | None = None
    samples: int = 0
    traffic: int = Field(default=0, description="bytes transferred")
    cached_traffic: CachedTraffic = None
    epsilon: Epsilon = None
    metrics: Mapping[str, float] = {}
    base_evaluation: Mapping[str, int | float] = {}
    measure_on: MeasureOn | None = Field(
        default=None, description="for an evaluation-only round: which samples it used"
    )
    duration_s: float | None = None
    started_at: Timestamp = None
    ended_at: Timestamp = None


class RoundDetail(RoundItem):
    """A round with its per-participant details, which lists omit."""

    verdicts: Mapping[str, str] = Field(
        default={},
        description="per participant: accepted, or why it did not contribute to the model",
    )
    staleness: Mapping[str, int] = Field(
        default={}, description="per late participant: how many rounds earlier it started training"
    )
    transfers: Mapping[str, Transfer] = Field(
        default={}, description="per participant: its download or upload in progress"
    )
    order: dict[str, object] | None = Field(default=None, description="the request that started it")
    ignored_fields: tuple[str, ...] | None = Field(
        default=None, description="first unknown fields of the request, which had no effect"
    )


class ExperimentItem(ResponseModel):
    """A sequence of rounds."""

    experiment_id: str
    state: str
    rounds: int
    rounds_completed: int
    current_round: str | None = None
    waits: bool | None = Field(
        default=None, description="true if the current round has not started; `message` says why"
    )
    waiting: Waiting | None = Field(
        default=None, description="what it waits for before its first round"
    )
    failed_while: Waiting | None = Field(
        default=None, description="what it was waiting for, if it failed before its first round"
    )
    next_round_at: str | None = Field(default=None, description="when the next round is due")
    promotion: PromotionDecision | None = Field(
        default=None, description="with promote, the decision on its latest candidate"
    )
    model_topic: str | None = None
    continues: str | None = Field(
        default=None,
        description="origin of its starting version, such as a round of another experiment; "
        "absent if that is the model's first version",
    )
    time_left_s: float | None = Field(
        default=None, description="estimated seconds remaining, based on recent rounds"
    )
    message: str | None = None
    measuring: bool = Field(
        default=False, description="whether it has finished and its last version is being evaluated"
    )
    notices: tuple[Notice, ...] = Field(
        default=(), description="notes and warnings from its preparation and all of its rounds"
    )
    device_failures: tuple[DeviceFailure, ...] = Field(
        default=(),
        description="latest failure of each device and cause; the 20 newest, newest first",
    )
    failure_summaries: tuple[FailureSummary, ...] = Field(
        default=(), description="`device_failures` as text"
    )
    far: str = Field(description="its progress or outcome, as text")
    verdict: Verdict
    metrics: Mapping[str, float] = Field(description="all metrics of the newest evaluated version")
    accuracy: float | None = Field(description="of the newest evaluated version")
    loss: float | None = Field(description="of the same version as accuracy")
    goal: str | None = Field(description="its early stopping criteria, as text")
    goal_accuracy: float | None
    result: ExperimentResult | None = Field(
        default=None, description="the coordinator's verdict: the objective and the best version"
    )
    best: BestVersion | None = Field(
        description="its best stored version, or the newest if none was evaluated; null if its "
        "metrics match no objective"
    )
    best_accuracy: float | None = Field(description="of its best version, even if no longer stored")
    best_loss: float | None = Field(description="of the same version as best_accuracy")
    duration_s: float = Field(
        default=0.0,
        description="total over its rounds that produced a version; here and in traffic and "
        "cpu_s, rounds and tasks that are no longer retained count as the mean of the "
        "others",
    )
    traffic: int = Field(default=0, description="bytes transferred in those rounds")
    cached_traffic: CachedTraffic = None
    cpu_s: float | None = Field(
        default=None, description="CPU seconds on the devices that report them"
    )
    epsilon: Epsilon
    settings: Mapping[str, str] = Field(
        description="its non-default settings as text, by display label"
    )
    differs: Mapping[str, str] = Field(
        description="the settings in which it differs from the majority of experiments"
    )
    leaves: DataEgress | None = Field(
        description="data egress per participant; null if the request is unknown"
    )
    order: dict[str, object] | None = Field(default=None, description="the request that started it")
    ignored_fields: tuple[str, ...] | None = Field(
        default=None, description="first unknown fields of the request, which had no effect"
    )
    ended_at: Timestamp = None


class ModelItem(ResponseModel):
    """A model with all its stored versions, oldest first."""

    name: str
    latest: int
    objective: str | None = Field(default=None, description="such as max:val/dice")
    best: int | None = Field(
        default=None, description="the version with the best evaluation, if any has one"
    )
    production: int | None = Field(default=None, description="the version in production, if any")
    protected: bool | None = Field(
        default=None, description="true if analysts may not change what is in production"
    )
    promotions: tuple[Promotion, ...] | None = Field(
        default=None, description="the last moves of the production alias, oldest first"
    )
    versions: tuple[ModelVersion, ...]
