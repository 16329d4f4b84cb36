"""The library-independent model interface that a round uses."""

from abc import ABC, abstractmethod
from collections.abc import Callable, Collection
from contextlib import AbstractContextManager, nullcontext

from roost.train.diagnostics.unchanged_parameters import OTHER_MODEL_HINT, UnchangedDiagnosis
from roost.train.weights.model_files import Tensors
from roost.train.weights.tensors import Array, Tensor, Views, as_views, to_arrays


class Model(ABC):
    """A model as named arrays. Subclasses override the defaults where their library knows more."""

    @abstractmethod
    def tensors(self) -> dict[str, Array]:
        """Return all tensors by name; they may be views."""

    @abstractmethod
    def load(self, tensors: Tensors) -> None:
        """Load these tensors, cast to the model's dtypes; leave the others unchanged."""

    def views(self) -> dict[str, Tensor]:
        """Return all tensors by name, to be read in blocks."""
        return as_views(self.tensors())

    def assign(self, tensors: Views) -> None:
        """Load tensors like ``load``, reading them in blocks if the library allows it."""
        self.load(to_arrays(tensors))

    def match_names(self, stored: Collection[str]) -> dict[str, str | None]:  # noqa: ARG002 - some need it
        """Return this model's name for each stored tensor that it knows under another name.

        None marks a tensor that the model's library ignores when it loads a checkpoint.
        """
        return {}

    def metadata(self, *, is_complete: bool) -> dict[str, str]:  # noqa: ARG002 - some need it
        """Return library-specific metadata for version 0.

        Args:
            is_complete: Whether ``keep`` excludes no tensor from that version.
        """
        return {}

    def evaluation_context(self) -> AbstractContextManager[None]:
        """Return a context manager that undoes the side effects of an evaluation."""
        return nullcontext()

    def frozen(self) -> set[str]:
        """Return the names of the frozen parameters."""
        return set()

    def non_trainable(self) -> set[str]:
        """Return the names of the non-trainable tensors: running statistics and constants.

        An example is batch normalization's running variance. Strategies take their plain mean.
        """
        return set()

    def diagnose_unchanged(self, idle: list[str], *, is_whole: bool) -> UnchangedDiagnosis:  # noqa: ARG002 - some need it
        """Return the parameters that training probably left unchanged by mistake, and the cause.

        Args:
            idle: The names of all unchanged trainable parameters.
            is_whole: Whether every trainable parameter is unchanged.
        """
        return idle, OTHER_MODEL_HINT

    def tied(self) -> list[tuple[str, ...]]:
        """Return the names of each tied tensor, with the primary name first."""
        return []

    def fingerprint(self, ignored: Callable[[str], bool], known: str = "") -> str:  # noqa: ARG002 - some need it
        """Return a fingerprint of the frozen parameters, which must match on all devices.

        Args:
            ignored: Returns whether the named parameter may differ between devices.
            known: The fingerprint of the round's model, returned if it matches in an older format.

        Returns:
            The fingerprint, or an empty string if there are no such parameters.
        """
        return ""

    def classes(self) -> list[str]:
        """Return the class label of each output, in order; empty if unknown."""
        return []


class StreamingModel(Model):
    """A model that is read and loaded in blocks, without a copy of its parameters."""

    @abstractmethod
    def views(self) -> dict[str, Tensor]:
        """Return all tensors by name, to be read in blocks."""

    @abstractmethod
    def assign(self, tensors: Views) -> None:
        """Load these tensors, cast to the model's dtypes; leave the others unchanged."""

    def tensors(self) -> dict[str, Array]:
        """Return all tensors as arrays, which may be views; BF16 becomes float32."""
        return to_arrays(self.views())

    def load(self, tensors: Tensors) -> None:
        """Load these arrays, cast to the model's dtypes; leave the other tensors unchanged."""
        self.assign(as_views(tensors))
