"""Roost from Python, in a script or a notebook.

from roost.client import connect

roost = connect()
roost.proplets()

For asyncio `roost.client.aio` has the same.
"""

from __future__ import annotations

import os
from pathlib import Path
from typing import TYPE_CHECKING

from roost.client.errors import NoBroker, NotFound, RoostError, UsageProblem, WaitedTooLong
from roost.client.finding import DEFAULT_STATE, Instance, broker_url

if TYPE_CHECKING:
    from collections.abc import Callable

    from roost.client.site import Roost

__all__ = ["NoBroker", "NotFound", "RoostError", "UsageProblem", "WaitedTooLong", "connect"]


def connect(broker: str | None = None, *, state: str | Path = DEFAULT_STATE) -> Roost:
    """Reach a Roost.

    ROOST_USERNAME, ROOST_PASSWORD, ROOST_CA_FILE and so on apply, as for the `roost` command.

    Args:
        broker: `mqtt://HOST[:PORT]`, or `auto` to look for it on the local network. Left out, it
            is ROOST_BROKER, else the broker of the state folder, else the usual port here.
        state: the state folder of a Roost that runs on this machine, or the folder that has it.

    Raises:
        NoBroker: nothing answers there.
        UsageProblem: the address or a ROOST_… variable cannot be used.
    """
    from roost.client.site import Roost  # noqa: PLC0415 - `roost --help` needs none of it

    return reach(broker, state, Roost)


def reach(broker: str | None, state: str | Path, make: Callable[[str], Roost]) -> Roost:
    """What `connect` does; `make` makes a Roost of its broker's URL."""
    folder = Path(state).expanduser()
    folder = folder / DEFAULT_STATE if (folder / DEFAULT_STATE).is_dir() else folder
    roost = make(broker_url(broker, folder))
    try:
        with roost.wire():
            return roost
    except NoBroker as problem:
        if broker or "ROOST_BROKER" in os.environ or Instance.read(folder) is not None:
            raise
        raise NoBroker(
            f"{folder.absolute()} is no state folder of a Roost, and nothing answers at "
            f"{roost.broker}: name the folder where `roost up` was started, connect(state=FOLDER), "
            "or a broker, connect('mqtt://HOST')"
        ) from problem
