"""PyTorch modes for a probe step: random operations are constant, and weight use is traced."""

from __future__ import annotations

import importlib
import sys
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from functools import partial
from typing import Any, NoReturn

from roost.train.dp.per_sample_gradients import SampleGradients

_QUANTILE = 0.75
"""Replaces uniform random numbers; a hand-written dropout of up to one half then keeps all."""


def constant_randomness(gradients: SampleGradients) -> Any:
    """Return a context in which dropout and noise treat every row of every batch alike.

    It sees every operation, so it also notes in ``gradients`` if one has low precision.
    """
    torch = sys.modules["torch"]
    base: Any = importlib.import_module("torch.utils._python_dispatch").TorchDispatchMode

    class Constant(base):  # type: ignore[misc]
        def __torch_dispatch__(
            self, func: Any, _types: Any, args: Any = (), kwargs: Any = None
        ) -> Any:
            result = func(*args, **(kwargs or {}))
            if getattr(result, "dtype", None) in (torch.float16, torch.bfloat16):
                gradients.is_low_precision = True
            match func.overloadpacket.__name__.removesuffix("_").removesuffix("_like"):
                case "native_dropout":
                    return args[0].clone(), result[1].fill_(1)
                case "bernoulli" | "exponential":
                    result.fill_(1)
                case "rand" | "randn":
                    result.fill_(_QUANTILE)
                case "uniform":
                    low, high = (*args, 0)[1], (*args, 1, 1)[2]
                    result.fill_(low + _QUANTILE * (high - low))
                case "normal":
                    mean = (*args, 0)[1] if result is args[0] else args[0]
                    result.copy_(torch.as_tensor(mean))
                case "randint" | "random" if result.numel():
                    bounds = [value for value in args if isinstance(value, int)] or [1]
                    result.fill_((sum(bounds[:2]) - 1) // 2 if len(bounds) > 1 else bounds[0] // 2)
                case "randperm":  # pairs each row with another, as mixup intends
                    result.copy_(torch.arange(len(result)).roll(-1))
            return result

    return Constant()


@contextmanager
def traced_parameters(  # noqa: C901 - counts the hooks that it defines
    gradients: SampleGradients, parameters: Sequence[Any], fail: Callable[[str], NoReturn]
) -> Iterator[None]:
    """Note each parameter that any gradient, however small, reaches from outside its layer."""
    torch = sys.modules["torch"]
    leaves = torch.utils._pytree.tree_leaves  # noqa: SLF001 - it has no public name
    base: Any = torch.overrides.TorchFunctionMode
    trained = set(map(id, parameters))
    running: list[set[int]] = []
    finished: list[str] = []

    def enter(layer: Any, _inputs: Any) -> None:
        running.append(set(map(id, layer.parameters())))

    def leave(layer: Any, _inputs: Any, _output: Any) -> None:
        running.pop()
        finished.append(gradients.names[id(layer)])

    def on_gradient(key: int, index: int, inputs: Sequence[Any], _outputs: Any) -> None:
        if inputs[index] is not None and inputs[index].to_dense().nan_to_num().any():
            gradients.bypassed.add(key)

    class Traced(base):  # type: ignore[misc]
        def __torch_function__(
            self, func: Any, _types: Any, args: Any = (), kwargs: Any = None
        ) -> Any:
            tensors = [item for item in leaves((args, kwargs)) if isinstance(item, torch.Tensor)]
            outside = trained.intersection(map(id, tensors)).difference(*running)
            earlier = {tensor.grad_fn for tensor in tensors} if outside else set()
            try:
                result = func(*args, **(kwargs or {}))
            except RuntimeError as error:
                if "BackwardHookFunction" not in str(error) or not finished:
                    raise
            else:
                for output in leaves(result) if outside else ():
                    for node, index, key in _edges(getattr(output, "grad_fn", None), earlier):
                        if key in outside:
                            node.register_hook(partial(on_gradient, key, index))
                return result
            return fail(
                f"the output of layer {finished[-1]!r} is modified in place, which Opacus cannot "
                "follow: write `x = x + y` instead of `x += y`, and remove `inplace=True`"
            )

    with ExitStack() as stack:
        for layer in gradients.layers:
            stack.enter_context(layer.register_forward_pre_hook(enter, prepend=True))
            stack.enter_context(layer.register_forward_hook(leave))
        stack.enter_context(Traced())
        yield


def _edges(node: Any, seen: set[Any]) -> Iterator[tuple[Any, int, int]]:
    """Walk an autograd graph and yield each unvisited edge that leads to a leaf tensor.

    An edge is the node, the index of its input and the id of the leaf.
    """
    if node is None or node in seen:
        return
    seen.add(node)
    for index, (child, _) in enumerate(node.next_functions):
        if hasattr(child, "variable"):
            yield node, index, id(child.variable)
        else:
            yield from _edges(child, seen)
