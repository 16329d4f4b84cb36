"""A graph model that stays loaded in the guest between predictions."""

from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from contextvars import ContextVar
from functools import cached_property
from typing import Any, Final

from numpy.typing import NDArray
from roost.datasets import ModelInput
from roost.modeling.local_guest import GuestCall, open_local_guest
from roost.protocol.round.formats.model import Model


class LoadedGraph:
    """A graph model and the guest that runs it, which starts with the first prediction."""

    def __init__(self, model: Model) -> None:
        self.model = model
        self._stack = ExitStack()
        self._call: GuestCall | None = None

    @cached_property
    def input(self) -> ModelInput:
        """The model's description of its input."""
        return ModelInput.from_metadata(self.model.metadata)

    @contextmanager
    def in_use(self) -> Iterator[None]:
        """Use this guest for the block's predictions with the model."""
        token = _CURRENT.set(self)
        try:
            yield
        finally:
            _CURRENT.reset(token)

    def predict(self, x: NDArray[Any], top: int) -> bytes:
        """Return the guest's predictions with `top` classes each, or its raw outputs for 0."""
        try:
            if self._call is not None:
                return self._call({"predict": x}, "predict_again", [top])["predictions"]
            guest = open_local_guest(self.model, ["predict", str(top or "raw")], {})
            self._call = self._stack.enter_context(guest)
            return self._call({"predict": x}, "_start", ())["predictions"]
        except BaseException:
            self.close()  # The guest has exited.
            raise

    def close(self) -> None:
        """Unload the model."""
        self._call = None
        self._stack.close()


_CURRENT: Final[ContextVar[LoadedGraph | None]] = ContextVar("loaded_graph", default=None)


def _find_loaded(model: Model) -> LoadedGraph:
    current = _CURRENT.get()
    return current if current is not None and current.model is model else LoadedGraph(model)


def input_of(model: Model) -> ModelInput:
    """Return a graph model's description of its input."""
    return _find_loaded(model).input


def run_prediction(model: Model, x: NDArray[Any], top: int) -> bytes:
    """Predict with the guest that is in use for the model, or else with a temporary one."""
    graph = _find_loaded(model)
    predictions = graph.predict(x, top)
    if graph is not _CURRENT.get():
        graph.close()
    return predictions
