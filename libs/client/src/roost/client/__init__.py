"""The Python client for Roost, for use in scripts and notebooks.

from roost.client import connect

roost = connect()
roost.proplets()

`roost.client.aio` provides the same API for asyncio.
"""

from __future__ import annotations

import os
from pathlib import Path
from typing import TYPE_CHECKING

from roost.client.errors import (
    ForbiddenError,
    NoBroker,
    NotFound,
    RoostError,
    UsageError,
    WaitTimeoutError,
)
from roost.client.mqtt.broker_discovery import DEFAULT_STATE, LocalInstance, resolve_broker_url

if TYPE_CHECKING:
    from collections.abc import Callable

    from roost.client.deployment import Roost

__all__ = [
    "ForbiddenError",
    "NoBroker",
    "NotFound",
    "RoostError",
    "UsageError",
    "WaitTimeoutError",
    "connect",
]


def connect(broker: str | None = None, *, state: str | Path = DEFAULT_STATE) -> Roost:
    """Connect to a Roost deployment and return a client for it.

    ROOST_USERNAME, ROOST_PASSWORD, ROOST_CA_FILE and so on apply, as for the `roost` command.

    Args:
        broker: `mqtt://HOST[:PORT]`, or `auto` to discover the broker on the local network.
            Defaults to ROOST_BROKER, then the state folder's broker, then the default local port.
        state: The state folder of a Roost running on this machine, or its parent folder.

    Raises:
        NoBroker: If the broker cannot be reached.
        UsageError: If the address or a ROOST_… variable is invalid.
    """
    from roost.client.deployment import Roost  # noqa: PLC0415 - `roost --help` needs none of it

    return connect_with(broker, state, Roost)


def connect_with(broker: str | None, state: str | Path, make: Callable[[str], Roost]) -> Roost:
    """Connect to a deployment, building the client from the broker's URL with a given factory."""
    folder = Path(state).expanduser()
    folder = folder / DEFAULT_STATE if (folder / DEFAULT_STATE).is_dir() else folder
    roost = make(resolve_broker_url(broker, folder))
    try:
        with roost.wire():
            return roost
    except NoBroker as error:
        if broker or "ROOST_BROKER" in os.environ or LocalInstance.read(folder) is not None:
            raise
        raise NoBroker(
            f"{folder.absolute()} is not a Roost state folder, and nothing answers at "
            f"{roost.broker}: pass the folder where `roost up` was started, connect(state=FOLDER), "
            "or a broker URL, connect('mqtt://HOST')"
        ) from error
