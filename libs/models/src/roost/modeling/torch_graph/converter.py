"""The converter's entry point. Importing this module does not import PyTorch."""

from __future__ import annotations

import importlib.util
from typing import TYPE_CHECKING, Any

from roost.chassis.user_errors import UsageError
from roost.modeling.torch_graph.converted import LOSSES, ConvertedModel

if TYPE_CHECKING:
    import torch
    from numpy.typing import NDArray


def require_torch() -> None:
    """Raise `UsageError` unless a PyTorch that can convert models is installed."""
    if importlib.util.find_spec("torch") is None:
        raise UsageError("converting a model needs PyTorch; run `pip install torch`")
    import torch  # noqa: PLC0415 - optional, and slow to load

    if tuple(map(int, torch.__version__.split(".")[:2])) < (2, 6):
        raise UsageError(
            f"converting a model needs PyTorch 2.6 or newer, got {torch.__version__}; run "
            "`pip install --upgrade torch`"
        )


def convert_module(
    module: torch.nn.Module,
    example: NDArray[Any] | torch.Tensor,
    loss: str,
    *,
    ignore_index: int = -100,
) -> ConvertedModel:
    """Convert a PyTorch module to a graph that the training guest can train.

    Args:
        module: A float32 module that takes one tensor. It is not modified.
        example: A batch of one or more inputs. An integer type means token ids.
        loss: One of `LOSSES`.
        ignore_index: The class label that `cross_entropy` and `nll` skip.

    Raises:
        UsageError: If PyTorch is missing or the module cannot be converted. An unsupported
            operator is named, with the source line that calls it.
    """
    if loss not in LOSSES:
        raise UsageError(f"unknown loss {loss!r}; choose from {', '.join(LOSSES)}")
    require_torch()
    from roost.modeling.torch_graph.export import export_graph  # noqa: PLC0415 - needs torch

    return export_graph(module, example, loss, ignore_index)
