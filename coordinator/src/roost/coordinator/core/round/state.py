"""The stored state of a round: immutable, stored as JSON, with digests instead of arrays.

A round holds only counters. Per-participant state is in `participants`, so the cost of handling an
update does not depend on the number of participants.
"""

from dataclasses import dataclass, field
from typing import Final

from roost.coordinator.core.aggregation.state import StrategyConfig
from roost.coordinator.core.model.state import BaseModelVersion, ModelPublication
from roost.coordinator.core.round.feature_state import (
    PrivacyAccounting,
    Rejections,
    ReserveCallRecord,
    RoundDiagnostics,
    RoundMetrics,
    RoundOrigin,
    RoundRetries,
    Stragglers,
)
from roost.protocol.round.fit_progress import FitStatus
from roost.protocol.round.messages import (
    EvaluationStart,
    MeasureOn,
    OnTimeout,
    OnWorse,
    RoundPolicy,
    RoundStatus,
    UpdateType,
)
from roost.protocol.round.privacy import DpSgd
from roost.protocol.round.timeouts import DEFAULT_DEADLINE_S, is_large_model, total_time_s

_UNMASK_TIMEOUT_S: Final = 70.0


@dataclass(frozen=True, slots=True)
class Policy:
    """The fields of a start request that control how a round runs.

    Attributes:
        k: The number of updates that closes the round.
        timeout_s: Seconds from receipt of the request to the deadline.
        on_timeout: The action to take if there are too few updates at the deadline.
        min_updates: With ``aggregate``, the round still fails with fewer updates than this.
        max_samples: The cap on a single update's weight.
        on_worse: The action to take if the new version is much worse than the previous one.
        averaging: The requested aggregation strategy, or None for FedAvg.
        measure_on: The samples to evaluate the model on, or None for a training round.
        strategy_needs: The minimum number of updates that the strategy requires.
        is_summed: Whether the round uses secure aggregation.
        dp_sgd: The DP-SGD settings for training or evaluation, or None if no noise is added.
        at_least: The number of updates that suffices, in which case the round does not wait for
            participants that left. If None, k participants must respond.
        reserve: The proplets to call, in order, if too few participants respond.
        reserve_after_s: Seconds to wait for enough responses before calling the reserve.
        deadline_s: The deadline of the round's tasks, up to which transfers may extend the
            timeout, or None if it equals the timeout.
        is_compressed: Whether updates are I8 or top-k, which drop small changes.
        waits: Whether the timeout is a default, after which the round waits for the participants
            that it needs, up to `deadline_s`. It is reset if the round stops waiting earlier.
        is_fit: Whether the round is a fit of boosted trees. Its time limits apply to each sum.
    """

    k: int = 0
    timeout_s: float = 0.0
    on_timeout: OnTimeout = OnTimeout.FAIL
    min_updates: int = 1
    max_samples: int = 1
    on_worse: OnWorse | None = None
    averaging: StrategyConfig | None = None
    measure_on: MeasureOn | None = None
    strategy_needs: int = 1
    is_summed: bool = False
    dp_sgd: DpSgd | None = None
    at_least: int | None = None
    reserve: tuple[str, ...] = ()
    reserve_after_s: float = 0.0
    deadline_s: float | None = None
    is_compressed: bool = False
    waits: bool = False
    is_fit: bool = False

    @classmethod
    def of(cls, policy: RoundPolicy) -> "Policy":
        """Extract the policy from a start request."""
        deadline_s = policy.deadline_s or (None if policy.has_timeout else DEFAULT_DEADLINE_S)
        timeout_s = min(policy.timeout_s, deadline_s or policy.timeout_s)
        return cls(
            policy.k_of_n,
            timeout_s,
            policy.on_timeout,
            policy.min_updates,
            policy.max_samples,
            policy.on_worse,
            measure_on=policy.measure_on if isinstance(policy, EvaluationStart) else None,
            is_summed=policy.update_type is UpdateType.SUM,
            at_least=policy.at_least,
            reserve=policy.reserve or (),
            reserve_after_s=policy.reserve_after_s or timeout_s / 2,
            deadline_s=deadline_s,
            is_compressed=str(policy.update_type).startswith(("I8", "topk")),
            waits=bool(policy.timeout_is_default) and deadline_s is not None,
        )

    @property
    def is_row_count_only(self) -> bool:
        """Whether participants report only their approximate number of rows."""
        return self.dp_sgd is not None and self.dp_sgd.steps == 0

    @property
    def unmask_timeout_s(self) -> float:
        """The extra seconds allowed for the committee to unmask a secure sum, otherwise 0."""
        return _UNMASK_TIMEOUT_S if self.is_summed else 0.0

    @property
    def sufficient_update_count(self) -> int:
        """The number of updates with which a round can proceed when no more can arrive."""
        return (
            self.min_updates if self.on_timeout is OnTimeout.AGGREGATE else self.target_update_count
        )

    @property
    def target_update_count(self) -> int:
        """The number of updates that a round aims for: the quorum, or `at_least` if lower."""
        return min(self.k, self.at_least or self.k)


