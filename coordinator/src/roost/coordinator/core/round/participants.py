"""Per-participant records, kept separate so that an event for one does not touch the others.

A device is invited if it has a record. `InvitedParticipants` is written once per round and defines
the order in which updates are aggregated.
"""

import math
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Final

from roost.chassis.pending_changes import Kind
from roost.coordinator.core.model.tensor_shapes import Tensors
from roost.coordinator.core.round.feature_state import TaskRetry
from roost.coordinator.core.state_changes import StateChanges
from roost.protocol.round.messages import Evaluation
from roost.protocol.round.pooled_metrics import PooledValues
from roost.protocol.round.provenance import Provenance
from roost.protocol.round.refusals import BLOB_UNAVAILABLE, NOT_FINITE, TOO_EARLY

# These names come from earlier releases, whose stored states must still be found.
PARTICIPANT: Final[Kind["Participant"]] = Kind("seat")
INVITED: Final[Kind["InvitedParticipants"]] = Kind("roster")
TRAINING: Final[Kind["TrainingAssignment"]] = Kind("training")
_SEPARATOR: Final = "/"


@dataclass(frozen=True, slots=True)
class ReceivedUpdate:
    """A well-formed model update that was received from a device and stored on disk.

    Attributes:
        sender: The sender's id, taken only from the source topic.
        round_id: The round id claimed in the payload.
        base_model_uri: The base model claimed in the payload.
        num_samples: The sample count claimed in the payload.
        metrics: The training metrics claimed in the payload.
        spool: The name of its spool file, which is unique to this arrival.
        shapes: The digest of its tensor names and shapes.
        dtypes: Unused. It is only present in states stored by an earlier release.
        summary: Unused, like `dtypes`.
        beyond_f16: The names of the tensors with a value outside the F16 range.
        beyond_bf16: The names of the tensors with a value outside the BF16 range.
        evaluation: The sender's evaluation of the base model, or empty if it reported none.
        tensors: The tensor names and shapes.
        columns: The ordered feature names of the sender's data. Empty if the features are unnamed
            or the model looks them up by name.
        size: The number of bytes transferred.
        not_finite: The names of the sender's metrics that were NaN or infinite.
        is_private: Whether the sender reports that it added the requested noise.
        base_digest: The digest of the model that the sender loaded; None if it reports none.
        provenance: The code that the sender ran; None if it reports none.
        pooled: The counts and arrays of its evaluation, compressed.
    """

    sender: str
    round_id: str
    base_model_uri: str
    num_samples: int
    metrics: Mapping[str, float]
    spool: str
    shapes: str
    # Stored: 0.1.0, for `dtypes` and `summary`.
    dtypes: str | None = None
    summary: str = ""
    beyond_f16: tuple[str, ...] = ()
    evaluation: Evaluation = field(default_factory=dict)
    tensors: Tensors = ()
    columns: str = ""
    size: int = 0
    not_finite: tuple[str, ...] = ()
    is_private: bool = False
    beyond_bf16: tuple[str, ...] = ()
    base_digest: str | None = None
    provenance: Provenance | None = None
    pooled: Mapping[str, PooledValues] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class StaleUpdateOrigin:
    """The origin of a stale update, which counts in a later round than the one it was trained for.

    Attributes:
        staleness: The number of rounds by which it is late.
        model_uri: The topic of the model that it was trained from.
        digest: The digest of that model's tensors.
    """

    staleness: int
    model_uri: str
    digest: str

    @property
    def discount(self) -> float:
        """The factor by which a stale update is down-weighted in aggregation."""
        return 1 / math.sqrt(1 + self.staleness)


@dataclass(frozen=True, slots=True)
class AcceptedUpdate:
    """An accepted update. `late` is set if it was trained for an earlier round.

    `size` is 0 if an earlier release stored the record. `not_finite` names the sender's metrics
    that were NaN or infinite.
    """

    spool: str
    num_samples: int
    metrics: Mapping[str, float]
    evaluation: Evaluation = field(default_factory=dict)
    late: StaleUpdateOrigin | None = None
    size: int = 0
    not_finite: tuple[str, ...] = ()
    provenance: Provenance | None = None

    @property
    def base_evaluation(self) -> Evaluation:
        """The sender's evaluation of the current round's base model. Empty for a stale update."""
        return {} if self.late else self.evaluation


