"""The hyperparameters that no device and no strategy has read in an experiment (NOTICE-020)."""

from collections.abc import Iterator
from dataclasses import replace
from typing import Any

from roost.coordinator.core.experiment.state import Experiment
from roost.coordinator.core.round.context import RoundContext
from roost.coordinator.core.round.unread_settings import find_read, find_unread, has_sized_schedule
from roost.protocol.round.messages import RoundStatus
from roost.protocol.round.unread_settings import script_settings
from roost.protocol.task.runtimes import PROGRAM_SCHEME


class WatchedHyperparams(dict[str, Any]):
    """A strategy's copy of the hyperparameters. Any use but a lookup counts as reading them all.

    Attributes:
        unread: The names that have not been read.
    """

    def __init__(self, values: dict[str, Any]) -> None:
        super().__init__(values)
        self.unread = set(values)

    def __getattribute__(self, name: str) -> Any:
        if name in ("items", "values", "keys", "copy", "pop", "popitem", "setdefault"):
            self.unread.clear()
        return super().__getattribute__(name)

    def __iter__(self) -> Iterator[str]:
        self.unread.clear()
        return super().__iter__()

    def __contains__(self, name: object) -> bool:
        self.unread -= {name}
        return super().__contains__(name)

    def __getitem__(self, name: str) -> Any:
        self.unread.discard(name)
        return super().__getitem__(name)

    def get(self, name: str, default: Any = None, /) -> Any:
        """Return a hyperparameter, or `default`."""
        return self[name] if name in self else default


def watch_settings(experiment: Experiment) -> Experiment:
    """Mark a script's settings as unread, before the experiment's first round."""
    request = experiment.request
    names = request.hyperparams if PROGRAM_SCHEME in request.task_wasm_image else ()
    diagnostics = replace(experiment.diagnostics, unread_settings=script_settings(names))
    return replace(experiment, diagnostics=diagnostics)


def narrow_unread(experiment: Experiment, unread: set[str]) -> Experiment:
    """Mark all settings as read, except the `unread` ones."""
    names = tuple(name for name in experiment.diagnostics.unread_settings if name in unread)
    return replace(experiment, diagnostics=replace(experiment.diagnostics, unread_settings=names))


def record_setting_reads(experiment: Experiment, context: RoundContext) -> Experiment:
    """Add the reads of a finished round's contributors."""
    if context.round.status is not RoundStatus.COMPLETED:
        return experiment
    read = find_read(context, experiment.diagnostics.read_settings)
    is_sized = experiment.diagnostics.sizes_schedule or has_sized_schedule(context)
    diagnostics = replace(experiment.diagnostics, read_settings=read, sizes_schedule=is_sized)
    return narrow_unread(replace(experiment, diagnostics=diagnostics), find_unread(context))


def unread_settings(experiment: Experiment) -> tuple[str, ...]:
    """Return the settings that nothing has read so far; none until a round has completed."""
    return experiment.diagnostics.unread_settings if experiment.completed else ()
