"""The site that an operation addresses, and the connection to its broker."""

from __future__ import annotations

import os
import shlex
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager
from dataclasses import dataclass
from typing import TYPE_CHECKING

from roost.client.mqtt.broker_discovery import resolve_broker_url
from roost.site.local_broker_url import find_local_broker_url, require_compose_broker
from roost.site.reporting import Reporter, TransferDisplay
from roost.site.state_dir import StateDir

if TYPE_CHECKING:
    from roost.client.mqtt.connection import BrokerConnection
    from roost.site.device.local_proplets import LocalProplet

_LOOKUP_TIMEOUT_S = 5.0


@dataclass(frozen=True)
class SiteContext:
    """The site, timeout and output of an operation.

    Attributes:
        out: The receiver of progress and results.
        state: The state folder named by `--state`.
        broker: The value of `--broker`, if given.
        timeout_s: The response timeout in seconds.
        timeout_is_explicit: Whether `--timeout` was given explicitly.
    """

    out: Reporter
    state: StateDir
    broker: str | None = None
    timeout_s: float = 30.0
    timeout_is_explicit: bool = False

    @property
    def target_flags(self) -> str:
        """The command-line options that select this same Roost, each with a leading space."""
        broker = f" --broker {shlex.quote(self.broker)}" if self.broker else ""
        return self.state.option + broker

    @property
    def lookup_timeout_s(self) -> float:
        """The timeout for reading existing state: `--timeout` if given, otherwise at most 5 s."""
        return (
            self.timeout_s if self.timeout_is_explicit else min(self.timeout_s, _LOOKUP_TIMEOUT_S)
        )

    @property
    def broker_url(self) -> str:
        """The URL of the broker to connect to.

        In order of precedence: `--broker`, ROOST_BROKER, the state folder's broker, the default.

        Raises:
            NoBroker: If the state folder's broker is known to be unavailable.
        """
        if self.broker or os.environ.get("ROOST_BROKER"):
            return resolve_broker_url(self.broker, self.state.root)
        return find_local_broker_url(self.state)

    @contextmanager
    def connect(self) -> Iterator[BrokerConnection]:
        """Connect to the broker for the duration of the `with` block.

        Raises:
            NoBroker: If the broker is unreachable.
        """
        from roost.client.mqtt.connection import BrokerConnection, silence_logs  # noqa: PLC0415 - only where one is needed

        silence_logs()
        if not self.broker and "ROOST_PROPLET_ID" in os.environ:
            # In a shell with a device's settings, a login would displace the device's proplet.
            from roost.site.device.device_login import find_device_in_environment  # noqa: PLC0415 - as above

            if device := find_device_in_environment():
                with self.connect_to_read(device) as connection:
                    yield connection
                return
        if not self.broker:
            require_compose_broker(self.state)
        with BrokerConnection.connect(self.broker_url) as connection:
            connection.on_transfer = TransferDisplay(self.out)
            yield connection

    def connect_to_read(
        self, device: LocalProplet | None = None
    ) -> AbstractContextManager[BrokerConnection]:
        """Connect to read models, as an enrolled device if nothing else is configured.

        Args:
            device: The device that the command line selects; None for the one enrolled by default.
        """
        from roost.site.device.device_login import find_device_login  # noqa: PLC0415 - slow to import

        if (login := find_device_login(self.state, self.broker, device)) is None:
            if device and device.settings and not (self.broker or "ROOST_BROKER" in os.environ):
                self.out.note(f"using the site in {self.state.root}, not {device.name}'s login")
            return self.connect()
        from roost.site.device.device_connection import connect_as_device  # noqa: PLC0415 - as above

        return connect_as_device(login, self.timeout_s)
