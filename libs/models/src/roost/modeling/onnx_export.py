"""Exporting a model to ONNX, including Roost's preprocessing and postprocessing."""

from collections.abc import Sequence
from dataclasses import replace

import numpy as np
from roost.chassis.user_errors import UsageError
from roost.modeling.export_options import ExportOptions
from roost.modeling.inference import require_schema
from roost.modeling.log_link import add_onnx_amounts
from roost.modeling.onnx_writer import ElementType, Graph
from roost.modeling.runtimes.registry import RUNTIMES, runtime_of
from roost.modeling.table_metadata import read_decision_rule
from roost.modeling.tree_onnx import add_category_codes
from roost.protocol.round.formats.model import Model
from roost.tables import InputColumn, Schema
from roost.tables.decision_rule import DecisionRule
from roost.tables.parsing.categories import CategoryLookup


def export_model(
    model: Model, name: str, file_format: str, options: ExportOptions | None = None
) -> bytes:
    """Convert a model to ONNX, or to a file format of its type's own.

    Raises:
        RoostError: If the model's type cannot be exported in that format.
    """
    options = options or ExportOptions()
    if file_format == "onnx" and (options.positive is not None or options.plain_names):
        raise UsageError(
            "an ONNX file gives every class's probability and accepts all column names; omit "
            "--positive and --plain-names"
        )
    if file_format == "onnx" and options.background is not None:
        raise UsageError(
            "an ONNX file has no covers or gains; omit --background-data, or export boosted "
            "trees with --format xgboost"
        )
    if exporter := runtime_of(model).exporters.get(file_format):
        return exporter(model, name, options)
    if file_format != "onnx":
        titles = " or ".join(r.model_type.title for r in RUNTIMES if file_format in r.exporters)
        raise UsageError(f"only {titles} can be exported as {file_format}; use --format onnx")
    return export_onnx(model, name)


def export_onnx(model: Model, name: str) -> bytes:
    """Convert a model that the built-in guests can train to an ONNX file.

    A tabular model takes each raw column as a named input and outputs `predicted COLUMN`, plus
    `probabilities` for a classifier, whose stored threshold it obeys. Other models take `inputs`
    and output `scores` and `probabilities`. A row that lacks a required input has NaN as its
    numbers, and an empty class.

    Raises:
        RoostError: If the model belongs to a script, which alone defines its architecture.
    """
    runtime, graph = runtime_of(model), Graph()
    sizes = runtime.layer_sizes(model)
    if sizes and "schema" not in model.metadata:
        vectors, width = graph.input("inputs", ElementType.FLOAT, sizes[0]), sizes[-1]
        scores = runtime.add_onnx_scores(graph, vectors, model)
        probabilities = (
            graph.add_operator("Softmax", scores, axis=1)
            if width > 1
            else graph.add_operator("Sigmoid", scores)
        )
        graph.output("scores", scores, ElementType.FLOAT, width)
        graph.output("probabilities", probabilities, ElementType.FLOAT, width)
        return graph.serialize(name, {})
    schema = require_schema(model)
    columns = [
        graph.input(
            column.name, ElementType.STRING if column.kind == "words" else ElementType.DOUBLE
        )
        for column in schema.inputs
    ]
    encoded = [_encode_column(graph, *pair) for pair in zip(columns, schema.inputs, strict=True)]
    rule = read_decision_rule(model)
    inputs = graph.add_operator("Concat", *encoded, axis=1)
    scores = runtime.add_onnx_scores(graph, inputs, model)
    exposures = columns[schema.inputs.index(schema.exposure)] if schema.exposure else None
    output = runtime.onnx_output(schema.output)
    _add_outputs(graph, scores, replace(schema, output=output), rule, exposures)
    metadata = {"schema": schema.to_json()}
    return graph.serialize(name, rule.store_in(metadata) if rule else metadata)


