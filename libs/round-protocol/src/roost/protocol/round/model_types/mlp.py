"""The multilayer perceptron (MLP), which is the default model for tables."""

from typing import Final

from roost.protocol.round.model_types.base import ExtensionRules, ModelType


class Mlp(ModelType):
    """Dense layers that the built-in guest trains by gradient descent."""

    name = "mlp"
    title = "an MLP"
    origin = "`--arch mlp`, the default for a table"
    is_table_choice = True
    has_dense_layers = True
    extension = ExtensionRules(surveyed_origins=frozenset({"plain"}))


MLP: Final = Mlp()
