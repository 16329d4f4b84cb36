"""Graph models: safetensors files whose metadata holds the network (rule GUEST-080)."""

import json
from collections.abc import Mapping
from typing import Any, Final

from roost.client.errors import UsageError
from roost.client.modeling.torch_graph.converted import ConvertedModel
from roost.protocol.round.model import Model, ModelFormat
from roost.protocol.round.non_trainable import NON_TRAINABLE, encode_names

GRAPH: Final = "graph"
"""The `architecture` of a graph model, and the metadata key of its graph."""


def graph_model(converted: ConvertedModel) -> Model:
    """Return the model file for a converted module."""
    metadata = {
        "architecture": GRAPH,
        GRAPH: converted.graph,
        NON_TRAINABLE: encode_names(frozenset(converted.tensors) - set(converted.trained)),
    }
    return Model(ModelFormat.SAFETENSORS, converted.tensors, metadata)


def check_graph_allows_dp(metadata: Mapping[str, Any], model_uri: str) -> None:
    """Check that DP-SGD can train a graph model.

    Raises:
        UsageError: If the model has batch normalization.
    """
    try:
        operators = [node["op"] for node in json.loads(metadata[GRAPH])["nodes"]]
    except (KeyError, TypeError, ValueError, RecursionError):
        return  # The guest reports a malformed graph, before it spends any budget.
    if "batch_norm" in operators:
        raise UsageError(
            f"differential privacy cannot train {model_uri}: its batch normalization mixes the "
            "samples of a batch. Use nn.GroupNorm or nn.LayerNorm instead, and convert it again"
        )