@dataclass(frozen=True, slots=True)
class TrainingAssignment:
    """A participant's training assignment.

    Attributes:
        round_id: The round that launched its task.
        start_sha256: The digest of that round's start request.
        deadline: When the assignment times out, in epoch seconds.
        model_uri: The topic of the model that it starts from.
        version: That model's version number.
        digest: The digest of that model's tensors.
        counts_in: The id of the round in which its update currently counts.
        staleness: The number of rounds from `round_id` to that round.
    """

    round_id: str
    start_sha256: str
    deadline: float
    model_uri: str
    version: int
    digest: str
    counts_in: str
    staleness: int = 0

    @property
    def late(self) -> StaleUpdateOrigin | None:
        """The origin of the participant's update if it is stale, otherwise None."""
        return (
            StaleUpdateOrigin(self.staleness, self.model_uri, self.digest)
            if self.staleness
            else None
        )


@dataclass(frozen=True, slots=True)
class InvitedParticipants:
    """A round's participants, in the order in which their updates are aggregated."""

    participants: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class Participant:
    """The state of one participant in a round.

    Attributes:
        accepted: Its accepted update.
        held: Its update that is held until the base model has been read.
        turn: The arrival order of the held update.
        refused: The reason code of its last rejected update.
        failed: The reason why its task cannot deliver an update.
        succeeded: Whether its task succeeded.
        since: The earlier round that launched its task, or None if this round did.
        unchanged: Whether its update changed no trainable tensor.
        failed_by_numbers: Whether its task failed because training produced NaN or infinity.
        steps: Its assigned training steps, or 0 if the hyperparameters determine them.
        update_scale: The factor that it applies to its parameter changes. None means 1.
        refusal_detail: The explanation for `refused`.
        retry: Its last failure that could be retried, or None.
        pooled: The counts and arrays of its accepted update, until the round closes.
        own_scores: The scores derived from them, only for a local baseline.
    """

    accepted: AcceptedUpdate | None = None
    held: ReceivedUpdate | None = None
    turn: int = 0
    refused: str | None = None
    failed: str | None = None
    succeeded: bool = False
    since: str | None = None
    unchanged: bool = False
    failed_by_numbers: bool = False
    steps: int = 0
    update_scale: float | None = None
    refusal_detail: str | None = None
    retry: TaskRetry | None = None
    pooled: Mapping[str, PooledValues] = field(default_factory=dict)
    own_scores: Mapping[str, float] = field(default_factory=dict)

    @property
    def diverged(self) -> bool:
        """Whether the participant is out of the round because training gave NaN or infinity."""
        return self.cannot_contribute and (
            self.failed_by_numbers or self.refused == NOT_FINITE.name
        )

    @property
    def cannot_contribute(self) -> bool:
        """Whether the participant can no longer contribute an update to the round.

        It has no update that is accepted or awaits validation, and none can still arrive.

        Its task failed, or succeeded with a rejected update. Being offline does not count.
        """
        if self.accepted is not None or self.held is not None:
            return False
        return self.failed is not None or (self.succeeded and not self.could_resend_update)

    @property
    def could_resend_update(self) -> bool:
        """Whether asking the participant to resend its update could help.

        It could if the update was missing, incomplete or too early.
        """
        return self.refused in (None, BLOB_UNAVAILABLE.name, TOO_EARLY.name)

    @property
    def failure_reason(self) -> str | None:
        """Why the participant failed or was rejected, if it was and has no accepted update."""
        return None if self.accepted is not None else self.refused or self.failed


EMPTY: Final = Participant()


def participant_key(round_id: str, participant: str) -> str:
    """Return the state key for one participant of one round, built from both ids.

    Neither id can contain the separator.
    """
    return f"{round_id}{_SEPARATOR}{participant}"


def target_round_id(changes: StateChanges, round_id: str, proplet_id: str) -> str:
    """Return the id of the round in which an update that was trained for `round_id` counts."""
    training = changes.get(TRAINING, participant_key(round_id, proplet_id))
    return training.counts_in if training else round_id
