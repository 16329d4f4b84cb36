"""The ids of the starts by which a round calls its reserve (RULE-011)."""

import re
from typing import Final

_CALL: Final = re.compile(r"\.reserve[0-9]+$")


def launch_id(round_id: str, number: int) -> str:
    """Return the `round_id` of the start that makes a round's call of this number, from 1."""
    return f"{round_id}.reserve{number}"


def round_of_launch(launch: str) -> str:
    """Return the round that a start with this `round_id` is for."""
    return _CALL.sub("", launch) if ".reserve" in launch else launch
