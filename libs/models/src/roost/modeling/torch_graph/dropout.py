"""A switch for PyTorch's dropout, whose masks the guest cannot reproduce."""

from collections.abc import Callable, Sequence
from typing import Any

from torch.overrides import TorchFunctionMode

# The position and keyword of the dropout probability, by function name.
_PROBABILITY = {
    **dict.fromkeys(("dropout", "dropout_", "dropout1d", "dropout2d", "dropout3d"), (1, "p")),
    **dict.fromkeys(("lstm", "gru", "rnn_tanh", "rnn_relu"), (5, "dropout")),
    "scaled_dot_product_attention": (4, "dropout_p"),
    "multi_head_attention_forward": (10, "dropout_p"),
}


class DropoutDisabled(TorchFunctionMode):  # type: ignore[misc]  # mypy skips torch
    """A context manager in which every kind of dropout has probability 0, even in training mode."""

    def __torch_function__(
        self,
        func: Callable[..., Any],
        types: Any,
        args: Sequence[Any] = (),
        kwargs: dict[str, Any] | None = None,
    ) -> Any:
        kwargs = dict(kwargs or {})
        if (name := getattr(func, "__name__", "")) in _PROBABILITY:
            position, keyword = _PROBABILITY[name]
            if position < len(args):
                args = (*args[:position], 0.0, *args[position + 1 :])
            else:
                kwargs[keyword] = 0.0
        if name == "bernoulli_":  # Stochastic depth divides this by the probability.
            return args[0].fill_(args[1] if len(args) > 1 else kwargs.get("p", 0.5))
        return func(*args, **kwargs)
