"""Detecting that an over-the-air upgrade has left a device's `roost` command behind.

The command does not switch to that release itself. Owners run it as root, and the release is
chosen by the server and writable by the proplet's user.
"""

import shlex

from roost.site.state_dir import StateDir
from roost.updater.launch import find_release_store


def outdated_command_note(state: StateDir, version: str) -> str | None:
    """Return a note if this machine's proplet runs a release other than `version`, else None."""
    try:
        store = find_release_store(state.device_dir / "state")
        if store is None or (release := store.read().runs) is None:
            return None
    except (OSError, ValueError):
        return None
    if release == version or release.startswith((f"{version}.", f"{version}+")):
        return None  # A release's name is its version followed by a digest.
    command = shlex.quote(str(store.python(release).with_name("roost")))
    return (
        f"this command is Roost {version}, but this device's proplet runs {release}: "
        f"install that version with pip, or run {command}, which cannot serve the owner's page or "
        "export models"
    )
