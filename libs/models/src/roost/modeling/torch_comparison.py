"""A check that the training guest and PyTorch agree on a converted module (rule GUEST-087)."""

import copy
import math
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from typing import Any, Final

import numpy as np
import torch
from numpy.typing import NDArray
from roost.chassis.user_errors import UsageError
from roost.modeling.graph_models import graph_model
from roost.modeling.local_guest import run_local_guest
from roost.modeling.packed_inputs import PackedInput
from roost.modeling.torch_graph.converted import CLASS_LOSSES, ConvertedModel
from roost.modeling.torch_graph.dropout import DropoutDisabled
from roost.protocol.round.formats.tensorfile import DIFFERENCES, view
from roost.protocol.round.formats.update import parse_update
from torch.nn import functional

_LOSSES: Final[Mapping[str, Callable[..., torch.Tensor]]] = {
    "cross_entropy": functional.cross_entropy,
    "nll": functional.nll_loss,
    "mse": functional.mse_loss,
    "l1": functional.l1_loss,
    "bce": functional.binary_cross_entropy,
    "bce_with_logits": functional.binary_cross_entropy_with_logits,
}
_MIN_SAMPLES: Final = 4
# Relative L2 errors. A step gets more room, because rounding can move a value across the kink of a
# ReLU, and some gradients (a bias before batch normalization) consist of rounding errors only.
_OUTPUT_TOLERANCE: Final = 1e-3
_TENSOR_TOLERANCE: Final = 2e-2
_STEP_TOLERANCE: Final = 1e-4
_ROUNDING: Final = 1e-6


def compare_with_guest(
    module: torch.nn.Module,
    converted: ConvertedModel,
    samples: NDArray[Any],
    loss: str,
    ignore_index: int,
    inputs: Sequence[PackedInput] = (),
) -> None:
    """Compare the outputs in evaluation mode, and one SGD step without dropout.

    Raises:
        UsageError: If the guest fails, or its results differ from PyTorch's.
    """
    random = np.random.default_rng(0)
    x = _fill_packed_batch(samples, inputs, random) if inputs else _fill_batch(samples, random)
    _compare_outputs(copy.deepcopy(module), converted, x)
    shape = (len(x), *converted.output_shape)
    y: NDArray[Any]
    if loss in CLASS_LOSSES:
        y = random.integers(shape[-1], size=shape[:-1])
        y[y == ignore_index] = (ignore_index + 1) % shape[-1]
    else:
        y = random.random(shape, np.float32)
    trained = copy.deepcopy(module).train()
    trained.zero_grad()
    with DropoutDisabled(), torch.enable_grad():
        outputs, targets = converted.arrange_output(trained(torch.tensor(x))), torch.tensor(y)
        if loss in CLASS_LOSSES:
            value = _LOSSES[loss](outputs.flatten(0, -2), targets.flatten())
        elif loss == "bce" and not 0 <= outputs.min() <= outputs.max() <= 1:
            raise UsageError("the loss bce needs outputs from 0 to 1; use bce_with_logits")
        else:
            value = _LOSSES[loss](outputs, targets)
        torch.autograd.backward(value)
    with torch.no_grad():
        for parameter in trained.parameters():
            if parameter.grad is not None:
                parameter.sub_(parameter.grad)
    _compare_step(trained.state_dict(), converted, x, y)


def _fill_batch(samples: NDArray[Any], random: np.random.Generator) -> NDArray[Any]:
    """Extend a small batch with rearranged copies, since batch normalization needs variety."""
    if samples.dtype.kind == "f" and np.ptp(samples) == 0:  # A placeholder, such as zeros.
        samples = samples + random.random(samples.shape, np.float32)
    first = samples[0]
    copies = [
        random.permutation(first.reshape(-1)).reshape(first.shape)
        for _ in range(_MIN_SAMPLES - len(samples))
    ]
    return np.stack([*samples, *copies])


def _fill_packed_batch(
    rows: NDArray[Any], inputs: Sequence[PackedInput], random: np.random.Generator
) -> NDArray[Any]:
    """Extend each input separately, since its values may be invalid in another one."""
    parts = np.hsplit(rows, np.cumsum([math.prod(part.shape) for part in inputs])[:-1])
    typed = (
        x if part.kind == "f" else x.astype(int) for x, part in zip(parts, inputs, strict=True)
    )
    return np.hstack([_fill_batch(x, random) for x in typed], dtype=np.float32)


def _compare_outputs(module: torch.nn.Module, converted: ConvertedModel, x: NDArray[Any]) -> None:
    with torch.no_grad():
        expected = converted.arrange_output(module.eval()(torch.tensor(x))).numpy().reshape(-1)
        rotated = converted.arrange_output(module(torch.tensor(x).roll(1, 0))).roll(-1, 0)
    if not np.isfinite(expected).all():
        raise UsageError("the module's output for the example contains NaN or infinity")
    files = run_local_guest(graph_model(converted), {"predict": x}, ["predict", "raw"], {})
    error = _norm(np.frombuffer(files["predictions"], "<f4") - expected)
    allowed = _OUTPUT_TOLERANCE * _norm(expected) + _ROUNDING
    if not error <= allowed:
        raise UsageError(
            f"the guest's outputs differ from PyTorch's in evaluation mode (by {error:.2g}, with a "
            f"norm of {_norm(expected):.2g}). Only dropout and batch normalization may depend on "
            "`self.training`, and `forward` must not use other randomness or state"
        )
    if not _norm(rotated.numpy().reshape(-1) - expected) <= allowed:
        raise UsageError(
            "a sample's output depends on its position in the batch. Set batch_first=True on "
            "recurrent layers, and do not flatten an output of shape (T, N, classes)"
        )


def _compare_step(
    state: Mapping[str, torch.Tensor], converted: ConvertedModel, x: NDArray[Any], y: NDArray[Any]
) -> None:
    model = graph_model(replace(converted, graph=converted.graph_without_dropout()))
    hyperparams = {"lr": 1, "batch_size": len(x), "holdout": 0}
    update = parse_update(run_local_guest(model, {"x": x, "y": y}, [], hyperparams)["update"])
    entries = {entry.name: entry for entry in update.layout.entries}
    expected = {name: state[name].numpy() - before for name, before in converted.tensors.items()}
    step_size = _norm(np.array([_norm(expected[name]) for name in converted.trained]))
    for name, before in converted.tensors.items():
        if name not in (*converted.trained, *converted.statistics):
            if name.endswith(("running_mean", "running_var")):
                continue  # The graph omits layers that feed only further outputs.
            actual = np.zeros_like(before)
        elif DIFFERENCES in update.layout.metadata:
            actual = view(update.file, entries[name])
        else:
            actual = view(update.file, entries[name]) - before
        error, size = _norm(actual - expected[name]), _norm(expected[name])
        allowed = _TENSOR_TOLERANCE * size + _STEP_TOLERANCE * step_size + _ROUNDING * _norm(before)
        if not error <= allowed:
            raise UsageError(
                f"after one training step, {name!r} differs between the guest and PyTorch (by "
                f"{error:.2g}, for a change of {size:.2g}). Remove gradient hooks, custom backward "
                "functions and state from the module, or train it with a script (--program)"
            )


def _norm(values: NDArray[Any]) -> float:
    return float(np.linalg.norm(np.asarray(values, np.float64).reshape(-1)))
