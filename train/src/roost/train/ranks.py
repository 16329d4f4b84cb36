"""The processes that `torchrun` starts for one task. All load the model, and rank 0 submits."""

from collections.abc import Mapping


def is_under_torchrun(environ: Mapping[str, str]) -> bool:
    """Return whether `torchrun` started this process."""
    return "TORCHELASTIC_RUN_ID" in environ


def has_several_ranks(environ: Mapping[str, str]) -> bool:
    """Return whether this process is one of several that run the same task."""
    return is_under_torchrun(environ) and environ.get("WORLD_SIZE", "1") != "1"


def is_primary_rank(environ: Mapping[str, str]) -> bool:
    """Return whether this process writes the task's outputs and the device's state."""
    return not is_under_torchrun(environ) or environ.get("RANK", "0") == "0"
