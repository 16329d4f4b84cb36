"""The site that an operation addresses, and the connection to its broker."""

from __future__ import annotations

import os
import shlex
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from typing import TYPE_CHECKING

from roost.client.mqtt.broker_discovery import resolve_broker_url
from roost.site.local_broker_url import find_local_broker_url, require_compose_broker
from roost.site.reporting import Reporter, TransferDisplay
from roost.site.state_dir import StateDir

if TYPE_CHECKING:
    from roost.client.mqtt.connection import BrokerConnection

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
        if not self.broker:
            require_compose_broker(self.state)
        with BrokerConnection.connect(self.broker_url) as connection:
            connection.on_transfer = TransferDisplay(self.out)
            yield connection
