"""Saving and restoring the objects in a round's `keep` (CSTATE-001).

Their state is encoded as tensors, and stored in one file with the device-local tensors. Both
therefore continue from the same round.
"""

import re
from collections.abc import Mapping
from copy import deepcopy
from typing import Any

import numpy as np
from roost.train.checkpoints import checkpoint_pickle
from roost.train.checkpoints.checkpoint_state import StateAccessors, state_of
from roost.train.errors import NonFiniteError, UsageError
from roost.train.output.progress_output import warn
from roost.train.state.schedules import (
    is_fixed_schedule,
    is_scheduler,
    merge_changes,
    read_groups,
    write_groups,
)
from roost.train.tasks import Task
from roost.train.weights.tensors import Tensor, Views, as_tensor

_PREFIX = "roost.state/"
_PRIVATE_PREFIX = "roost.private_state/"
"""Private rounds read only their own state: even a step count can reveal the number of rows."""
_MAX_DEPTH = 8


def check_state_path(task: Task) -> None:
    """Check that a request cannot make the script unpickle a file outside its state folder.

    Raises:
        UsageError: If the name of the device, the model or a local baseline's run is a path.
    """
    names = [task.env.get("PROPLET_ID", ""), task.model_name]
    for name in [*names, task.experiment or ""] if task.local_step else names:
        if name == ".." or re.search(r"[/\\]|^[A-Za-z]:", name):
            raise UsageError(f"cannot load the objects in `keep`: {name!r} is not a plain name")


class KeptObject:
    """One object of the script, and the state that the script's setup gave it.

    Args:
        value: The object, before any round has changed it.
        may_repeat: Whether this process may run further rounds, which may need that state again.
    """

    def __init__(self, value: Any, *, may_repeat: bool) -> None:
        self.value = value
        self.accessors = state_of(value)
        self._is_scheduler = is_scheduler(value)
        is_needed = may_repeat or self._is_scheduler
        self._initial = deepcopy(self.accessors.get()) if is_needed else None
        self._groups = read_groups(value)
        self._is_used = False

    def reset(self) -> None:
        """Return to the setup's state, if an earlier task of this process may have changed it."""
        if self._is_used and self._initial is not None:
            self.accessors.put(deepcopy(self._initial))
            write_groups(self.value, self._groups, self._groups, self._groups)
        self._is_used = True

    def save(self) -> dict[str, Any]:
        """Return the current state, and the setup's hyperparameters."""
        return {
            "state": self.accessors.get(),
            "groups": read_groups(self.value),
            "setup_state": self._initial if self._is_scheduler else None,
            "setup_groups": self._groups,
        }

    def restore(self, saved: Mapping[str, Any]) -> None:
        """Continue from a result of `save`."""
        state = saved["state"]
        if self._is_scheduler:
            state = merge_changes(state, saved["setup_state"], self._initial)
        self.accessors.put(state)
        write_groups(self.value, saved["groups"], saved["setup_groups"], self._groups)


class ClientState:
    """The kept objects of a script's process.

    Attributes:
        dropped: The types of the objects that restart in this private round.
    """

    def __init__(self) -> None:
        self.dropped: list[str] = []
        self._objects: dict[str, KeptObject] = {}
        self._surviving: dict[str, KeptObject] = {}
        self._prefix = _PREFIX

    def __bool__(self) -> bool:
        """Return whether the script keeps any object."""
        return bool(self._objects)

    @property
    def values(self) -> list[Any]:
        """The script's objects."""
        return [kept.value for kept in self._objects.values()]

    def select(self, objects: Mapping[str, Any], task: Task, *, may_repeat: bool) -> None:
        """Set the objects of the next task."""
        is_private = task.privacy is not None
        known = {id(kept.value): kept for kept in self._objects.values()}
        self._objects = {
            name: known.get(id(value)) or KeptObject(value, may_repeat=may_repeat)
            for name, value in objects.items()
        }
        self._prefix = _PRIVATE_PREFIX if is_private else _PREFIX
        # A scheduler that follows a metric changes the learning rate that the others save.
        is_fixed = is_private and all(map(is_fixed_schedule, filter(is_scheduler, self.values)))
        self._surviving = {
            name: kept
            for name, kept in self._objects.items()
            if not is_private or (is_fixed and is_scheduler(kept.value))
        }
        self.dropped = [n.partition("#")[0] for n in self._objects if n not in self._surviving]

    def accessors(self) -> dict[str, StateAccessors]:
        """Return the accessors with which `fl.epochs` includes the objects in a checkpoint."""
        return {
            f"{_PREFIX}{name}": StateAccessors(kept.save, kept.restore)
            for name, kept in self._objects.items()
        }

    def restore(self, stored: Views) -> None:
        """Continue from a result of `encode`. An object that it lacks gets the setup's state."""
        for kept in self._objects.values():
            kept.reset()
        for name, kept in self._surviving.items():
            keys = [prefix + name for prefix in (self._prefix, _PRIVATE_PREFIX)]
            if (key := next((key for key in keys if key in stored), None)) is None:
                continue
            try:
                content = stored[key].to_array().tobytes()
                kept.restore(checkpoint_pickle.join(content, stored, f"{key}/"))
            except Exception as error:  # noqa: BLE001 - a script's objects may raise anything
                warn(
                    f"the stored state of the {type(kept.value).__name__} in `keep` does not fit "
                    f"the script any more, so it starts afresh: {error!r:.200}"
                )

    def encode(self) -> Views:
        """Return the objects' state as tensors, of which large ones are views.

        Raises:
            UsageError: If a state cannot be pickled.
            NonFiniteError: If an array or tensor in a state contains NaN.
        """
        encoded: dict[str, Tensor] = {}
        for name, kept in self._surviving.items():
            key = self._prefix + name
            try:
                saved = kept.save()
                content, tensors = checkpoint_pickle.split(saved, f"{key}/")
            except Exception as error:
                raise UsageError(
                    f"cannot save the state of the {type(kept.value).__name__} in `keep`: "
                    f"{error!r:.200}. Make its state picklable, or remove it from `keep`"
                ) from error
            if _contains_nan(saved["state"]):
                raise NonFiniteError(
                    f"after training the {type(kept.value).__name__} in `keep` contains NaN, which "
                    "would be stored permanently, so no update is submitted; lower the learning "
                    "rate, or check the data for NaN"
                )
            encoded |= {key: as_tensor(np.frombuffer(content, np.uint8)), **tensors}
        return encoded


def _contains_nan(state: Any, depth: int = _MAX_DEPTH) -> bool:
    """Return whether an array or tensor in a nested state has a NaN.

    Plain numbers are ignored, because scripts use NaN for a score that does not exist yet.
    """
    if isinstance(state, np.ndarray):
        return state.dtype.kind in "fc" and bool(np.isnan(state).any())
    if hasattr(state, "is_floating_point") and hasattr(state, "isnan"):  # PyTorch
        return bool(state.is_floating_point() and state.isnan().any())
    if not depth or not isinstance(state, Mapping | list | tuple):
        return False
    items = state.values() if isinstance(state, Mapping) else state
    return any(_contains_nan(item, depth - 1) for item in items)