@dataclass(frozen=True, slots=True)
class Tally:
    """The participant counts that decide whether a round has reached its quorum, or still can.

    Attributes:
        invited: The number of participants. `InvitedParticipants` lists them.
        updates: The number of accepted updates.
        held: The number of updates held until the base model has been read.
        failures: The number of participants whose tasks cannot deliver an update.
        out: The number of participants with no accepted update and none still expected.
        diverged: The number of those participants whose training produced NaN or infinity.
        unreachable_since: When participant failures first made k unreachable.
    """

    invited: int = 0
    updates: int = 0
    held: int = 0
    failures: int = 0
    out: int = 0
    diverged: int = 0
    unreachable_since: float | None = None

    @property
    def possible(self) -> int:
        """The number of updates that the round has or can still receive."""
        return self.invited - self.out


@dataclass(frozen=True, slots=True)
class RoundTiming:
    """The progress of a round's wait for its updates.

    Attributes:
        extension_s: The seconds that transfers, or a wait that has ended, added to the timeout.
        is_overtime: Whether the round has waited for participants beyond its default timeout.
        wait_status: Whom the round waits for and since when, or None if the wait is not notable.
        checks: The number of times that missing task states and updates were requested.
        check_at: When they are requested next.
    """

    extension_s: float = 0.0
    is_overtime: bool = False
    wait_status: str | None = None
    checks: int = 0
    check_at: float | None = None


@dataclass(frozen=True, slots=True)
class Outcome:
    """The end of a round: one new version, or the reason why there is none.

    Attributes:
        version: The number of the new version, once the index lists it.
        model_topic: The topic of the new version, once the index lists it.
        worse_than: The version to roll back to if the model became much worse.
        reason: The reason code of the failure.
        message: The explanation of a failure, the warnings of a completed round, or the service
            that a running round waits for.
        ended_at: When the round finished, in epoch seconds.
    """

    version: int | None = None
    model_topic: str | None = None
    worse_than: int | None = None
    reason: str | None = None
    message: str | None = None
    ended_at: float | None = None


