"""One record for each participant of a round, so that news of one touches no other.

Who has a record is invited. `Invited`, written once a round, has the order in which updates are
averaged.
"""

import math
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Final

from roost.coordinator.core.changes import Changes
from roost.coordinator.core.tensor_shapes import Tensors
from roost.protocol.round.messages import Evaluation
from roost.protocol.round.refusals import BLOB_UNAVAILABLE, NOT_FINITE, TOO_EARLY

# What earlier versions called them: states that they stored must still be found.
PARTICIPANT: Final = "seat"
INVITED: Final = "roster"
TRAINING: Final = "training"
_SEPARATOR: Final = "/"


@dataclass(frozen=True, slots=True)
class Arrival:
    """A readable update that lies in the spool.

    Attributes:
        sender: From the source topic alone.
        round_id: What the payload says.
        base_model_uri: What the payload says.
        num_samples: What the payload says.
        metrics: What the payload says.
        spool: Name of its file; unique to this arrival.
        shapes: Digest over names and shapes.
        dtypes: Not read: only states that an earlier version stored have it.
        summary: Not read either.
        beyond_f16: Names of the tensors with a number that no F16 tensor holds.
        evaluation: How good its sender finds the base model; empty if it did not say.
        tensors: Names and shapes themselves.
        columns: Names of its data's features in their order; empty where they have none, or where
            the model finds them by name.
        size: Bytes that it had on its way.
        not_finite: Names of what its sender measured that was NaN or infinite.
        is_private: Whether it says that it was made with the noise that was ordered.
    """

    sender: str
    round_id: str
    base_model_uri: str
    num_samples: int
    metrics: Mapping[str, float]
    spool: str
    shapes: str
    dtypes: str | None = None
    summary: str = ""
    beyond_f16: tuple[str, ...] = ()
    evaluation: Evaluation = field(default_factory=dict)
    tensors: Tensors = ()
    columns: str = ""
    size: int = 0
    not_finite: tuple[str, ...] = ()
    is_private: bool = False


@dataclass(frozen=True, slots=True)
class Late:
    """What an update was trained from that counts in a later round than its own.

    Attributes:
        staleness: How many rounds later.
        model_uri: Topic of the model that it was trained from.
        digest: Over that model's tensors.
    """

    staleness: int
    model_uri: str
    digest: str

    @property
    def share(self) -> float:
        """How much of its step counts."""
        return 1 / math.sqrt(1 + self.staleness)


@dataclass(frozen=True, slots=True)
class Accepted:
    """An update that counts; `late` says if it was trained for an earlier round.

    One of an earlier version of the coordinator has the `size` 0. `not_finite` names what its
    sender measured that was NaN or infinite.
    """

    spool: str
    num_samples: int
    metrics: Mapping[str, float]
    evaluation: Evaluation = field(default_factory=dict)
    late: Late | None = None
    size: int = 0
    not_finite: tuple[str, ...] = ()

    @property
    def base_evaluation(self) -> Evaluation:
        """How good its sender finds the base model of the round in which it counts."""
        return {} if self.late else self.evaluation


@dataclass(frozen=True, slots=True)
class Training:
    """What a participant was asked to train.

    Attributes:
        round_id: The round that launched its task.
        start_sha256: Digest of that round's start.
        deadline: When its time is up, in epoch seconds.
        model_uri: Topic of the model that it begins with.
        version: That model's number.
        digest: Over that model's tensors.
        counts_in: Id of the round in which its update counts now.
        staleness: How many rounds later that is.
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
    def late(self) -> Late | None:
        """What is to be known of its update if that comes late."""
        return Late(self.staleness, self.model_uri, self.digest) if self.staleness else None


@dataclass(frozen=True, slots=True)
class Invited:
    """Who was invited, in the order in which updates are averaged."""

    participants: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class Participant:
    """What is known of one participant.

    Attributes:
        accepted: Its update that counts.
        held: Its update that waits until the base model was read.
        turn: Tells in which order the updates came that wait.
        refused: Name of the last refusal of an update.
        failed: Why its task cannot bring an update.
        succeeded: Whether its task succeeded.
        since: The earlier round that launched its task; None: this one did.
        unchanged: Whether its update changed nothing that training learns.
        failed_by_numbers: Whether its task failed because training ended in NaN or infinity.
        steps: How many its task gives it; 0: it trains as its hyperparameters say.
        update_scale: By what it multiplies what these changed; None: 1.
    """

    accepted: Accepted | None = None
    held: Arrival | None = None
    turn: int = 0
    refused: str | None = None
    failed: str | None = None
    succeeded: bool = False
    since: str | None = None
    unchanged: bool = False
    failed_by_numbers: bool = False
    steps: int = 0
    update_scale: float | None = None

    @property
    def diverged(self) -> bool:
        """Whether nothing can be expected from it because its numbers are not finite."""
        return self.out and (self.failed_by_numbers or self.refused == NOT_FINITE.name)

    @property
    def out(self) -> bool:
        """Whether no update can be expected any more, nor was one accepted or waits.

        Its task failed, or succeeded with an update that was refused. Being offline is no failure.
        """
        if self.accepted is not None or self.held is not None:
            return False
        return self.failed is not None or (self.succeeded and not self.may_be_resent)

    @property
    def may_be_resent(self) -> bool:
        """Whether nothing is wrong with its update but that it did not come, or not whole."""
        return self.refused in (None, BLOB_UNAVAILABLE.name, TOO_EARLY.name)

    @property
    def trouble(self) -> str | None:
        """What is known to have gone wrong, unless an update was accepted."""
        return None if self.accepted is not None else self.refused or self.failed


EMPTY: Final = Participant()


def participant_key(round_id: str, participant: str) -> str:
    """Return the id under which a participant's records are kept; both parts lack the separator."""
    return f"{round_id}{_SEPARATOR}{participant}"


def counts_in(changes: Changes, round_id: str, who: str) -> str:
    """Return the id of the round in which an update counts that was trained for this one."""
    training: Training | None = changes.get(TRAINING, participant_key(round_id, who))
    return training.counts_in if training else round_id
