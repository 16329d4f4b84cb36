"""The effects of a fit, and the events about it. Every effect is idempotent."""

from collections.abc import Mapping
from dataclasses import dataclass, field

from roost.chassis.core import Event
from roost.coordinator.core.external_state import TaskInfo
from roost.coordinator.core.model.new_classes import NewClasses
from roost.coordinator.core.round.fit.state import Checkpoint
from roost.protocol.round.fit_progress import FitStatus
from roost.protocol.round.fit_sums import FitSumStart
from roost.wire.blob import Manifest
from roost.wire.message import AnyJson
from roost.wire.requester import Requester


@dataclass(frozen=True, slots=True)
class FitEffect:
    """A step of one round's fit."""

    round_id: str

    @property
    def lane(self) -> str:
        """The effect queue to run in: one per fit, so that its steps run in order."""
        return f"fit/{self.round_id}"


@dataclass(frozen=True, slots=True)
class StartFit(FitEffect):
    """Create a fit's first checkpoint. Results in `FitAdvanced` or `FitStepFailed`.

    Attributes:
        last_fit_uri: The version whose objective and constraints the fit inherits; None if the
            model has not been fitted.
    """

    step_id: str
    model_uri: str
    hyperparams: Mapping[str, AnyJson]
    last_fit_uri: str | None = None


@dataclass(frozen=True, slots=True)
class LaunchSum(FitEffect):
    """Add the checkpoint's query to a request, and send it. Results in `SumLaunched`."""

    request: FitSumStart
    checkpoint: str
    is_full: bool
    requester: Requester | None = None


@dataclass(frozen=True, slots=True)
class FetchAnswer(FitEffect):
    """Download a large total, or a device's large answer. Results in `AnswerArrived`."""

    sum_id: str
    sender: str
    manifest: Manifest


@dataclass(frozen=True, slots=True)
class AdvanceFit(FitEffect):
    """Apply the sum of some spooled answers. Results in `FitAdvanced` or `FitStepFailed`."""

    step_id: str
    checkpoint: Checkpoint
    answers: tuple[str, ...]

    ahead = True


@dataclass(frozen=True, slots=True)
class WithdrawQuery(FitEffect):
    """Remove a fit's large query from the broker. One that is left by a restart expires."""


@dataclass(frozen=True, slots=True)
class BuildTreeModel(FitEffect):
    """Cache a finished fit's model. Results in `AggregationSucceeded` or `AggregationFailed`."""

    checkpoint: Checkpoint


FIT_EFFECTS = (StartFit, LaunchSum, FetchAnswer, AdvanceFit, WithdrawQuery, BuildTreeModel)


@dataclass(frozen=True, slots=True)
class FitEvent(Event):
    """An event about one attempt at a sum, or about a fit's start, which has an id of that form."""

    sum_id: str


@dataclass(frozen=True, slots=True)
class FitAdvanced(FitEvent):
    """A new checkpoint is in the spool. The last one names the base model's new classes."""

    checkpoint: Checkpoint
    status: FitStatus
    new_classes: NewClasses = field(default_factory=NewClasses)


@dataclass(frozen=True, slots=True)
class FitStepFailed(FitEvent):
    """An effect of a fit failed. With `can_restart`, a fresh fit may succeed."""

    detail: str
    can_restart: bool = False


@dataclass(frozen=True, slots=True)
class SumLaunched(FitEvent):
    """The broker accepted a sum's request, whose bytes have this digest."""

    sha256: str


@dataclass(frozen=True, slots=True)
class SumFailed(FitEvent):
    """An attempt failed for a reason that may pass."""

    detail: str


@dataclass(frozen=True, slots=True)
class SumTaskChanged(FitEvent):
    """A device's task for a sum changed its state."""

    device: str
    task: TaskInfo


@dataclass(frozen=True, slots=True)
class AnswerOffered(FitEvent):
    """The manifest of a large total or answer arrived."""

    sender: str
    manifest: Manifest


@dataclass(frozen=True, slots=True)
class AnswerArrived(FitEvent):
    """A total, or a device's own histograms, of `size` bytes was spooled."""

    sender: str
    spool: str
    size: int
