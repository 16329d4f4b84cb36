"""Per-sample gradients from Opacus, checked against the gradient that autograd computed.

Opacus derives them from the inputs and outputs of layers, and misses every other contribution.
No message here may contain anything computed from the data, including the size of a batch.
"""

from __future__ import annotations

import importlib
import sys
from collections.abc import Callable, Sequence
from functools import partial
from typing import Any, NoReturn

from roost.train.diagnostics.unchanged_parameters import format_names
from roost.train.privacy import PRIVATE_LOADER_SNIPPET

ONE_BATCH_MESSAGE = (
    "a private step is one `backward()` of one batch, its rows in the first dimension, "
    f"from the loader that `{PRIVATE_LOADER_SNIPPET}` returns"
)
_TOLERANCE, _LOW_PRECISION_TOLERANCE = 1e-3, 0.1
"""Allowed error of a tensor's gradient, relative to the mean norm of its per-sample gradients."""
_NEGLIGIBLE = 1e-2
"""Share of the whole model's gradient norm below which a tensor's gradient may be rounding."""


def _bypass_message(*names: str) -> str:
    """Explain that part of these tensors' gradient does not come from calling their layer."""
    return (
        f"DP-SGD would lose gradient of {format_names(names)}, used outside the layer's call. "
        "Call the layer instead of using its weights or `.forward()`; tie weights with "
        "`head.weight = embedding.weight`; replace a penalty in the loss with the optimizer's "
        "`weight_decay`; or freeze the tensor with `requires_grad_(False)`"
    )


