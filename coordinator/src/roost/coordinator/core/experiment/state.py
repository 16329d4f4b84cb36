"""The stored state of an experiment: its phase, and the records that outlast a phase.

`experiment.phases` has the transition table, which is the only way to change the phase.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any, Literal, TypeAlias

from roost.coordinator.core.aggregation.round_plan import Client
from roost.coordinator.core.experiment.promotion_state import Comparison, PromotionProgress
from roost.coordinator.core.model.scores import Results
from roost.coordinator.core.submission.state import Submission
from roost.protocol.round.fit_progress import FitStatus
from roost.protocol.round.messages import (
    ExperimentStart,
    ExperimentStatus,
    ModelVersion,
    ResumeOutcome,
)
from roost.protocol.round.notices import DeviceFailure, Notice
from roost.protocol.round.planning.evaluation_rounds import EvaluationKind
from roost.protocol.round.privacy import Spent
from roost.protocol.round.recipe import OPTIMIZATION_SETTINGS
from roost.wire.requester import Requester


@dataclass(frozen=True, slots=True)
class Received:
    """The phase in which the request is validated. It ends within the same event."""

    name: Literal["received"] = "received"


@dataclass(frozen=True, slots=True)
class Preparing:
    """The phase that waits for approvals, the initial model or a row count."""

    submission: Submission
    name: Literal["preparing"] = "preparing"


@dataclass(frozen=True, slots=True)
class Training:
    """The phase in which a training round runs.

    Attributes:
        invited: The participants. Empty if they follow from the request and the round id.
        quorum: The number of updates that closes the round, or 0 for the request's.
        steps: Each participant's training steps, from a time budget or `default_steps`.
        client_hyperparams: The strategy's overrides, by participant.
        rounds_left: For a script, the rounds from this one to the last; otherwise 0.
        default_steps: The steps from the recipe, or those of an extended table model; or 0.
        recipe_hyperparams: The hyperparameters that the recipe adds in this round.
    """

    invited: tuple[str, ...] = ()
    quorum: int = 0
    steps: Mapping[str, int] = field(default_factory=dict)
    client_hyperparams: Mapping[str, Mapping[str, Any]] = field(default_factory=dict)
    default_steps: int = 0
    rounds_left: int = 0
    recipe_hyperparams: Mapping[str, Any] = field(default_factory=dict)
    name: Literal["training"] = "training"

    def own_hyperparams(self, device: str) -> Mapping[str, Any]:
        """Return what a device adds to the request's hyperparameters.

        A strategy that configures the device's optimization replaces the recipe.
        """
        values = self.client_hyperparams.get(device, {})
        is_configured = not OPTIMIZATION_SETTINGS.isdisjoint(values)
        return values if is_configured else {**self.recipe_hyperparams, **values}


@dataclass(frozen=True, slots=True)
class TableCheck:
    """The phases that fit a table model to its tables, before a scheduled or a resumed round.

    Attributes:
        training: The phase that follows it, whose devices it surveys.
        check_id: The id of its survey and of the version that it publishes; empty until it begins.
        base: The version that it checks, or None until it begins.
        name: The phase.
        deadline: When that phase times out, in epoch seconds.
        summary: What the extended version changes, once that is known.
        is_extended: Whether the version that it checks or publishes has gained a class.
        repeats: How often it was repeated because of a restart or a lost connection.
    """

    training: Training
    check_id: str = ""
    base: ModelVersion | None = None
    name: Literal["reading", "surveying", "extending", "publishing"] = "reading"
    deadline: float = 0.0
    summary: str = ""
    is_extended: bool = False
    repeats: int = 0


@dataclass(frozen=True, slots=True)
class Waiting:
    """The phase in which the next round waits for its scheduled time, devices or storage.

    Attributes:
        storage_faults: The devices and services that must be able to write again first.
    """

    storage_faults: tuple[str, ...] = ()
    name: Literal["waiting"] = "waiting"


@dataclass(frozen=True, slots=True)
class Evaluating:
    """The phase in which a requested evaluation round runs between training rounds."""

    name: Literal["evaluating"] = "evaluating"


@dataclass(frozen=True, slots=True)
class Comparing:
    """The phase that compares the newest version with the version in production."""

    comparison: Comparison
    name: Literal["comparing"] = "comparing"


@dataclass(frozen=True, slots=True)
class FinalEvaluation:
    """The phase that evaluates the final version, once the outcome is known.

    Attributes:
        outcome: The final status.
        evaluators: The participants that evaluate. Empty means all of them.
        timeout_s: The timeout of the evaluation, or 0 for the usual round timeout.
    """

    outcome: ExperimentStatus
    evaluators: tuple[str, ...] = ()
    timeout_s: float = 0.0
    name: Literal["final evaluation"] = "final evaluation"


@dataclass(frozen=True, slots=True)
class Baselines:
    """The phase in which each device trains alone, for comparison.

    Attributes:
        outcome: The final status.
        request: The start request of the current step, or empty until the first is chosen.
    """

    outcome: ExperimentStatus
    request: str = ""
    name: Literal["local baselines"] = "local baselines"


@dataclass(frozen=True, slots=True)
class Ended:
    """The phase in which nothing runs.

    Attributes:
        outcome: The final status.
        submission: The preparation that did not finish, or None if it needed none or finished it.
    """

    outcome: ExperimentStatus
    submission: Submission | None = None
    name: Literal["ended"] = "ended"


Phase: TypeAlias = (
    Received
    | Preparing
    | Waiting
    | TableCheck
    | Training
    | Evaluating
    | Comparing
    | FinalEvaluation
    | Baselines
    | Ended
)


@dataclass(frozen=True, slots=True)
class Origin:
    """The facts that identify the request that started an experiment.

    Attributes:
        sha256: The digest of the accepted request's bytes.
        fingerprint: The digest of a submission's options, or None.
        ignored_fields: The unknown fields of the request.
        continues: The publish id of the initial version, or None if that is the model's first.
    """

    sha256: str
    fingerprint: str | None = None
    ignored_fields: tuple[str, ...] = ()
    continues: str | None = None


@dataclass(frozen=True, slots=True)
class Timing:
    """An experiment's times, in epoch seconds. A time that an earlier release did not store is 0.

    Attributes:
        started_at: When it was requested or, once it is prepared, when it began.
        round_ended_at: When its last round finished, or 0 if none has.
        durations: The durations of its most recent rounds, in seconds.
    """

    started_at: float = 0.0
    round_ended_at: float = 0.0
    durations: tuple[float, ...] = ()


@dataclass(frozen=True, slots=True)
class DeviceHistory:
    """The facts about devices from earlier rounds that determine the next round's request.

    Attributes:
        sampling_seed: The seed of client sampling, or None if that follows from the round ids.
        invitations: The number of times each participant was invited, if selection depends on it.
        ready: The participants that were ready when the last round started, with `at_least` or
            after a removal. Otherwise empty.
        quorum: The k and n of the last training round, or None if they follow from the request.
        stragglers: The participants that are still training for an earlier round.
        straggler_models: The model versions that those participants are training from.
        clients: Each client's results, or None unless the strategy selects or configures clients.
        wide_encoding: The participants known to support secure aggregation's wide encoding, each
            with the round that first showed it.
        sum_appendix: The participants known to support a secure sum's appendix, each with the round
            that first showed it and the number of pooled values that this round needed.
        sum_growth: The latest round that needed the appendix, and the most pooled values that any
            round had needed before and after it. None if there was no such round.
        unmasked_sums: The sorted devices of each secure sum that may have been unmasked, although
            no round has produced a version since. The latest is first.
        needed: The removed devices without which the experiment failed, until it is resumed.
    """

    sampling_seed: int | None = None
    invitations: Mapping[str, int] = field(default_factory=dict)
    ready: tuple[str, ...] = ()
    quorum: tuple[int, int] | None = None
    stragglers: tuple[str, ...] = ()
    straggler_models: tuple[str, ...] = ()
    clients: Mapping[str, Client] | None = None
    wide_encoding: Mapping[str, str] = field(default_factory=dict)
    sum_appendix: Mapping[str, tuple[str, int]] = field(default_factory=dict)
    sum_growth: tuple[str, int, int] | None = None
    unmasked_sums: tuple[tuple[str, ...], ...] = ()
    needed: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class Evaluations:
    """The evaluation rounds that an experiment need not run.

    Attributes:
        done: The kinds of evaluation round that have already run on the latest version.
        lacks_samples: Whether no participant had evaluation samples. If so, none is asked again.
    """

    done: tuple[EvaluationKind, ...] = ()
    lacks_samples: bool = False


@dataclass(frozen=True, slots=True)
class Patience:
    """The state of early stopping.

    Attributes:
        best: The best score so far, signed so that higher is better, or None if there is none.
        rounds_without_gain: The number of consecutive rounds without improvement.
    """

    best: float | None = None
    rounds_without_gain: int = 0


@dataclass(frozen=True, slots=True)
class ScheduleState:
    """The scheduling state of an experiment.

    Attributes:
        served: The wall-clock time up to which all scheduled rounds were run or skipped.
        next_at: The next scheduled time, formatted for display.
        hindrance: The reason why a round that is due has not started.
        left_out: The scheduled time that was skipped since the last round, and the reason.
    """

    served: float | None = None
    next_at: str | None = None
    hindrance: str | None = None
    left_out: str | None = None


@dataclass(frozen=True, slots=True)
class FailedRounds:
    """The rounds that have failed since the last success, of a schedule or of one device.

    Attributes:
        count: Their number.
        since: When the first ended, in epoch seconds.
        last_at: When the last ended.
        round_id: The id of the last.
        cause: Why it failed.
    """

    count: int
    since: float
    last_at: float
    round_id: str
    cause: str


@dataclass(frozen=True, slots=True)
class Diagnostics:
    """The notices of an experiment, and the facts from which its final notices follow.

    Attributes:
        notices: The notes and warnings from its preparation and its finished rounds.
        device_failures: The latest failure of each device and cause, newest first.
        contributed: For each device that delivered or failed in a completed training round,
            whether any of those rounds used its update.
        has_metrics: Whether a round had metrics, or may have withheld them for privacy.
        failing: The training rounds in which each device has failed since its last accepted update.
        class_advice: What to do if rounds fail because of a new class that the coordinator cannot
            add, or None.
        has_one_class: Whether the last table check found only one class in the model's schema.
        unread_settings: The request's hyperparameters that no device or strategy has read so far.
        read_settings: The names that simulated devices have looked up.
        sizes_schedule: Whether a simulated device has used the total of rounds.
    """

    notices: tuple[Notice, ...] = ()
    device_failures: tuple[DeviceFailure, ...] = ()
    contributed: Mapping[str, bool] = field(default_factory=dict)
    has_metrics: bool = False
    failing: Mapping[str, FailedRounds] = field(default_factory=dict)
    class_advice: str | None = None
    has_one_class: bool = False
    unread_settings: tuple[str, ...] = ()
    read_settings: tuple[str, ...] = ()
    sizes_schedule: bool = False


@dataclass(frozen=True, slots=True)
class Experiment:
    """A sequence of rounds that share one policy.

    Attributes:
        experiment_id: The experiment's id.
        payload: The request as JSON, from which each round's start request is built.
        origin: The identity of that request.
        rounds: The requested number of rounds, plus those that replace a lost round.
        model_uri: The base model of the current round.
        requester: The user who started it, or None if the request named nobody.
        phase: The current phase.
        history: The most recent phases, oldest first, each with its round.
        is_stopping: Whether a user has asked it to stop.
        is_cancelling: Whether it must stop now, without its current round or a final evaluation.
        is_resuming: Whether it was resumed, and has not requested a round since.
        last_resume: The response to the latest request to resume it, or None.
        message: A human-readable reason why it finished or is waiting.
        current_round: The id of the running or most recent round.
        completed: The number of completed rounds.
        failed: The number of failed rounds that it continued after.
        replaced: The number of those after which it was resumed. Users do not see them counted.
        restored_uri: The version that a user's rollback created, from which the next round starts.
            None if there was no rollback since the last round was requested.
        traffic: The total bytes transferred for its rounds.
        privacy: The privacy spend as of its last round that added noise.
        schedule: With `cron`, the scheduling state.
        timing: Its start and the durations of its rounds.
        devices: The history of its devices.
        evaluations: The evaluations of its latest version.
        patience: The state of early stopping.
        diagnostics: Its notices and device failures.
        results: Its objective and scores.
        promotion: The progress of its automatic promotions.
        failed_rounds: With `cron`, the latest failures, or None if the last round completed.
        extended_uri: The latest extended version of a table model that it continued from, or None.
        fit: With boosted trees, the progress of the latest fit.
        failure: Whether a user has dismissed its latest failure. None if it has never failed, or
            if an earlier release recorded the failure and sent the alert.
    """

    experiment_id: str
    payload: str
    origin: Origin
    rounds: int
    model_uri: str
    requester: Requester | None = None
    phase: Phase = field(default_factory=Received)
    history: tuple[str, ...] = ()
    is_stopping: bool = False
    is_cancelling: bool = False
    is_resuming: bool = False
    last_resume: ResumeOutcome | None = None
    message: str | None = None
    current_round: str | None = None
    completed: int = 0
    failed: int = 0
    replaced: int = 0
    restored_uri: str | None = None
    traffic: int = 0
    privacy: Spent | None = None
    schedule: ScheduleState | None = None
    timing: Timing = field(default_factory=Timing)
    devices: DeviceHistory = field(default_factory=DeviceHistory)
    evaluations: Evaluations = field(default_factory=Evaluations)
    patience: Patience = field(default_factory=Patience)
    diagnostics: Diagnostics = field(default_factory=Diagnostics)
    results: Results = field(default_factory=Results)
    promotion: PromotionProgress = field(default_factory=PromotionProgress)
    failed_rounds: FailedRounds | None = None
    extended_uri: str | None = None
    fit: FitStatus | None = None
    failure: Literal["open", "dismissed"] | None = None

    @property
    def request(self) -> ExperimentStart:
        """The decoded request."""
        return ExperimentStart.decode(self.payload.encode())

    @property
    def status(self) -> ExperimentStatus:
        """The status of the federated training, which is final once its outcome is known."""
        if isinstance(self.phase, FinalEvaluation | Baselines | Ended):
            return self.phase.outcome
        return ExperimentStatus.STOPPING if self.is_stopping else ExperimentStatus.RUNNING

    @property
    def is_rejected(self) -> bool:
        """Whether its request was rejected on arrival, so that it never started."""
        return self.history == (Ended(self.status).name,)

    @property
    def is_dismissible(self) -> bool:
        """Whether it has failed after it started, and no user has stopped or dismissed it."""
        has_failed = self.status is ExperimentStatus.FAILED and not self.is_rejected
        return has_failed and not self.is_stopping and self.failure != "dismissed"

    @property
    def submission(self) -> Submission | None:
        """The progress of its preparation, or None unless it is preparing."""
        return self.phase.submission if isinstance(self.phase, Preparing) else None

    @property
    def comparison(self) -> Comparison | None:
        """The comparison with the version in production, or None unless it is comparing."""
        return self.phase.comparison if isinstance(self.phase, Comparing) else None

    @property
    def table_check(self) -> TableCheck | None:
        """The check that its next round waits for, or None."""
        return self.phase if isinstance(self.phase, TableCheck) else None

    @property
    def is_waiting(self) -> bool:
        """Whether it is running, but has yet to request its next round."""
        return isinstance(self.phase, Preparing | Waiting | TableCheck)

    @property
    def rounds_ended(self) -> int:
        """The number of the experiment's rounds that completed, or failed without ending it."""
        return self.completed + self.failed


@dataclass(frozen=True, slots=True)
class LearningCurveChunk:
    """One part of an experiment's learning curve, as published."""

    payload: str