@dataclass(frozen=True, slots=True)
class Round:
    """The state of one round.

    A round collects updates until it has its quorum (`tally`) or its timeout passes (`timing`). It
    then aggregates them (`publication`), and ends with a new version (`outcome`). The fields after
    `outcome` belong to optional features and to reporting; `feature_state` describes them.

    Attributes:
        round_id: The round's id.
        start_sha256: The digest of the accepted start request's bytes.
        model_uri: The topic of the base model.
        policy: The rules for running the round.
        status: The current status.
        started_at: When the request was received, in epoch seconds.
        base: The base model, once the model index has listed it.
        publication: The aggregated model that is being published.
        reserve_calls: The reserve proplets that were called.
        fit: The published progress of a fit, or None for another kind of round.
    """

    round_id: str
    start_sha256: str
    model_uri: str
    policy: Policy
    status: RoundStatus
    started_at: float
    base: BaseModelVersion | None = None
    tally: Tally = field(default_factory=Tally)
    timing: RoundTiming = field(default_factory=RoundTiming)
    publication: ModelPublication | None = None
    outcome: Outcome = field(default_factory=Outcome)

    origin: RoundOrigin = field(default_factory=RoundOrigin)
    rejections: Rejections = field(default_factory=Rejections)
    diagnostics: RoundDiagnostics = field(default_factory=RoundDiagnostics)
    metrics: RoundMetrics = field(default_factory=RoundMetrics)
    stragglers: Stragglers = field(default_factory=Stragglers)
    reserve_calls: tuple[ReserveCallRecord, ...] = ()
    retries: RoundRetries = field(default_factory=RoundRetries)
    accounting: PrivacyAccounting = field(default_factory=PrivacyAccounting)
    fit: FitStatus | None = None

    @property
    def is_id_free(self) -> bool:
        """Whether the round failed without opening, so that another request may take its id."""
        return self.origin.frees_id and self.status.final and self.base is None

    @property
    def timeout_at(self) -> float:
        """The time by which participants must respond unless the round waits, in epoch seconds."""
        return self.started_at + self.policy.timeout_s + self.timing.extension_s

    @property
    def time_limit_s(self) -> float:
        """The seconds that participants have in total."""
        limit_s = self.policy.deadline_s if self.policy.waits else None
        return limit_s or self.policy.timeout_s + self.timing.extension_s

    @property
    def deadline(self) -> float:
        """The time at which the round times out, in epoch seconds."""
        policy = self.policy
        extra_s = policy.unmask_timeout_s
        if policy.is_summed and self.base is not None and not self.is_evaluation:
            extra_s += total_time_s(self.base.size)
        return self.started_at + self.time_limit_s + extra_s

    @property
    def has_large_model(self) -> bool:
        """Whether the base model is known to be so large that its transfers take time."""
        return self.base is not None and is_large_model(self.base.size)

    @property
    def needs_rollback(self) -> bool:
        """Whether the version that the round produced must be rolled back."""
        return self.outcome.worse_than is not None and self.policy.on_worse is OnWorse.ROLL_BACK

    @property
    def is_evaluation(self) -> bool:
        """Whether the round only evaluates its base model and produces no version."""
        return self.policy.measure_on is not None

    @property
    def is_collecting_updates(self) -> bool:
        """Whether updates can still be accepted."""
        return self.status in (RoundStatus.PREPARING, RoundStatus.OPEN)

    @property
    def has_closed_or_reached_quorum(self) -> bool:
        """Whether the round has closed or reached its quorum, so that no further update counts."""
        return not self.is_collecting_updates or self.tally.updates >= self.quorum

    @property
    def quorum(self) -> int:
        """The number of updates that closes the round.

        The round does not wait for participants that diverged to NaN or infinity, unless most of
        them did, which points to the request rather than a device, or too few would remain for the
        strategy.
        """
        others = self.tally.invited - self.tally.diverged
        if not self.tally.diverged or others < max(self.tally.diverged, self.policy.strategy_needs):
            return self.policy.k
        return min(self.policy.k, others)


@dataclass(frozen=True, slots=True)
class RoundStartPayload:
    """The payload of an accepted start request, stored while the round runs."""

    payload: str


@dataclass(frozen=True, slots=True)
class PublishedRoundOutcome:
    """A round's published outcome, stored for republishing, and the bytes of traffic it reports."""

    payload: str
    traffic: int = 0


@dataclass(frozen=True, slots=True)
class UsedRoundIdRecord:
    """The permanent record of a round, with just enough to detect the reuse of its id."""

    start_sha256: str
    outcome: str
