"""Broker discovery, defaulting to the Roost instance that runs on this machine."""

from __future__ import annotations

import functools
import json
import os
from dataclasses import dataclass, field
from pathlib import Path

from roost.client.errors import NoBroker

DEFAULT_BROKER = "mqtt://127.0.0.1:1883"
DEFAULT_STATE = ".roost"
"""The state folder of a local Roost, relative to the working directory."""
INSTANCE_FILE = "roost.json"
"""The file in the state folder where the running instance records how to reach it."""


@dataclass(frozen=True)
class LocalInstance:
    """A local Roost instance, as described by `roost.json` in its state folder.

    Attributes:
        pid: The supervisor's process ID.
        broker: The broker's URL, as `mqtt://host:port`.
        kind: The type of broker: `mosquitto`, `embedded` or `external`.
        port: The broker's port.
        proplets: The number of proplets that the instance runs.
        phone_ports: The phone bridge's current or previous ports by setting name, retained
            because phones reconnect to them.
        dashboard: The dashboard's URL, as `http://host:port`; None if there is no dashboard.
        workloads: The folders with workload bindings, the user's before the built-in one.
        phones_use_https: Whether the phone bridge used HTTPS when it last ran. None in the record
            of release 0.5.0 or earlier.
    """

    pid: int
    broker: str
    kind: str
    port: int
    proplets: int
    phone_ports: dict[str, int] = field(default_factory=dict)
    dashboard: str | None = None
    workloads: list[str] = field(default_factory=list)
    phones_use_https: bool | None = None

    @classmethod
    def read(cls, folder: Path) -> LocalInstance | None:
        """Read the Roost instance last started from a state folder, running or not, or None."""
        try:
            record = json.loads((folder / INSTANCE_FILE).read_text(encoding="utf-8"))
            return cls(**{k: v for k, v in record.items() if k in cls.__annotations__})
        except (OSError, ValueError, TypeError):
            return None


def resolve_broker_url(said: str | None, state: Path) -> str:
    """Return the broker URL: the given one, else ROOST_BROKER, the state folder or the default.

    Raises:
        NoBroker: If the choice is `auto` and no broker is found on the local network.
    """
    if url := said or os.environ.get("ROOST_BROKER"):
        return _discover_broker() if url == "auto" else url
    instance = LocalInstance.read(state)
    return instance.broker if instance else DEFAULT_BROKER


@functools.cache
def _discover_broker() -> str:
    """Discover the broker on the local network. The result is cached."""
    from roost.chassis.mqtt.broker_locator import discover_broker_url  # noqa: PLC0415 - rarely needed
    from roost.chassis.mqtt.mdns_records import BrokerNotFoundError  # noqa: PLC0415
    from roost.client.mqtt.connection import broker_settings  # noqa: PLC0415

    try:
        return discover_broker_url(broker_settings(broker="auto"))
    except BrokerNotFoundError as error:
        raise NoBroker(str(error)) from error
