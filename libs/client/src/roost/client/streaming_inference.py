"""Streaming inference: predicting one row at a time with a model's newest version."""

from roost.client.errors import UsageError
from roost.client.models import find_version
from roost.client.mqtt.connection import BrokerConnection, decode_received
from roost.client.trainable_models import open_for_inference
from roost.modeling.inference import predict_record, require_schema
from roost.modeling.loaded_graph import LoadedGraph
from roost.modeling.runtimes.registry import runtime_of
from roost.modeling.sample_inference import predict_sample
from roost.protocol.round.messages import ModelIndex
from roost.protocol.round.topics import MODEL_INDEX
from roost.tables import TableError
from roost.wire.json import InvalidJsonError, read_json


class LatestModelPredictor:
    """A predictor that follows the newest version of a tabular or graph model."""

    def __init__(
        self, wire: BrokerConnection, name: str, timeout_s: float, which: str = "latest"
    ) -> None:
        """Download the version `which`. Only `latest` follows the model index afterwards.

        Raises:
            NotFound: If there is no such model.
            UsageError: If it is neither a tabular nor a graph model, or has untrained trees.
        """
        self._wire, self._timeout_s = wire, timeout_s
        self._name, self._which = name, which
        self._graph: LoadedGraph | None = None
        self._fetch(is_first=True)
        if which == "latest":
            wire.subscribe(MODEL_INDEX.template)

    def close(self) -> None:
        """Unload the model."""
        if self._graph is not None:
            self._graph.close()

    def _fetch(self, *, is_first: bool = False) -> None:
        self.close()
        version = find_version(self._wire, self._name, self._which)
        model = open_for_inference(self._wire, version, self._timeout_s)
        runtime = runtime_of(model)
        try:
            runtime.check_trained(model)
        except UsageError:
            if is_first or self._graph is not None:
                raise
            return  # The current version continues until training publishes the next one.
        self._version, self._model = version, model
        self._graph = LoadedGraph(model) if runtime.model_type.takes_samples else None
        if self._graph is None:
            require_schema(self._model)

    def predict_line(self, line: str) -> dict[str, object]:
        """Parse a JSON line as a row and return it with the prediction or an `error` field."""
        while (received := self._wire.next(0.0)) is not None:
            index = decode_received(MODEL_INDEX, received, ModelIndex)
            if self._which == "latest" and index is not None and self._name in index.models:
                newest = index.models[self._name].latest
                if newest != self._version.version:
                    self._fetch()
        try:
            row = read_json(line.encode())
        except InvalidJsonError as error:
            return {"error": f"invalid JSON: {error}", "line": line.strip()[:200]}
        if not isinstance(row, dict):
            return {
                "error": "expected a JSON object with a value for each column",
                "line": line[:200],
            }
        echo = {key: value for key, value in row.items() if key != "image" or not self._graph}
        try:
            if self._graph:
                with self._graph.in_use():
                    prediction = predict_sample(self._model, row)
                return {**echo, "prediction": prediction, "model": self._version.topic}
            return {**predict_record(self._model, row), "model": self._version.topic}
        except (TableError, UsageError) as error:
            return {**echo, "error": str(error)}
