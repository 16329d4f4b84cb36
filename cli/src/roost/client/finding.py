"""Which broker to talk to, where nobody says it: the one of the Roost that runs on this machine."""

from __future__ import annotations

import functools
import json
import os
import socket
from dataclasses import dataclass, field
from pathlib import Path

from roost.client.errors import NoBroker

DEFAULT_BROKER = "mqtt://127.0.0.1:1883"
#: The state folder of a local Roost, in the working directory.
DEFAULT_STATE = ".roost"
#: Where the running instance says how to reach it, in its state folder.
INSTANCE_FILE = "roost.json"


@dataclass(frozen=True)
class Instance:
    """What `roost.json` tells about the instance of a state folder.

    Attributes:
        pid: the supervisor.
        broker: its broker, as `mqtt://host:port`.
        kind: `mosquitto`, `embedded` or `external`.
        port: the broker's port.
        proplets: how many proplets it runs.
        phone_ports: ports of the bridge for phones, now or before, by setting: phones look there.
        dashboard: where browsers see it, as `http://host:port`; None: nowhere.
        workloads: the folders of its workload bindings, the user's before the built-in one.
    """

    pid: int
    broker: str
    kind: str
    port: int
    proplets: int
    phone_ports: dict[str, int] = field(default_factory=dict)
    dashboard: str | None = None
    workloads: list[str] = field(default_factory=list)

    @classmethod
    def read(cls, folder: Path) -> Instance | None:
        """The last instance of a state folder, running or not; None if there was none."""
        try:
            found = json.loads((folder / INSTANCE_FILE).read_text(encoding="utf-8"))
            return cls(**{k: v for k, v in found.items() if k in cls.__annotations__})
        except (OSError, ValueError, TypeError):
            return None


def broker_url(said: str | None, state: Path) -> str:
    """The broker that was named, else ROOST_BROKER, else the state folder's, else the usual port.

    Raises:
        NoBroker: `auto` was named, and there is none on the local network.
    """
    if told := said or os.environ.get("ROOST_BROKER"):
        return _found() if told == "auto" else told
    instance = Instance.read(state)
    return instance.broker if instance else DEFAULT_BROKER


@functools.cache
def _found() -> str:
    """The broker on the local network; looked for once."""
    from roost.chassis.locator import locate  # noqa: PLC0415 - not for most programs
    from roost.chassis.sighting import NoBrokerSeen  # noqa: PLC0415
    from roost.client.connection import broker_settings  # noqa: PLC0415

    try:
        return locate(broker_settings(broker="auto"))
    except NoBrokerSeen as problem:
        raise NoBroker(str(problem)) from problem


def is_open(host: str, port: int, timeout_s: float = 0.5) -> bool:
    """Whether something accepts connections there."""
    try:
        with socket.create_connection((host, port), timeout=timeout_s):
            return True
    except OSError:
        return False


def no_broker(url: str, why: str) -> NoBroker:
    """The error for a broker that did not answer, or not well; no password in its URL is shown."""
    if "@" not in url:
        return NoBroker(why)
    return NoBroker(
        "a broker's URL takes no user name and password: write it as mqtt://HOST:PORT, and set "
        "ROOST_USERNAME and ROOST_PASSWORD"
    )
