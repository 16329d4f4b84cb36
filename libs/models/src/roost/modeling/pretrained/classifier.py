"""A classifier that consists of a pretrained backbone and a linear head."""

from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any, Final, Self

import torch
from roost.chassis.user_errors import UsageError
from roost.modeling.example_input import Example
from roost.modeling.hugging_face import require_package
from roost.wire.name_lists import quote_names
from torch import nn

_FEATURE_NORM: Final = 5.0
"""The length of a new head's input, with which one learning rate suits every backbone."""


@dataclass(frozen=True)
class Backbone:
    """A loaded model and its preprocessing.

    Attributes:
        module: The model.
        run: Calls the module on a batch of stored samples.
        example: A batch, and how devices prepare their data.
        has_head: Whether `run` returns class scores rather than features.
        missing: The names of the weights that the checkpoint lacks, which are random.
    """

    module: nn.Module
    run: Callable[[Any, torch.Tensor], torch.Tensor]
    example: Example
    has_head: bool
    missing: set[str] = field(default_factory=set)


class Classifier(nn.Module):  # type: ignore[misc]  # mypy skips torch
    """A frozen backbone that stays in evaluation mode, and a trainable head.

    Args:
        source: The model, whose module is modified.
        class_count: The number of outputs of a new head; 0 keeps the model's own.
        lora: The rank of the backbone's adapters; None for no adapters.
    """

    def __init__(self, source: Backbone, class_count: int, lora: int | None) -> None:
        super().__init__()
        self.backbone = source.module.eval().requires_grad_(requires_grad=False)
        self._run, self._has_new_head = source.run, class_count > 0
        batch = torch.tensor(source.example.batch)
        head = _remove_head(source, batch) if source.has_head else None
        used = self.backbone.state_dict().keys() if class_count else source.missing
        if missing := sorted(source.missing & used):
            raise UsageError(
                f"the checkpoint lacks the weights {quote_names(missing)}; "
                + ("save the complete model" if class_count else "add a new head with --classes")
            )
        if class_count or head is None:
            head = nn.Linear(source.run(self.backbone, batch).shape[1], class_count)
        self.head = head.requires_grad_()
        if lora:
            _add_adapters(self.backbone, lora)

    def train(self, mode: bool = True) -> Self:
        """Set the mode of the head only."""
        super().train(mode)
        self.backbone.eval()
        return self

    def forward(self, x: torch.Tensor) -> torch.Tensor:
        """Return the class scores of token ids, or of pixels from 0 to 1."""
        features = self._run(self.backbone, x)
        if self._has_new_head:
            features = nn.functional.normalize(features) * _FEATURE_NORM
        return self.head(features)


def _remove_head(source: Backbone, batch: torch.Tensor) -> nn.Module:
    """Replace the model's last linear layer with the identity, and return that layer."""
    scores = source.run(source.module, batch)
    layers = [pair for pair in source.module.named_modules() if isinstance(pair[1], nn.Linear)]
    for name, head in layers[-1:]:
        source.module.set_submodule(name, nn.Identity())
        features = source.run(source.module, batch)
        fits = (features.shape[1:], scores.shape[1:]) == ((head.in_features,), (head.out_features,))
        if fits and torch.allclose(head(features), scores, atol=1e-4):
            return head
    raise UsageError(
        "the model's head is not one linear layer; load the model in a module of your own, and "
        "convert that with --torch"
    )


def _add_adapters(backbone: nn.Module, rank: int) -> None:
    """Add LoRA adapters to the linear layers or, if there are none, to the convolutions."""
    peft, layers = require_package("peft"), dict(backbone.named_modules())
    transposed = [name for name, layer in layers.items() if type(layer).__name__ == "Conv1D"]
    targets = (
        transposed  # GPT-2's linear layers
        or [name for name, layer in layers.items() if isinstance(layer, nn.Linear)]
        or [name for name, x in layers.items() if type(x) is nn.Conv2d and x.groups == 1]
    )
    config = peft.LoraConfig(
        r=rank, lora_alpha=rank, target_modules=targets, fan_in_fan_out=bool(transposed)
    )
    peft.inject_adapter_in_model(config, backbone)
