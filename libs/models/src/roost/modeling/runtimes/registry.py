"""The list of model runtimes, and the lookup of the runtime for a stored or a new model."""

from typing import Final

from roost.modeling.runtimes.base import ModelRuntime
from roost.modeling.runtimes.detector import DetectorRuntime
from roost.modeling.runtimes.graph import GraphRuntime
from roost.modeling.runtimes.mlp import MlpRuntime
from roost.modeling.runtimes.trees import TreeRuntime
from roost.protocol.round.formats.model import Model
from roost.tables import Schema

_DEFAULT: Final = MlpRuntime()
RUNTIMES: Final[list[ModelRuntime]] = [TreeRuntime(), GraphRuntime(), DetectorRuntime(), _DEFAULT]
"""One runtime for each of `roost.protocol.round.model_types.registry.MODEL_TYPES`."""


def runtime_of(model: Model) -> ModelRuntime:
    """Return a model's runtime. The MLP's also runs a linear model, and rejects a script's."""
    return next((runtime for runtime in RUNTIMES if runtime.recognizes(model)), _DEFAULT)


def choose_runtime(architecture: str, schema: Schema) -> ModelRuntime:
    """Return the runtime of a new table model, given the name of a registered type.

    The default type gives way to one that claims the schema, such as the anomaly detector.
    """
    (named,) = (runtime for runtime in RUNTIMES if runtime.model_type.name == architecture)
    claimants = (runtime for runtime in RUNTIMES if named is _DEFAULT and runtime.claims(schema))
    return next(claimants, named)
