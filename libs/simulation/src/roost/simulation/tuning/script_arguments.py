"""Checking a search grid against the arguments that a project lets vary."""

from collections.abc import Sequence

from roost.client.projects.arguments import (
    declare_arguments,
    merge_hyperparams,
    warn_unread_hyperparams,
)
from roost.client.requests.partial_request import PartialRequest
from roost.simulation.sources import Sources
from roost.simulation.tuning.search_grid import Setting, apply_trial_setting
from roost.wire.notes import Note, NoteCallback


def check_grid(
    sources: Sources, args: Sequence[str], grid: Sequence[Setting], note: NoteCallback
) -> bool:
    """Warn of values that the script ignores, and return whether its command line may vary.

    Raises:
        UsageError: If a device would refuse a trial's value.
    """
    arguments, _ = declare_arguments(sources.settings, args if sources.project else ())
    for setting in grid:
        merge_hyperparams(arguments, {}, apply_trial_setting(PartialRequest(), setting).hyperparams)
    for warning in warn_unread_hyperparams(sources.files, arguments, grid[0]):
        note(Note.warning(warning))
    return arguments is not None and any(
        argument.key in {"seed", *grid[0]} for argument in arguments.variable
    )
