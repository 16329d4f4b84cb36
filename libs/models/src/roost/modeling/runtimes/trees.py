"""Creating, running and exporting gradient-boosted trees."""

from collections.abc import Sequence
from dataclasses import replace
from types import MappingProxyType

import numpy as np
from numpy.typing import NDArray
from roost.boosting.errors import BoostingError
from roost.boosting.layout import read_layout
from roost.boosting.model import TreeModel, is_tree_model
from roost.chassis.user_errors import UsageError
from roost.modeling.onnx_writer import Graph
from roost.modeling.runtimes.base import Floats, ModelRuntime
from roost.modeling.table_metadata import read_schema
from roost.modeling.tree_models import read_trained_trees, read_trees
from roost.modeling.tree_onnx import add_trees
from roost.modeling.xgboost_export import export_xgboost
from roost.protocol.round.formats.model import Model, Tensors
from roost.protocol.round.model_types.trees import TREES
from roost.tables import OutputColumn, Schema
from roost.tables.series_rows import is_anomaly_label


class TreeRuntime(ModelRuntime):
    """The operations on boosted trees, which take their inputs unscaled."""

    model_type = TREES
    exporters = MappingProxyType(
        {"xgboost": lambda model, _, options: export_xgboost(model, options)}
    )
    format_suffixes = MappingProxyType({"xgboost": ".json"})

    def recognizes(self, model: Model) -> bool:
        """Return whether a model has the tensors of trees, whatever its metadata says."""
        return is_tree_model(model.tensors)

    def init_tensors(self, schema: Schema, hidden: Sequence[int], seed: int) -> Tensors:
        """Create a model without splits."""
        if is_anomaly_label(schema.output.name):
            raise UsageError(
                "boosted trees need a label, which anomaly detection lacks; omit --arch"
            )
        try:
            outputs = read_layout(schema.to_json()).outputs
        except BoostingError as error:
            raise UsageError(str(error)) from None
        return TreeModel.untrained(len(schema.inputs), outputs).to_tensors()

    def adapt_schema(self, schema: Schema) -> Schema:
        """Return the schema with raw numbers, and an index for each category."""
        return schema.for_trees()

    def check_trained(self, model: Model) -> None:
        """Raise `UsageError` for version 0, or a version that adds a class."""
        read_trained_trees(model, read_schema(model))

    def score_rows(self, model: Model, x: NDArray[np.float64]) -> Floats:
        """Return what a table's MLP would. A row that is all infinite gets NaN."""
        schema = read_schema(model)
        with np.errstate(over="ignore"):
            scores = read_trained_trees(model, schema).margins(x)
        output = schema.output
        if not output.classes:
            scores = (scores - output.mean) / output.scale
        elif scores.shape[1] < len(output.classes):
            scores = np.hstack([np.zeros_like(scores), scores])
        scores[np.isinf(x).all(axis=1)] = np.nan
        return scores

    def add_onnx_scores(self, graph: Graph, inputs: str, model: Model) -> str:
        """Add a tree ensemble, whose margins are the scores."""
        schema = read_schema(model)
        return add_trees(graph, inputs, read_trained_trees(model, schema), schema.sizes[1])

    def onnx_output(self, output: OutputColumn) -> OutputColumn:
        """Return the label without scaling, because margins are already in its unit."""
        return replace(output, mean=0.0, scale=1.0)

    def feature_importance(self, model: Model) -> dict[str, float]:
        """Return each column's share of the total gain of the splits, largest first."""
        schema = read_schema(model)
        shares = zip(schema.inputs, read_trees(model, schema).importance.tolist(), strict=True)
        ranked = sorted(shares, key=lambda pair: -pair[1])
        return {column.name: share for column, share in ranked if not column.is_exposure}
