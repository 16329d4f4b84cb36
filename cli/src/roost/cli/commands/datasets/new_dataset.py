"""The report and the history entry of every command that creates a dataset (OWNER-046)."""

from pathlib import Path

from roost.cli.commands.datasets.dictionary_import import find_device
from roost.cli.commands.datasets.policy_options import find_proplet
from roost.cli.device.policy_descriptions import summarize_terms
from roost.cli.options import CommandContext
from roost.client.errors import UsageError
from roost.site.device.decision_history import record_event
from roost.site.device.file_locking import lock_for_edit
from roost.site.device.mount_rules import read_terms


def announce_dataset(call: CommandContext, folder: Path, source: str, *, is_new: bool) -> None:
    """Report the terms that apply to a dataset, and record a new one in the owner's history.

    Args:
        call: The command's context.
        folder: The dataset's folder.
        source: How the dataset was created, for the history.
        is_new: Whether the device did not have the dataset before.
    """
    device, rules_file = find_device(call, folder)
    try:
        terms = read_terms(device or find_proplet(call, None, rules_file), folder.name)
        if device is not None and is_new:
            with lock_for_edit(rules_file) as rules:
                record_event(rules, "dataset", "added", folder.name, source)
    except UsageError as error:  # The data is already stored, so the command has not failed.
        call.out.warn(str(error))
    else:
        call.out.note(summarize_terms(terms))
