"""The graph model: a network converted from PyTorch, whose metadata holds it (GUEST-080)."""

from types import MappingProxyType
from typing import Final

from roost.protocol.round.feature_compatibility import Feature
from roost.protocol.round.model_types.base import ModelType


class Graph(ModelType):
    """A network that the built-in guest interprets and trains by gradient descent."""

    name = "graph"
    title = "a converted PyTorch model"
    origin = "`roost model init --torch` or `--pretrained`"
    takes_samples = True
    notes = MappingProxyType({Feature.DP: "The network must not have batch normalization."})
    supports_class_weight = False


GRAPH: Final = Graph()
