"""A stored model as the script sees it: views of the file's tensors under the script's names."""

from collections.abc import Container, Iterable
from dataclasses import dataclass, field

from roost.train.frameworks.model import Model
from roost.train.weights.tensors import Tensor, Views


@dataclass(frozen=True)
class BaseModel:
    """The model that a round starts from. Its values stay in the file.

    Attributes:
        tensors: The tensors to load, by the script's names.
        stored: All tensors, by their names in the file.
        stored_names: The name in the file of each tensor in ``tensors``.
    """

    tensors: Views = field(default_factory=dict)
    stored: Views = field(default_factory=dict)
    stored_names: dict[str, str] = field(default_factory=dict)

    @classmethod
    def match(cls, stored: Views, model: Model) -> "BaseModel":
        """Match the names of stored tensors to those of the script's model."""
        matches = model.match_names(stored)
        names = {own: name for name in stored if (own := matches.get(name, name)) is not None}
        return cls({own: stored[name] for own, name in names.items()}, stored, names)

    def without(self, unused: Container[str]) -> "BaseModel":
        """Return the model with some of the script's tensors passed through unchanged."""
        names = {own: name for own, name in self.stored_names.items() if own not in unused}
        return BaseModel({own: self.tensors[own] for own in names}, self.stored, names)

    def to_stored(self, tensors: Views) -> dict[str, Tensor]:
        """Return the script's tensors under the file's names, plus the file's unused tensors."""
        return {**self.stored, **{self.stored_names[name]: new for name, new in tensors.items()}}

    def stored_non_trainable(self, names: Iterable[str]) -> set[str]:
        """Return the file's names for non-trainable tensors, plus those of its unused tensors."""
        unused = self.stored.keys() - self.stored_names.values()
        return unused | {self.stored_names[name] for name in names}
