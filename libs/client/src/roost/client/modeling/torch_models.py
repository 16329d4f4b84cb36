"""Graph models from PyTorch modules. Importing this module does not import PyTorch."""

from __future__ import annotations

import importlib.util
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import numpy as np
from roost.client.errors import UsageError
from roost.client.modeling.graph_models import graph_model
from roost.client.modeling.torch_graph.converter import convert_module

if TYPE_CHECKING:
    import torch
    from numpy.typing import NDArray
    from roost.protocol.round.model import Model

IGNORE_INDEX: Final = -100
_MAX_SAMPLES: Final = 8
_IMAGE_RANK: Final = 3


def model_from_torch(
    module: torch.nn.Module | str,
    example: NDArray[Any] | torch.Tensor | str | Path,
    loss: str,
    *,
    weights: str | Path | None = None,
    ignore_index: int = IGNORE_INDEX,
    seed: int = 0,
) -> Model:
    """Convert a PyTorch module, and check that the training guest trains it as PyTorch does.

    See `roost.client.model_api.Models.init_from_torch` for the arguments.

    Raises:
        UsageError: If the module cannot be loaded or converted, or the two results differ.
    """
    if importlib.util.find_spec("torch") is None:
        raise UsageError("converting a model needs PyTorch; run `pip install torch`")
    import torch  # noqa: PLC0415 - optional, and slow to load
    from roost.client.modeling import torch_comparison, torch_loading  # noqa: PLC0415 - need torch

    samples = _read_example(example)
    with torch_loading.open_module(module, seed) as loaded:
        has_embedding = any(isinstance(part, torch.nn.Embedding) for part in loaded.modules())
        if samples.dtype == np.uint8 and (samples.ndim >= _IMAGE_RANK or not has_embedding):
            samples = samples / 255  # pixels, which the guest scales in the same way
        samples = samples.astype(np.int64 if samples.dtype.kind in "iu" else np.float32)
        # Two copies, because `squeeze()` would remove the batch axis of a single sample.
        torch_loading.check_forward_pass(loaded, np.concatenate([samples, samples]))
        if weights is not None:
            torch_loading.load_weights(loaded, Path(weights).expanduser())
        converted = convert_module(loaded, samples, loss, ignore_index=ignore_index)
        if not converted.trained:
            raise UsageError("the module has no parameter to train; set requires_grad on some")
        torch_comparison.compare_with_guest(loaded, converted, samples, loss, ignore_index)
    return graph_model(converted)


def _read_example(example: NDArray[Any] | torch.Tensor | str | Path) -> NDArray[Any]:
    """Return the first samples of an example batch."""
    array: NDArray[Any]
    if isinstance(example, str | Path):
        try:
            array = np.lib.format.open_memmap(Path(example).expanduser(), mode="r")
        except OSError as error:
            raise UsageError(f"cannot read {example}: {error.strerror}") from error
        except ValueError as error:
            raise UsageError(f"{example} is not a .npy file; write it with numpy.save") from error
    else:
        array = np.asarray(example.detach().cpu() if hasattr(example, "detach") else example)
    if array.ndim <= 1 or array.size == 0 or array.dtype.kind not in "biuf":
        raise UsageError(
            "the example must be a batch of numbers with the samples on its first axis, such as "
            f"(1, 3, 32, 32); got {array.dtype} of shape {array.shape}"
        )
    samples = np.array(array[:_MAX_SAMPLES])
    if not np.isfinite(samples).all():
        raise UsageError("the example contains NaN or infinity; replace those values")
    return samples
