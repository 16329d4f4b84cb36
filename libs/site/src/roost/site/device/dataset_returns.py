"""Recording that a removed dataset is on the device again (OWNER-025).

Many commands create datasets, and so does copying a folder. The return is therefore found
afterwards, like an edit by hand.
"""

import os
from contextlib import suppress
from pathlib import Path
from typing import Final

from roost.client.errors import UsageError
from roost.site.device.decision_history import Decision, read_history, record_findings
from roost.site.device.file_locking import lock_for_edit
from roost.site.device.local_proplets import LocalProplet

REMOVED: Final = "removed"


def find_removals(rules: Path) -> dict[str, Decision]:
    """Return each dataset's last entry in the history of a rules file, if that is its removal."""
    last = {entry.subject: entry for entry in read_history(rules) if entry.kind == "dataset"}
    return {name: entry for name, entry in last.items() if entry.action == REMOVED}


def find_returned_datasets(proplet: LocalProplet) -> list[Decision]:
    """Return an entry for each existing dataset whose last entry in the history is its removal."""
    return [
        Decision(
            at=max(entry.at, folder.lstat().st_mtime),
            kind="dataset",
            action="added",
            subject=name,
            details="found afterwards; the time is that of the folder's last change",
        )
        for name, entry in find_removals(proplet.rules).items()
        if os.path.isdir(folder := proplet.data / name)  # noqa: PTH112 - never raises
    ]


def store_returned_datasets(proplet: LocalProplet) -> None:
    """Store the entries of `find_returned_datasets`, if this user may."""
    with suppress(UsageError):
        if find_returned_datasets(proplet):
            with lock_for_edit(proplet.rules) as rules:
                record_findings(rules, find_returned_datasets(proplet))
