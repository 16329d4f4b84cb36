"""The list of model types, and the lookup of a model's or a request's type."""

from typing import Final

from roost.protocol.round.messages import ExperimentState, ModelVersion
from roost.protocol.round.model_types.base import Fields, ModelType
from roost.protocol.round.model_types.detector import DETECTOR
from roost.protocol.round.model_types.graph import GRAPH
from roost.protocol.round.model_types.mlp import MLP
from roost.protocol.round.model_types.trees import TREES

MODEL_TYPES: Final[list[ModelType]] = [MLP, TREES, GRAPH, DETECTOR]
DEFAULT_ARCHITECTURE: Final = MLP.name
"""The type of a new table model if the user chooses none."""
_UNKNOWN: Final = ModelType()


def find_model_type(architecture: object) -> ModelType:
    """Return the type with a name, as a model's metadata or a request's `architecture` gives it.

    None or an unknown name gives the plain `ModelType`, which declares no rules. A complete
    request names only a fitted type, because the coordinator runs all other rounds alike.
    """
    return next((known for known in MODEL_TYPES if known.name == architecture), _UNKNOWN)


def type_of_version(version: ModelVersion | None) -> ModelType:
    """Return the type of a stored version. None, for a missing version, has no rules."""
    return find_model_type(version and version.architecture)


def table_architectures() -> list[str]:
    """Return the names that `--arch` accepts for a table."""
    return [model_type.name for model_type in MODEL_TYPES if model_type.is_table_choice]


def describe_round_progress(state: ExperimentState) -> str | None:
    """Describe the progress within an experiment's round; None if only rounds are counted."""
    return next(filter(None, (known.describe_progress(state) for known in MODEL_TYPES)), None)


def find_base_conflict(base: ModelVersion | None, fields: Fields) -> str | None:
    """Return why a request conflicts with its base version's type, or None (COMPAT-006).

    The conflicts of a fitted type concern only its fits, and not, for example, an evaluation.
    """
    model_type = type_of_version(base)
    return None if model_type.is_fitted else model_type.find_conflict(fields)
