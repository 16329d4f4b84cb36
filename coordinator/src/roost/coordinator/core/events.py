"""What happens to the coordinator. Every event carries its time in epoch seconds."""

from collections.abc import Mapping
from dataclasses import dataclass, field

from roost.chassis.core import Event
from roost.coordinator.core.effects import FetchUpdate
from roost.coordinator.core.experiment_invitations import Power
from roost.coordinator.core.facts import Card, TaskInfo
from roost.coordinator.core.participants import Arrival
from roost.coordinator.core.summed_updates import Summed
from roost.coordinator.core.tensor_shapes import Tensors
from roost.protocol.round.messages import (
    Adopt,
    Evaluation,
    ExperimentStart,
    ModelIndex,
    Rollback,
    RoundStart,
)
from roost.wire.blob import Manifest
from roost.wire.refusal import Refusal


@dataclass(frozen=True, slots=True)
class RoundOrdered(Event):
    """A readable start came; ``payload`` is its text as it came."""

    start: RoundStart
    payload: str
    sha256: str


@dataclass(frozen=True, slots=True)
class RoundUnreadable(Event):
    """A start came of which only the id can be read."""

    round_id: str
    sha256: str
    refusal: Refusal
    detail: str


@dataclass(frozen=True, slots=True)
class OrderRefused(Event):
    """An order or update came that belongs to no round."""

    refusal: Refusal
    detail: str


@dataclass(frozen=True, slots=True)
class UpdateArrived(Event):
    """A readable update lies in the spool; ``round_id`` is the source topic's."""

    round_id: str
    arrival: Arrival


@dataclass(frozen=True, slots=True)
class TotalArrived(Event):
    """The sum of all updates of a round lies in the spool."""

    round_id: str
    total: Summed


@dataclass(frozen=True, slots=True)
class TotalOffered(Event):
    """The sum of all updates of a round came as a manifest."""

    round_id: str
    manifest: Manifest


@dataclass(frozen=True, slots=True)
class SumEnded(Event):
    """The sum server told how a sum has ended.

    Attributes:
        round_id: The round, if it is one.
        missing: Who is not in it.
        problem: Why there is no total.
        unextended: The devices that sent no extension, if others did.
    """

    round_id: str
    missing: tuple[str, ...] = ()
    problem: str | None = None
    unextended: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class EvaluationArrived(Event):
    """A participant measured the base model and trained nothing.

    ``not_finite`` names what it found to be NaN or infinite; ``is_private``: it says with noise.
    """

    round_id: str
    sender: str
    evaluation: Evaluation
    not_finite: tuple[str, ...] = ()
    is_private: bool = False


@dataclass(frozen=True, slots=True)
class UpdateOffered(Event):
    """An update came as a manifest."""

    round_id: str
    sender: str
    manifest: Manifest


@dataclass(frozen=True, slots=True)
class UpdateUnreadable(Event):
    """An update came that cannot be used whatever the round; nothing of it is kept."""

    round_id: str
    sender: str
    refusal: Refusal
    detail: str


@dataclass(frozen=True, slots=True)
class FetchOver(Event):
    """A large update was taken in or refused; answers ``FetchUpdate`` after that."""

    offer: FetchUpdate


@dataclass(frozen=True, slots=True)
class LostFound(Event):
    """These large updates are not at the broker any more; answers ``FindLost``."""

    offers: tuple[FetchUpdate, ...]


@dataclass(frozen=True, slots=True)
class TaskChanged(Event):
    """The state of a task that a start launched."""

    round_id: str
    participant: str
    task: TaskInfo


@dataclass(frozen=True, slots=True)
class PropletSeen(Event):
    """A presence came, retained or not; it may say that the proplet is offline."""

    proplet_id: str
    offline: bool = False
    card: Card = field(default_factory=Card)


@dataclass(frozen=True, slots=True)
class PropletGone(Event):
    """Somebody cleared the presence that the broker kept of a proplet."""

    proplet_id: str


@dataclass(frozen=True, slots=True)
class PowerChanged(Event):
    """What a device has left for training changed so far that others may be invited."""

    proplet_id: str
    power: Power


@dataclass(frozen=True, slots=True)
class ClockRead(Event):
    """The wall clock was read, and showed these Unix seconds."""

    wall: float


@dataclass(frozen=True, slots=True)
class IndexRead(Event):
    """The index came on the present connection."""

    index: ModelIndex


@dataclass(frozen=True, slots=True)
class BaseRead(Event):
    """A model file was fetched, verified and kept; answers ``FetchModel``."""

    for_id: str
    shapes: str
    tensors: Tensors
    f16: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class BaseUnavailable(Event):
    """A model file could not be fetched; answers ``FetchModel``."""

    for_id: str
    detail: str


@dataclass(frozen=True, slots=True)
class Averaged(Event):
    """The average is on disk; answers ``Average``.

    Attributes:
        round_id: Whose average it is.
        digest: Of the model that came out.
        resumed: Whether the strategy went on from its state of the base; None: it keeps none.
        non_trainable: How many of the model's tensors training does not learn.
        unchanged: The files of the updates that changed nothing that training learns.
    """

    round_id: str
    digest: str
    resumed: bool | None = None
    non_trainable: int | None = None
    unchanged: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class AverageFailed(Event):
    """There is no average; answers ``Average``."""

    round_id: str
    refusal: Refusal
    detail: str


@dataclass(frozen=True, slots=True)
class RollbackOrdered(Event):
    """A rollback was asked for."""

    order: Rollback


@dataclass(frozen=True, slots=True)
class AdoptionOrdered(Event):
    """A model shall be taken for this coordinator's own."""

    order: Adopt


@dataclass(frozen=True, slots=True)
class ExperimentOrdered(Event):
    """An experiment was asked for; ``payload`` is its text as it came."""

    order: ExperimentStart
    payload: str
    sha256: str


@dataclass(frozen=True, slots=True)
class ExperimentStopOrdered(Event):
    """An experiment shall end after its running round."""

    experiment_id: str
    reason: str


@dataclass(frozen=True, slots=True)
class StartsRefused(Event):
    """The manager listed which launches it refused.

    Attributes:
        reasons: What it said of each start, by the SHA-256 of its bytes.
        unbound: Whether none of its bindings handles the start of a round.
    """

    reasons: Mapping[str, str]
    unbound: bool = False
