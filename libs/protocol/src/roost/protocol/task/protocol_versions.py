"""The version of the task protocol (TASK-100).

The version increases when the meaning of a message changes, but not for a new field that readers
may ignore.
"""

from collections.abc import Mapping
from typing import Final

NAME: Final = "task"
VERSION = 1
FIRST: Final = 1
"""The version assumed for a proplet that does not report one."""
TRANSFER: Final = "transfer"
"""The key in ``Presence.protocols`` of an agent that can request on-demand blobs."""


def supported_protocols() -> dict[str, int]:
    """Return the protocol versions to announce in a presence."""
    return {NAME: VERSION, TRANSFER: 1}


def version_of(protocols: Mapping[str, int]) -> int:
    """Return the task protocol version from the ``protocols`` field of a presence."""
    return protocols.get(NAME, FIRST)
