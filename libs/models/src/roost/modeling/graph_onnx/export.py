"""Export of a graph model as an ONNX file."""

import json
from typing import Final

from roost.chassis.user_errors import RoostError
from roost.datasets.model_input import INPUT_KEY
from roost.datasets.pretrained_tokenizer import DEFINITION_KEY
from roost.modeling.graph_models import GRAPH
from roost.modeling.graph_onnx import elementwise, layers, views
from roost.modeling.graph_onnx.step import Step
from roost.modeling.graph_shapes import infer_shapes
from roost.modeling.onnx_writer import ElementType, Graph
from roost.protocol.round.formats.model import Model

TRANSLATIONS: Final = {**elementwise.TRANSLATIONS, **layers.TRANSLATIONS, **views.TRANSLATIONS}


def export_graph_onnx(model: Model, name: str) -> bytes:
    """Return an ONNX file that computes `outputs` from `inputs`, as the module does in evaluation.

    The file's metadata has the model's description of its input, and its tokenizer.

    Raises:
        RoostError: If the graph is invalid, or from a newer release.
    """
    try:
        graph = _translate(model)
    except (LookupError, TypeError, ValueError, ArithmeticError, RecursionError) as error:
        raise RoostError(
            f"cannot export the graph of {name} ({error!r}); upgrade Roost, or convert it again"
        ) from error
    keys = [key for key in (INPUT_KEY, DEFINITION_KEY) if key in model.metadata]
    return graph.serialize(name, {key: model.metadata[key] for key in keys})


def _translate(model: Model) -> Graph:
    source, graph = json.loads(model.metadata[GRAPH]), Graph()
    if source["version"] != 1:
        raise ValueError(f"unknown version {source['version']}")
    shapes = infer_shapes(source["nodes"], model.tensors, batch_size=1)
    kind = ElementType.INT64 if source["input"] == "token" else ElementType.FLOAT
    samples = graph.input("inputs", kind, *shapes[0][1:])
    batch_size = graph.add_operator("Shape", samples, end=1)
    values = [graph.add_operator("Cast", samples, to=ElementType.FLOAT)]
    for node in source["nodes"][1:]:
        if node["op"] == "tensor":
            values.append(graph.constant(model.tensors[node["name"]], ElementType.FLOAT))
            continue
        inputs = node.get("in", ())
        step = Step(graph, batch_size, node, [shapes[index] for index in inputs])
        values.append(TRANSLATIONS[node["op"]](step, *(values[index] for index in inputs)))
    graph.output("outputs", values[-1], ElementType.FLOAT, *shapes[-1][1:])
    return graph
