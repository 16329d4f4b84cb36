"""Graph models: safetensors files whose metadata holds the network (rule GUEST-080)."""

import json
from collections.abc import Mapping
from typing import Any, Final

import numpy as np
from roost.chassis.user_errors import UsageError
from roost.datasets.model_input import EMBEDDING_ROWS_KEY, OUTPUT_SHAPE_KEY
from roost.modeling.torch_graph.converted import ConvertedModel
from roost.protocol.round.formats.model import Model, ModelFormat
from roost.protocol.round.formats.non_trainable import FROZEN, NON_TRAINABLE, encode_names

GRAPH: Final = "graph"
"""The `architecture` of a graph model, and the metadata key of its graph."""


def graph_model(converted: ConvertedModel) -> Model:
    """Return the model file for a converted module."""
    metadata = {
        "architecture": GRAPH,
        GRAPH: converted.graph,
        NON_TRAINABLE: encode_names(frozenset(converted.tensors) - set(converted.trained)),
        OUTPUT_SHAPE_KEY: json.dumps(converted.output_shape),
    }
    if frozen := _frozen_tensors(converted):
        metadata[FROZEN] = encode_names(frozen)
    if rows := _embedding_rows(converted):
        metadata[EMBEDDING_ROWS_KEY] = str(rows)
    tensors = dict(converted.tensors)
    for name in frozen:
        # Aggregation turns -0.0 into 0.0, after which devices would download the tensors again.
        if np.signbit(tensors[name][tensors[name] == 0]).any():
            tensors[name] = np.asarray(tensors[name] + np.float32(0))
    return Model(ModelFormat.SAFETENSORS, tensors, metadata)


def _frozen_tensors(converted: ConvertedModel) -> set[str]:
    """Return the tensors that are neither trained nor running statistics (rule GUEST-081)."""
    nodes = json.loads(converted.graph)["nodes"]
    changing = {node["name"] for node in nodes if node.get("trained")}
    for node in nodes:
        if node["op"] == "batch_norm":
            changing.update(nodes[index]["name"] for index in node["in"][3:])
    return set(converted.tensors) - changing


def _embedding_rows(converted: ConvertedModel) -> int:
    """Return the size of the smallest embedding that the input's tokens index, or 0 for none."""
    graph = json.loads(converted.graph)
    nodes, tokens, sizes = graph["nodes"], {0}, []
    for index, node in enumerate(nodes if graph["input"] == "token" else ()):
        if node["op"] in ("reshape", "take", "cat") and tokens & {*node["in"]}:
            tokens.add(index)
        elif node["op"] == "lookup" and node["in"][1] in tokens:
            table = nodes[node["in"][0]]
            if table["op"] == "tensor":
                sizes.append(converted.tensors[table["name"]].shape[node["axis"]])
    return int(min(sizes, default=0))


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
