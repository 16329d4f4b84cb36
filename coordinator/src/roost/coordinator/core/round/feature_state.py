"""The stored state of a round's optional features, and of its reports."""

from collections.abc import Mapping
from dataclasses import dataclass, field

from roost.protocol.round.notices import DeviceFailure, Notice
from roost.protocol.round.pooled_metrics import PooledValues
from roost.protocol.round.privacy import Mechanisms, Spent
from roost.wire.requester import Requester


@dataclass(frozen=True, slots=True)
class RoundOrigin:
    """The facts about a round's start request that do not control how the round runs.

    Attributes:
        requester: The user who started the round, or None if the request named nobody.
        ignored_fields: The unknown fields of the request.
        frees_id: Whether the id can be used again if the round never opens, because no task ran.
        short_copy: Whether devices fetch the quantized copy of the base model.
    """

    requester: Requester | None = None
    ignored_fields: tuple[str, ...] = ()
    frees_id: bool = False
    short_copy: bool = False


@dataclass(frozen=True, slots=True)
class Rejections:
    """The updates that a round rejected.

    Attributes:
        by_reason: The number of rejected updates, by reason code.
        uninvited: The number of updates from devices that were not invited.
        last: A human-readable description of the last rejection.
    """

    by_reason: Mapping[str, int] = field(default_factory=dict)
    uninvited: int = 0
    last: str | None = None


@dataclass(frozen=True, slots=True)
class RoundDiagnostics:
    """A round's notices, and the findings from which its warnings follow.

    Attributes:
        notices: The notes and warnings, which may still grow after the round has finished.
        device_failures: The failures of the first participants, once the round has finished.
        first_failed: The first participants whose tasks failed, shown in the live state.
        columns: The data features reported by the first accepted update.
        resumed: Whether the strategy resumed from its state for the base model, or None if the
            strategy is stateless.
        non_trainable: The number of non-trainable tensors in the model, or None if not checked.
        lost_attribute: An attribute that the strategy changed on itself, or None.
        category_warning: The warning about categories that the round did not train, or None.
    """

    notices: tuple[Notice, ...] = ()
    device_failures: tuple[DeviceFailure, ...] = ()
    first_failed: tuple[str, ...] = ()
    columns: str = ""
    resumed: bool | None = None
    non_trainable: int | None = None
    lost_attribute: str | None = None
    category_warning: str | None = None


@dataclass(frozen=True, slots=True)
class RoundMetrics:
    """The metrics that a round derives from all its participants when it closes.

    Attributes:
        objective: The declared objective, or None.
        pooled_scores: The base model's scores that were derived from totals over all participants.
        totals: The summed counts and arrays to publish, compressed.
    """

    objective: str | None = None
    pooled_scores: Mapping[str, float] = field(default_factory=dict)
    totals: Mapping[str, PooledValues] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class Stragglers:
    """The links between a round and the tasks that other start requests launched.

    Attributes:
        max_staleness: The number of later rounds in which the round's updates still count after it
            closes. Reset to 0 once the next round takes over its stragglers.
        launches: The rounds whose participants were still training when this one started, and the
            launches of its reserve.
    """

    max_staleness: int = 0
    launches: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class ReserveCallRecord:
    """A record that a reserve proplet was called into a round.

    Attributes:
        who: The proplet's id.
        why: A human-readable reason.
        after_s: Seconds from the start of the round to the call.
        launch: The `round_id` of the start request that launched its task.
        steps: The number of training steps assigned to fit the round's time budget, or 0 if the
            round has none.
    """

    who: str
    why: str
    after_s: float
    launch: str
    steps: int = 0


@dataclass(frozen=True, slots=True)
class PrivacyAccounting:
    """The privacy spend of a round.

    Attributes:
        spent: The spend including this round, or None if there is no guarantee.
        carried: The part of that spend incurred by other rounds with the same base model.
    """

    spent: Spent | None = None
    carried: Mechanisms = ()


@dataclass(frozen=True, slots=True)
class TaskRetry:
    """A participant's last failure that the manager held for a retry decision.

    Attributes:
        attempt: The number of the failed attempt.
        failure: Its reason code, followed by the details.
        count: The number of retries granted to the participant in this round.
        due_at: When to request the granted retry, or None if none awaits its pause.
    """

    attempt: int
    failure: str
    count: int = 0
    due_at: float | None = None


@dataclass(frozen=True, slots=True)
class RoundRetries:
    """A round's held failures.

    Attributes:
        undecided: The failed participants that can still be retried if the round needs them.
        slow_crashes: The number of participants whose program first crashed after a long run.
        granted: The number of retries granted so far.
    """

    undecided: tuple[str, ...] = ()
    slow_crashes: int = 0
    granted: int = 0
