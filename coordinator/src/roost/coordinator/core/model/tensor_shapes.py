"""Tensor names and shapes, which must match between an update and its base model (ROUND-062)."""

from dataclasses import dataclass
from typing import Final, TypeAlias

Tensors: TypeAlias = tuple[tuple[str, tuple[int, ...]], ...]
"""The name and shape of each tensor, sorted by name."""

_MAX_PROBLEMS_SHOWN: Final = 3
_MAX_NAME_LENGTH: Final = 80


@dataclass(frozen=True, slots=True)
class BaseModelShapes:
    """The tensors of a round's base model, stored while updates are validated against them.

    Attributes:
        tensors: The names and shapes of all tensors.
        bf16: The names of the BF16 tensors.
        frozen: The names of the tensors that the model lists as frozen.
    """

    tensors: Tensors
    bf16: tuple[str, ...] = ()
    frozen: tuple[str, ...] = ()


def describe_mismatch(update: Tensors, base: Tensors) -> str:
    """Describe the first few tensors of an update that do not match the base model."""
    ours, theirs = dict(update), dict(base)
    mismatched = [(name, shape) for name, shape in update if theirs.get(name, shape) != shape]
    problems = [
        f"tensor '{n[:_MAX_NAME_LENGTH]}' has shape {_format_shape(shape)}, "
        f"expected {_format_shape(theirs[n])}"
        for n, shape in mismatched
    ]
    problems += [f"missing tensor '{n[:_MAX_NAME_LENGTH]}'" for n in theirs if n not in ours]
    problems += [f"unexpected tensor '{n[:_MAX_NAME_LENGTH]}'" for n in ours if n not in theirs]
    omitted = len(problems) - _MAX_PROBLEMS_SHOWN
    return "; ".join(problems[:_MAX_PROBLEMS_SHOWN]) + (
        f"; and {omitted} more" if omitted > 0 else ""
    )


def _format_shape(shape: tuple[int, ...]) -> str:
    return f"({', '.join(map(str, shape))})"
