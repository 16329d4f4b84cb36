"""The interface that every model type implements."""

from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass
from types import MappingProxyType
from typing import Any, Final, TypeAlias

from roost.protocol.round.feature_compatibility import (
    Feature,
    Features,
    RoundOption,
    request_features,
    request_options,
)
from roost.protocol.round.messages import ExperimentStart, ExperimentState, RecipePart, UpdateType
from roost.protocol.task.presence import Presence

Fields: TypeAlias = Mapping[str, Any]
"""The fields of a round or experiment request. They may be incomplete, and need not be valid."""
DEFAULT_ROUNDS: Final = 10


@dataclass(frozen=True, slots=True)
class TypeConflict:
    """Features and options that a model type cannot be combined with.

    Attributes:
        options: The features and options. Each one conflicts by itself.
        reason: Why they cannot be combined with the type.
        fix: The advice, if it is not to leave out the option.
    """

    options: tuple[Feature | RoundOption, ...]
    reason: str
    fix: str = ""


@dataclass(frozen=True, slots=True)
class ExtensionRules:
    """How a table model follows the devices' tables when those gain classes or categories.

    Attributes:
        surveyed_origins: The origins of a model's columns with which devices may be surveyed; see
            `roost.tables.model_extension.schema_origin`.
        scales_inputs: Whether the model standardizes its inputs, which retraining may rescale.
        gains_categories: Whether its categorical inputs can get new categories.
        untrained_tensors: Returns the tensors of an untrained model, given the numbers of inputs
            and classes. None if the model is dense layers, which a new class only widens.
        holds_moments: Whether its tensors are the moments of its inputs instead of weights. Its
            loss then depends on its scales.
    """

    surveyed_origins: frozenset[str]
    scales_inputs: bool = True
    gains_categories: bool = False
    untrained_tensors: Callable[[int, int], Mapping[str, Any]] | None = None
    holds_moments: bool = False


class ModelType:
    """A kind of model, such as an MLP or boosted trees. A subclass overrides what differs.

    This class itself is the type of a model about which Roost knows nothing, such as a script's:
    rounds aggregate its updates, and it declares no conflicts.

    Attributes:
        name: The `architecture` in the metadata of its models.
        title: Its name in messages and in the manual.
        origin: How a user gets such a model, for the manual.
        is_table_choice: Whether `--arch` can choose it for a table.
        has_dense_layers: Whether it is a stack of dense layers, whose sizes the user chooses.
        takes_samples: Whether it takes images, texts or other samples that its metadata describes
            (`roost.datasets.ModelInput`), instead of a table's rows. It then has its own tensor
            names and default hyperparameters.
        conflicts: What a request that trains it cannot use (COMPAT-006).
        notes: The manual's remarks on features that it supports only in part.
        extension: How its models follow the devices' tables; None if they cannot be extended.
        is_fitted: Whether a round is a fit, which the coordinator computes from secure sums without
            the base version's parameters. A request must name such a type in `architecture`.
        required_runtime: What a device must announce among its runtimes to train it, or None.
        supports_class_weight: Whether the training guest can weight its classes.
        describes_participants: Whether a version describes only the devices that trained it, so
            that a version without one of those devices must not replace it (EXP-076).
    """

    name = ""
    title = "a script's model"
    origin = ""
    is_table_choice = False
    has_dense_layers = False
    takes_samples = False
    conflicts: tuple[TypeConflict, ...] = ()
    notes: Mapping[Feature, str] = MappingProxyType({})
    extension: ExtensionRules | None = None
    is_fitted = False
    required_runtime: str | None = None
    supports_class_weight = True
    describes_participants = False

    @property
    def is_built_in(self) -> bool:
        """Whether the built-in guests and the SDK can run its models without a script."""
        return bool(self.name)

    @property
    def scales_inputs(self) -> bool:
        """Whether its models need the means and scales of their numeric inputs."""
        return self.extension is None or self.extension.scales_inputs

    def find_conflict(self, fields: Fields, extra: Features = frozenset()) -> str | None:
        """Return why a request cannot train this type, with the fix; None if it can.

        `extra` has the features that the fields do not show, such as tuning.
        """
        used = {*request_features(fields), *request_options(fields), *extra}
        for conflict in self.conflicts:
            for option in filter(used.__contains__, conflict.options):
                fix = conflict.fix or f"leave out {option.option}"
                return f"cannot combine {self.title} with {option.title}: {conflict.reason}; {fix}"
        return None

    def find_experiment_error(self, request: ExperimentStart) -> str | None:
        """Return why any complete experiment request misuses this type's own fields, or None."""
        return None

    def find_resume_error(self, request: ExperimentStart, completed: int, total: int) -> str | None:
        """Return why an experiment with `completed` rounds cannot run to `total`, or None."""
        return None

    def asks_for_secure_aggregation(self, fields: Fields) -> bool:
        """Return whether the user asked for secure aggregation, in either spelling."""
        return fields.get("update_type") == UpdateType.SUM or fields.get("sum_of") is not None

    def default_rounds(self, fields: Fields) -> int:
        """Return the number of rounds of an experiment that does not specify one."""
        return DEFAULT_ROUNDS

    def choose_recipe(
        self, fields: Fields, extra: Features = frozenset()
    ) -> frozenset[RecipePart] | None:
        """Return the parts of the type's training recipe that a request's options allow.

        None means that the request keeps the guest's or the model's fixed defaults. `extra` has the
        features that the fields do not show.
        """
        return None

    def evaluation_hyperparams(self, hyperparams: Mapping[str, Any]) -> Mapping[str, Any]:
        """Return the hyperparameters of an experiment that its evaluations receive."""
        return hyperparams

    def fixed_appendix_size(self, hyperparams: Mapping[str, Any]) -> int | None:
        """Return the number of values in a secure sum's appendix; None if earlier rounds decide."""
        return None

    def required_partners(
        self, request: ExperimentStart, dataset: str, terms: Presence
    ) -> list[str]:
        """Return the devices that an owner's terms require in every round of an experiment."""
        return []

    def find_owner_refusal(
        self, request: ExperimentStart, dataset: str, terms: Presence, devices: Collection[str]
    ) -> str | None:
        """Return why an owner's terms rule out training together with `devices`, or None."""
        return None

    def describe_start(self, base: str) -> str:
        """Describe what a new experiment does with the trained version `base`, as a predicate."""
        return f"continues {base}; use `--fresh` to start over"

    def describe_progress(self, state: ExperimentState) -> str | None:
        """Describe the progress within the current round; None if only rounds are counted."""
        return None