def _encode_column(graph: Graph, column: str, wanted: InputColumn) -> str:
    """Encode a column as network input, scaling in float64 to preserve values like timestamps."""
    values = graph.add_operator("Unsqueeze", column, graph.constant([1], ElementType.INT64))
    if wanted.kind == "words":
        one_hot = _one_hot(graph, values, wanted.words, wanted.yes_no)
        if wanted.is_raw:
            return add_category_codes(graph, one_hot, len(wanted.words))
        if not (wanted.required and wanted.words):
            return one_hot
        ones = graph.constant(np.ones((wanted.width, 1)), ElementType.FLOAT)
        # Without a match, this divides 0 by 0.
        return graph.add_operator("Div", one_hot, graph.add_operator("MatMul", one_hot, ones))
    if wanted.is_raw:
        return graph.add_operator("Cast", values, to=ElementType.FLOAT)
    centred = graph.add_operator("Sub", values, graph.constant(wanted.mean, ElementType.DOUBLE))
    scaled = graph.add_operator("Div", centred, graph.constant(wanted.scale, ElementType.DOUBLE))
    single = graph.add_operator("Cast", scaled, to=ElementType.FLOAT)
    if wanted.required:
        return single
    return graph.add_operator(
        "Where", graph.add_operator("IsNaN", single), graph.constant(0, ElementType.FLOAT), single
    )


def _one_hot(graph: Graph, values: str, words: Sequence[str], yes_no: Sequence[str]) -> str:
    if words:
        patterns = CategoryLookup(words, yes_no).patterns()
        matches = [graph.add_regex_match(values, pattern) for pattern in patterns]
        is_match = graph.add_operator("Concat", *matches, axis=1)
    else:
        is_match = graph.add_operator("Equal", values, graph.string_constant(()))
    return graph.add_operator("Cast", is_match, to=ElementType.FLOAT)


def _apply_threshold(graph: Graph, scores: str, probabilities: str, rule: DecisionRule) -> str:
    """Make the positive class's score the highest from the threshold on, and else the lowest."""
    if rule.threshold is None:
        return scores
    wide = graph.add_operator("Cast", probabilities, to=ElementType.DOUBLE)
    is_below = graph.add_operator("Less", wide, graph.constant(rule.threshold, ElementType.DOUBLE))
    is_positive = np.arange(len(rule.classes)) == rule.index
    shifts = (
        graph.constant(np.where(is_positive, shift, 0.0), ElementType.FLOAT)
        for shift in (-np.inf, np.inf)
    )
    return graph.add_operator("Add", scores, graph.add_operator("Where", is_below, *shifts))


def _add_outputs(
    graph: Graph, scores: str, schema: Schema, rule: DecisionRule | None, exposures: str | None
) -> None:
    output = schema.output
    name = f"predicted {output.name}"
    if rule is not None:
        probabilities = graph.add_operator("Softmax", scores, axis=1)
        ranked = _apply_threshold(graph, scores, probabilities, rule)
        class_index = graph.add_operator("ArgMax", ranked, axis=1, keepdims=0)
        classes = graph.add_operator("Gather", graph.string_constant(output.classes), class_index)
        if any(column.required for column in schema.inputs):
            is_nan = graph.add_operator("IsNaN", scores)
            probabilities = graph.add_operator("Where", is_nan, scores, probabilities)
            first = graph.constant(0, ElementType.INT64)
            has_failed = graph.add_operator("Gather", is_nan, first, axis=1)
            classes = graph.add_operator("Where", has_failed, graph.string_constant([""]), classes)
        graph.output(name, classes, ElementType.STRING)
        graph.output("probabilities", probabilities, ElementType.FLOAT, len(output.classes))
        return
    flat = graph.add_operator("Squeeze", scores, graph.constant([1], ElementType.INT64))
    wide = graph.add_operator("Cast", flat, to=ElementType.DOUBLE)
    if output.link is not None:
        graph.output(name, add_onnx_amounts(graph, wide, exposures), ElementType.DOUBLE)
        return
    scaled = graph.add_operator("Mul", wide, graph.constant(output.scale, ElementType.DOUBLE))
    graph.output(
        name,
        graph.add_operator("Add", scaled, graph.constant(output.mean, ElementType.DOUBLE)),
        ElementType.DOUBLE,
    )