class SampleGradients:
    """Opacus' hooks on a model, which leave each parameter's ``grad_sample``.

    Args:
        module: The script's model.
        loss_reduction: Whether the loss is the ``mean`` or the ``sum`` over a batch.
        fail: Ends the task with a message.

    Attributes:
        names: The name of each parameter and layer, by ``id``.
        layers: The layers for which Opacus computes per-sample gradients.
        is_low_precision: Whether a layer may have computed with fewer digits than float32.
        bypassed: The ``id`` of each parameter that a probe saw used outside its layer.
    """

    def __init__(self, module: Any, loss_reduction: str, fail: Callable[[str], NoReturn]) -> None:
        self._torch = sys.modules["torch"]
        self._is_mean, self._fail = loss_reduction == "mean", fail
        named = (*module.named_parameters(), *module.named_modules())
        self.names = {id(item): name or type(item).__name__ for name, item in named}
        self.is_low_precision = False
        self.bypassed: set[int] = set()
        self._totals: dict[int, Any] = {}
        self._handles: dict[int, Any] = {}
        on_forward, on_backward = self._on_forward, self._on_backward
        base: Any = importlib.import_module("opacus").GradSampleModule

        class Hooks(base):  # type: ignore[misc]
            def capture_activations_hook(self, *args: Any) -> None:
                on_forward(super().capture_activations_hook, *args)

            def capture_backprops_hook(self, *args: Any, **options: Any) -> None:
                on_backward(partial(super().capture_backprops_hook, **options), *args)

        self._opacus = Hooks(module, loss_reduction=loss_reduction)
        self.layers = list(self._opacus.iterate_submodules(module))

    def begin_step(self, parameters: Sequence[Any]) -> None:
        """Start recording the gradients that autograd computes, before a script can edit them."""
        self._totals.clear()
        for parameter in parameters:
            parameter.grad = None
            if (key := id(parameter)) not in self._handles:
                self._handles[key] = parameter.register_hook(partial(self._record, key))

    def check_shapes(self, parameters: Sequence[Any], rows: int) -> None:
        """Fail unless each used parameter has one gradient for each row of the batch."""
        for parameter in parameters:
            samples = parameter.grad_sample
            if isinstance(samples, list):
                self._fail(ONE_BATCH_MESSAGE)
            if samples is not None and len(samples) != rows:
                name = self.names[id(parameter)]
                self._fail(
                    f"the input of layer {name.rpartition('.')[0] or name!r} does not have the "
                    f"batch as its first dimension, so {name!r} has no per-sample gradients. "
                    "Expand a shared input, as in `positions.expand(len(x), -1)`, and do not "
                    f"flatten, transpose or filter the batch before a layer: {ONE_BATCH_MESSAGE}"
                )

    def check_complete(self, parameters: Sequence[Any], rows: int) -> None:
        """Fail unless the per-sample gradients add up to the gradient that a plain step uses."""
        if self.bypassed:
            names = [name for key, name in self.names.items() if key in self.bypassed]
            self._fail(_bypass_message(*names))
        divisor = rows if self._is_mean else 1
        tolerance = _LOW_PRECISION_TOLERANCE if self.is_low_precision else _TOLERANCE
        for parameter in parameters:
            name, samples = self.names[id(parameter)], parameter.grad_sample
            total = self._totals.get(id(parameter), parameter.grad)
            if total is None:
                continue
            if samples is None:
                if total.nan_to_num().any():
                    self._fail(
                        f"{_bypass_message(name)}. Run forward passes that are not part of the "
                        "loss under `torch.no_grad()`"
                    )
                continue
            # Comparisons with NaN are false: a row that is not finite must not cause a failure.
            error = (samples.sum(0) / divisor - total).norm()
            if error > tolerance * total.norm():
                scale = _total_norm(parameter) + _NEGLIGIBLE * sum(map(_total_norm, parameters))
                if error > tolerance * scale / divisor:
                    self._fail(_bypass_message(name))
        self._check_not_edited(parameters)

    def clear(self) -> None:
        """Discard the per-sample gradients of this step."""
        self._opacus.set_grad_sample_to_none()

    def remove(self) -> None:
        """Remove all hooks from the model."""
        for handle in self._handles.values():
            handle.remove()
        self._opacus.to_standard_module()

    def _record(self, key: int, gradient: Any) -> None:
        if gradient is not None:
            self._totals[key] = gradient.detach().to_dense() + self._totals.get(key, 0)

    def _check_not_edited(self, parameters: Sequence[Any]) -> None:
        """Fail if the script changed ``grad`` other than by clipping it, which DP-SGD replaces."""
        totals = [(p, self._totals[id(p)]) for p in parameters if id(p) in self._totals]
        edited = [(p, t) for p, t in totals if p.grad is None or not p.grad.to_dense().equal(t)]
        if not edited:
            return
        squared_norm: Any = sum(total.square().sum() for _, total in totals)
        if not squared_norm.isfinite():
            return
        for parameter, total in edited:
            now = 0 if parameter.grad is None else parameter.grad.to_dense()
            ratio = (now / total)[total.abs() > _TOLERANCE * total.abs().max() + 1e-20]
            if ((ratio <= 0) | (ratio > 1 + _TOLERANCE)).any():
                self._fail(
                    f"the script edits the gradient of {self.names[id(parameter)]!r} after "
                    "`backward()`, and DP-SGD would discard the edit. Use the optimizer's "
                    "`weight_decay` or per-group `lr`, or freeze it with `requires_grad_(False)`"
                )

    def _on_forward(self, hook: Callable[..., None], layer: Any, inputs: Any, output: Any) -> None:
        torch = self._torch
        if isinstance(output, torch.Tensor):
            self.is_low_precision |= (
                output.dtype in (torch.float16, torch.bfloat16)
                or output.device.type != "cpu"  # accelerators may use TF32
            )
        self._call(hook, layer, inputs, output)

    def _on_backward(
        self, hook: Callable[..., None], layer: Any, of_inputs: Any, of_outputs: Any
    ) -> None:
        if not any(parameter.requires_grad for parameter in layer.parameters()):
            return  # frozen since the round began
        if not getattr(layer, "activations", None):
            if layer.training:
                self._fail(
                    f"layer {self.names[id(layer)]!r} is differentiated twice: {ONE_BATCH_MESSAGE}"
                )
            self._fail(
                f"layer {self.names[id(layer)]!r} is trained in `eval()` mode, where Opacus "
                "records no per-sample gradients: call `.train()` on it before the loop, or "
                "freeze it with `requires_grad_(False)`"
            )
        if type(layer) is self._torch.nn.Embedding and layer.padding_idx is not None:
            # Autograd gives the padding token no gradient, and Opacus overlooks that.
            for tokens in layer.activations[-1]:
                of_outputs = (of_outputs[0] * (tokens != layer.padding_idx).unsqueeze(-1),)
        self._call(hook, layer, of_inputs, of_outputs)

    def _call(self, hook: Callable[..., None], layer: Any, *args: Any) -> None:
        try:
            hook(layer, *args)
        except (RuntimeError, ValueError, TypeError, AttributeError, LookupError) as error:
            if isinstance(error, self._torch.cuda.OutOfMemoryError):
                raise
            kind = type(error).__name__  # its text may contain shapes or values
        else:
            return
        self._fail(
            f"Opacus cannot compute per-sample gradients for layer {self.names[id(layer)]!r} "
            f"({kind}). A module with parameters of its own must take one positional tensor with "
            "the batch first, return one tensor, and use no dropout or `.item()`: move the "
            "parameters into such a submodule, or use `nn.Linear` or `nn.Embedding`. Expand a "
            "shared input, as in `positions.expand(len(x), -1)`"
        )


def _total_norm(parameter: Any) -> Any:
    """Return the sum of the norms of a parameter's per-sample gradients."""
    samples = parameter.grad_sample
    return 0 if samples is None else samples.reshape(len(samples), -1).norm(dim=1).sum()
