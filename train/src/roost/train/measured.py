"""Recognition of running statistics among plain arrays."""

import re

_BY_CONVENTION = frozenset(
    {"running_mean", "running_var", "moving_mean", "moving_variance", "batch_stats"}
)
"""The names that PyTorch, Keras and Flax give to batch normalization statistics."""


def is_measured(name: str) -> bool:
    """Return whether an array is a running statistic, judging by its name alone."""
    return not _BY_CONVENTION.isdisjoint(re.split("[./:]", name))
