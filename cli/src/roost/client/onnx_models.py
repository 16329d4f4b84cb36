"""A model as ONNX, with all that Roost does before and after the network."""

from collections.abc import Sequence

from roost.client.guest_models import Layer, layers_of
from roost.client.onnx_file import Graph, Type
from roost.client.predicting import schema_of
from roost.protocol.round.model import Model
from roost.tables import Input, Output
from roost.tables.words import Known


def as_onnx(model: Model, name: str) -> bytes:
    """Return a model that Roost's training guest trains as an ONNX file.

    One for tables takes each column under its name, as the table has it, and gives `predicted
    COLUMN`, with classes also `probabilities`. Others take `inputs`, and give `scores` and
    `probabilities`.

    Raises:
        RoostError: it is a script's model, whose network only the script knows.
    """
    layers, graph = layers_of(model), Graph()
    if "schema" not in model.metadata:
        scores = _network(graph, graph.input("inputs", Type.FLOAT, layers[0].inputs), layers)
        width = layers[-1].outputs
        shares = graph.run("Softmax", scores, axis=1) if width > 1 else graph.run("Sigmoid", scores)
        graph.output("scores", scores, Type.FLOAT, width)
        graph.output("probabilities", shares, Type.FLOAT, width)
        return graph.file(name, {})
    schema = schema_of(model)
    columns = [
        graph.input(each.name, Type.STRING if each.kind == "words" else Type.DOUBLE)
        for each in schema.inputs
    ]
    encoded = [_encoded(graph, *each) for each in zip(columns, schema.inputs, strict=True)]
    _answer(graph, _network(graph, graph.run("Concat", *encoded, axis=1), layers), schema.output)
    return graph.file(name, {"schema": schema.to_json()})


def _encoded(graph: Graph, column: str, wanted: Input) -> str:
    """A column as the network takes it; large numbers such as times are scaled as float64."""
    values = graph.run("Unsqueeze", column, graph.constant([1], Type.INT64))
    if wanted.kind == "words":
        if not wanted.words:
            return graph.run("Cast", graph.run("Equal", values, graph.texts(())), to=Type.FLOAT)
        matches = [graph.matches(values, pattern) for pattern in Known(wanted.words).patterns()]
        return graph.run("Cast", graph.run("Concat", *matches, axis=1), to=Type.FLOAT)
    centred = graph.run("Sub", values, graph.constant(wanted.mean, Type.DOUBLE))
    scaled = graph.run("Div", centred, graph.constant(wanted.scale, Type.DOUBLE))
    single = graph.run("Cast", scaled, to=Type.FLOAT)
    return graph.run("Where", graph.run("IsNaN", single), graph.constant(0, Type.FLOAT), single)


def _network(graph: Graph, values: str, layers: Sequence[Layer]) -> str:
    for at, layer in enumerate(layers):
        weight, bias = (graph.constant(each, Type.FLOAT) for each in layer)
        values = graph.run(
            "Gemm", graph.run("Relu", values) if at else values, weight, bias, transB=1
        )
    return values


def _answer(graph: Graph, scores: str, output: Output) -> None:
    name = f"predicted {output.name}"
    if output.classes:
        place = graph.run("ArgMax", scores, axis=1, keepdims=0)
        graph.output(name, graph.run("Gather", graph.texts(output.classes), place), Type.STRING)
        shares = graph.run("Softmax", scores, axis=1)
        graph.output("probabilities", shares, Type.FLOAT, len(output.classes))
        return
    flat = graph.run("Squeeze", scores, graph.constant([1], Type.INT64))
    wide = graph.run("Cast", flat, to=Type.DOUBLE)
    scaled = graph.run("Mul", wide, graph.constant(output.scale, Type.DOUBLE))
    graph.output(
        name, graph.run("Add", scaled, graph.constant(output.mean, Type.DOUBLE)), Type.DOUBLE
    )
