"""Recognition of running statistics among plain arrays."""

import re

_RUNNING_STAT_NAMES = frozenset(
    {"running_mean", "running_var", "moving_mean", "moving_variance", "batch_stats"}
)
"""The names that PyTorch, Keras and Flax give to batch normalization statistics."""


def is_running_stat(name: str) -> bool:
    """Return whether an array is a running statistic, judging by its name alone."""
    return not _RUNNING_STAT_NAMES.isdisjoint(re.split("[./:]", name))
