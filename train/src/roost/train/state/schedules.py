"""The hyperparameters of PyTorch optimizers and learning rate schedulers across rounds.

A saved optimizer includes its learning rate, which must not override one that the script has
changed since. A scheduler keeps its current rate in the optimizer, so it is saved with that rate.
"""

import sys
from copy import deepcopy
from typing import Any

_SCHEDULERS = "torch.optim.lr_scheduler"

Groups = list[dict[str, Any]]


def is_optimizer(value: object) -> bool:
    """Return whether a value is a PyTorch optimizer."""
    torch = sys.modules.get("torch")
    return torch is not None and issubclass(type(value), torch.optim.Optimizer)


def is_scheduler(value: object) -> bool:
    """Return whether a value is a learning rate scheduler of PyTorch, or named like one."""
    kind = type(value)
    return hasattr(kind, "state_dict") and any(
        base.__module__ == _SCHEDULERS or base.__name__.endswith("Scheduler")
        for base in kind.__mro__
    )


def is_fixed_schedule(value: Any) -> bool:
    """Return whether a value is a PyTorch scheduler that follows only its number of steps."""
    step = getattr(type(value), "step", None)
    return (
        getattr(step, "__module__", "") == _SCHEDULERS
        and not hasattr(value, "patience")
        and all(map(is_fixed_schedule, getattr(value, "_schedulers", ())))
    )


def read_groups(value: Any) -> Groups:
    """Return the hyperparameters of an optimizer, or of a scheduler's; empty for other objects."""
    return [
        {name: deepcopy(item) for name, item in group.items() if name != "params"}
        for group in _live_groups(value)
    ]


def write_groups(value: Any, saved: Groups, old_setup: Groups, new_setup: Groups) -> None:
    """Restore saved hyperparameters, except those that the script's setup has changed since."""
    for live, group, old, new in zip(
        _live_groups(value), saved, old_setup, new_setup, strict=False
    ):
        live.update(merge_changes(group, old, new))
        if old.get("initial_lr") and new.get("initial_lr", old["initial_lr"]) != old["initial_lr"]:
            live["lr"] = group["lr"] * new["initial_lr"] / old["initial_lr"]
    if old_setup != new_setup and hasattr(value, "_last_lr"):
        value._last_lr = [group["lr"] for group in _live_groups(value)]  # noqa: SLF001 - no setter


def merge_changes(saved: Any, old: Any, new: Any) -> Any:
    """Return `saved`, with the values of `new` wherever they differ from those of `old`."""
    if repr(old) == repr(new):
        return saved
    if all(type(value) is dict for value in (saved, old, new)):
        return saved | {
            name: merge_changes(saved.get(name, item), old.get(name), item)
            for name, item in new.items()
        }
    if all(type(value) is list and len(value) == len(new) for value in (new, saved, old)):
        return list(map(merge_changes, saved, old, new))
    return deepcopy(new)


def _live_groups(value: Any) -> Groups:
    optimizer = getattr(value, "optimizer", None) if is_scheduler(value) else value
    return list(getattr(optimizer, "param_groups", ())) if is_optimizer(optimizer) else []
