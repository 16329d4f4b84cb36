"""Recovery from a damaged Mosquitto store, whose contents the services republish (BROKER-098)."""

import re
from collections.abc import Iterable
from pathlib import Path
from typing import Final

from roost.wire.notes import Note

_LOAD_ERROR: Final = "Couldn't open database"
"""Mosquitto's only sign of an unreadable store: it exits with 1 after every startup error."""


def find_store(config: Path) -> Path | None:
    """Return the store file that a Mosquitto configuration names, or None if it names none."""
    location = re.search(r"(?m)^persistence_location (.+)$", config.read_text())
    return None if location is None else Path(location[1], "mosquitto.db")


def set_aside_damaged_store(config: Path, output: Iterable[str]) -> Note | None:
    """Rename a store that Mosquitto failed to load, replacing any earlier damaged one.

    Args:
        config: The configuration of the Mosquitto that exited.
        output: Its last lines of output.

    Returns:
        A warning for the user, or None if the store is not why it exited.

    Raises:
        OSError: If the store cannot be renamed.
    """
    store = find_store(config) if any(_LOAD_ERROR in line for line in output) else None
    if store is None or not store.exists():
        return None
    damaged = store.replace(store.with_suffix(".db.damaged"))
    return Note.warning(
        f"cannot read the broker's store; moved it to {damaged} and starting without it. "
        "The services republish their states and models. Repeat any request that was still queued"
    )
