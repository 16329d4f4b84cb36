"""What the coordinator remembers: frozen, digests instead of arrays, stored as JSON.

A round holds counters alone. What there is of each participant is in `participants`: so
what one update costs does not depend on how many were invited.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Final

from roost.coordinator.core.experiment_clock import Timetable
from roost.coordinator.core.experiment_measuring import Measuring
from roost.protocol.round.messages import (
    Evaluation,
    EvaluationStart,
    ExperimentStatus,
    MeasureOn,
    OnTimeout,
    OnWorse,
    RoundPolicy,
    RoundStatus,
    UpdateType,
)
from roost.protocol.round.privacy import DpSgd, Spent, Sums

_OPENED_WITHIN_S: Final = 70.0


@dataclass(frozen=True, slots=True)
class Averaging:
    """How the updates of a round become a model.

    Attributes:
        strategy: Its name.
        settings: All its settings that have a value.
    """

    strategy: str
    settings: Mapping[str, int | float] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class Policy:
    """The part of a start that decides about a round.

    Attributes:
        k: How many updates close the round.
        timeout_s: Seconds from receipt to the deadline.
        on_timeout: What becomes of too few updates at the deadline.
        min_updates: With ``aggregate``: fewer than these still fail.
        max_samples: Cap on one update's weight.
        on_worse: What becomes of a version that is much worse than the one before.
        averaging: As the start says; None is FedAvg.
        measure_on: On which samples the model is measured; None: the round trains it.
        strategy_needs: How many updates the strategy must have.
        is_summed: Whether only the sum of all updates becomes readable.
        dp_sgd: With what noise participants train or measure; None: without.
        at_least: So many updates suffice, and who left is not waited for; None: k must answer.
        reserve: Who is called, in this order, if too few answer.
        reserve_after_s: After how long too few answers are too few.
    """

    k: int = 0
    timeout_s: float = 0.0
    on_timeout: OnTimeout = OnTimeout.FAIL
    min_updates: int = 1
    max_samples: int = 1
    on_worse: OnWorse | None = None
    averaging: Averaging | None = None
    measure_on: MeasureOn | None = None
    strategy_needs: int = 1
    is_summed: bool = False
    dp_sgd: DpSgd | None = None
    at_least: int | None = None
    reserve: tuple[str, ...] = ()
    reserve_after_s: float = 0.0

    @classmethod
    def of(cls, policy: RoundPolicy) -> "Policy":
        """Take from a start what decides about the round."""
        return cls(
            policy.k_of_n,
            policy.timeout_s,
            policy.on_timeout,
            policy.min_updates,
            policy.max_samples,
            policy.on_worse,
            measure_on=policy.measure_on if isinstance(policy, EvaluationStart) else None,
            is_summed=policy.update_type is UpdateType.SUM,
            at_least=policy.at_least,
            reserve=policy.reserve or (),
            reserve_after_s=policy.reserve_after_s or policy.timeout_s / 2,
        )

    @property
    def only_counts(self) -> bool:
        """Whether participants tell no more than about how many rows they have."""
        return self.dp_sgd is not None and self.dp_sgd.steps == 0

    @property
    def opened_within_s(self) -> float:
        """How much longer than the devices a sum may take, whose members must open it."""
        return _OPENED_WITHIN_S if self.is_summed else 0.0

    @property
    def fewest(self) -> int:
        """How many updates suffice when no more can come."""
        return self.min_updates if self.on_timeout is OnTimeout.AGGREGATE else self.wanted

    @property
    def wanted(self) -> int:
        """With fewer updates than these, too few have answered."""
        return min(self.k, self.at_least or self.k)


@dataclass(frozen=True, slots=True)
class Call:
    """That a proplet of the reserve was asked to take part.

    Attributes:
        who: Its id.
        why: For people.
        after_s: Seconds since the round began.
        launch: The `round_id` of the start that launched its task.
        steps: How many it is given, if work is to fit the round; 0: it is not.
    """

    who: str
    why: str
    after_s: float
    launch: str
    steps: int = 0


@dataclass(frozen=True, slots=True)
class Base:
    """The model that a round starts from.

    Attributes:
        version: Its number.
        digest: Over its tensors.
        size: Bytes of its file.
        binary: Whether it is a safetensors file.
        shapes: Digest over names and shapes; None until the file was read.
        dtypes: Not read: only states that an earlier version stored have it.
        summary: Not read either.
        f16: Names of its F16 tensors.
    """

    version: int
    digest: str
    size: int
    binary: bool
    shapes: str | None = None
    dtypes: str | None = None
    summary: str = ""
    f16: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class Publication:
    """A model on its way to the model server.

    Attributes:
        publish_id: What made it; one publish_id becomes one version.
        name: Name of the model.
        digest: Over its tensors; also names the file with its content.
        binary: Whether it is a safetensors file.
        parent: Version it was made from.
        metrics: Said in its label.
        version: The number it was last sent with.
        tries: How often it was sent.
        parent_evaluation: How good the version is that it was made from.
        privacy: Said in its label.
    """

    publish_id: str
    name: str
    digest: str
    binary: bool
    parent: int
    metrics: Mapping[str, float] = field(default_factory=dict)
    version: int | None = None
    tries: int = 0
    parent_evaluation: Evaluation = field(default_factory=dict)
    privacy: Spent | None = None


@dataclass(frozen=True, slots=True)
class Round:
    """One round.

    Attributes:
        round_id: Its id.
        start_sha256: Digest of the accepted start's bytes.
        model_uri: Topic of the base model.
        policy: How it is run.
        status: Where it stands.
        started_at: Epoch seconds of the receipt.
        invited: How many participants it has; `Invited` says which.
        base: The base model, once an index listed it.
        updates: How many updates were accepted.
        held: How many wait until the base was read.
        failures: How many participants' tasks cannot bring an update.
        out: How many from whom no update can be expected any more, nor was one accepted.
        diverged: How many of these have trained to NaN or infinity.
        first_failed: The first participants whose tasks failed, for the live state.
        refusals: How many updates were refused, by reason.
        uninvited: How many updates came from others.
        last_refusal: For people.
        unreachable_since: When the participants' failures first made k unreachable.
        checks: How often missing task states and updates were asked for.
        check_at: When that is done next.
        publication: The averaged model on its way.
        version: Number of the new version, once listed.
        model_topic: Topic of the new version, once listed.
        reason: Name of the failure.
        message: What went wrong and what exists, for people.
        ended_at: Epoch seconds of the end.
        columns: What the first accepted update said of its data's features.
        resumed: Whether the strategy went on from its state of the base; None if it keeps none.
        worse_than: If the model became much worse, the version to go back to.
        max_staleness: In how many later rounds its updates still count once it has closed; 0 also
            when the next one took them over.
        earlier: Rounds whose participants still trained when it began, and calls of its reserve.
        short_copy: Whether devices fetch the short copy of the base model.
        non_trainable: How many of the model's tensors training does not learn; None if it was not
            looked at.
        privacy: What is spent with it; None: nothing is promised.
        carried: What of that was spent by other rounds that began with its base.
        called: Who of its reserve was called.
    """

    round_id: str
    start_sha256: str
    model_uri: str
    policy: Policy
    status: RoundStatus
    started_at: float
    invited: int = 0
    base: Base | None = None
    updates: int = 0
    held: int = 0
    failures: int = 0
    out: int = 0
    diverged: int = 0
    first_failed: tuple[str, ...] = ()
    refusals: Mapping[str, int] = field(default_factory=dict)
    uninvited: int = 0
    last_refusal: str | None = None
    unreachable_since: float | None = None
    checks: int = 0
    check_at: float | None = None
    publication: Publication | None = None
    version: int | None = None
    model_topic: str | None = None
    reason: str | None = None
    message: str | None = None
    ended_at: float | None = None
    worse_than: int | None = None
    columns: str = ""
    resumed: bool | None = None
    max_staleness: int = 0
    earlier: tuple[str, ...] = ()
    short_copy: bool = False
    non_trainable: int | None = None
    privacy: Spent | None = None
    carried: Sums = ()
    called: tuple[Call, ...] = ()

    @property
    def deadline(self) -> float:
        """Epoch seconds at which the time is up."""
        return self.started_at + self.policy.timeout_s + self.policy.opened_within_s

    @property
    def goes_back(self) -> bool:
        """Whether the version that it made is to be rolled back."""
        return self.worse_than is not None and self.policy.on_worse is OnWorse.ROLL_BACK

    @property
    def measures(self) -> bool:
        """Whether it only measures its base model, and makes no version."""
        return self.policy.measure_on is not None

    @property
    def collecting(self) -> bool:
        """Whether updates can still be accepted."""
        return self.status in (RoundStatus.PREPARING, RoundStatus.OPEN)

    @property
    def full(self) -> bool:
        """Whether no update counts in it any more."""
        return not self.collecting or self.updates >= self.quorum

    @property
    def quorum(self) -> int:
        """How many updates close it.

        Who trained to NaN or infinity is not waited for, unless that are most: then the order is at
        fault, not a device.
        """
        others = self.invited - self.diverged
        if not self.diverged or others < max(self.diverged, self.policy.strategy_needs):
            return self.policy.k
        return min(self.policy.k, others)


@dataclass(frozen=True, slots=True)
class Start:
    """The bytes of an accepted start, kept while the round runs."""

    payload: str


@dataclass(frozen=True, slots=True)
class Outcome:
    """The outcome as it was told, to be told again; and the bytes that travelled, from it."""

    payload: str
    traffic: int = 0


@dataclass(frozen=True, slots=True)
class PastRound:
    """What is kept for ever of a round: enough to know its id again."""

    start_sha256: str
    outcome: str


@dataclass(frozen=True, slots=True)
class Experiment:
    """Many rounds in a row under one policy.

    Attributes:
        experiment_id: Its id.
        order_sha256: Digest of the accepted order's bytes.
        order: The order itself as JSON: the next start is made of it.
        rounds: How many there shall be.
        completed: How many there were.
        status: Where it stands.
        current_round: Id of the round that runs or was the last.
        model_uri: Base of the current round.
        message: Why it ended, for people.
        started_at: When it was ordered, in epoch seconds; 0 for one of an earlier version.
        best: The best that was measured, as ``until`` compares it; None: nothing yet.
        in_vain: How many rounds in a row brought nothing better.
        invited: Who is invited to the current round; empty if the order and the round's id tell.
        turns: How often each participant was invited, if that decides.
        max_staleness: So many rounds later an update still counts.
        busy: Who still trains for an earlier round than the next.
        in_use: Versions from which they do.
        unmeasurable: Whether no participant had samples to measure on; then none is asked again.
        traffic: Bytes that travelled for its rounds.
        measured: What of the newest version was measured by rounds that did nothing else.
        measuring: Whether it has ended, and its last version is still being measured.
        measurers: Who measures that version; empty: everybody.
        within_s: How long that may take; 0: as long as any round.
        continues: What made the version that it began with; None: that is its model's first.
        round_ended_at: When its last round ended; 0: none has, or one of an earlier version.
        lasted: How many seconds its last rounds took.
        steps: What its current round gives to each participant, if its work is to fit.
        privacy: What is spent with the last of its rounds that had noise.
        ready: With `at_least`: who was ready when its last round began.
        quorum: With `at_least`: how many updates close that round.
        timetable: With `cron`: which times have passed.
        failed: With `cron`: the number of failed rounds that it continued after.
    """

    experiment_id: str
    order_sha256: str
    order: str
    rounds: int
    status: ExperimentStatus
    model_uri: str
    completed: int = 0
    current_round: str | None = None
    message: str | None = None
    started_at: float = 0.0
    best: float | None = None
    in_vain: int = 0
    invited: tuple[str, ...] = ()
    turns: Mapping[str, int] = field(default_factory=dict)
    max_staleness: int = 0
    busy: tuple[str, ...] = ()
    in_use: tuple[str, ...] = ()
    unmeasurable: bool = False
    traffic: int = 0
    measured: tuple[Measuring, ...] = ()
    measuring: bool = False
    measurers: tuple[str, ...] = ()
    within_s: float = 0.0
    continues: str | None = None
    round_ended_at: float = 0.0
    lasted: tuple[float, ...] = ()
    steps: Mapping[str, int] = field(default_factory=dict)
    privacy: Spent | None = None
    ready: tuple[str, ...] = ()
    quorum: int = 0
    timetable: Timetable | None = None
    failed: int = 0

    @property
    def ended(self) -> int:
        """The number of the last round that it completed, or continued after."""
        return self.completed + self.failed


@dataclass(frozen=True, slots=True)
class CurvePart:
    """Numbers of some rounds of an experiment, as they were told."""

    payload: str


@dataclass(frozen=True, slots=True)
class Rollback:
    """An old version on its way to become a new one.

    Attributes:
        rollback_id: Its id, also the new version's publish_id.
        model_uri: Topic of the old version.
        publication: What becomes of it.
        ready: Whether the content was fetched.
    """

    rollback_id: str
    model_uri: str
    publication: Publication
    ready: bool = False


@dataclass(frozen=True, slots=True)
class RolledBack:
    """What is kept for ever of a rollback, so that the same order never makes a second version.

    Attributes:
        version: The version whose content was wanted.
    """

    version: int


@dataclass(frozen=True, slots=True)
class Lineage:
    """A model whose versions this coordinator numbers.

    Attributes:
        since: Its latest version when that began.
    """

    since: int


@dataclass(frozen=True, slots=True)
class CoordinatorStatus:
    """What the coordinator's own state topic says, and when a refusal was last shown on it."""

    open_rounds: tuple[str, ...] = ()
    running_experiments: tuple[str, ...] = ()
    unadopted: tuple[str, ...] = ()
    refusals: Mapping[str, int] = field(default_factory=dict)
    last_refusal: str | None = None
    refusal_shown_at: float = 0.0
    spent_beside: Mapping[str, Sums] = field(default_factory=dict)
