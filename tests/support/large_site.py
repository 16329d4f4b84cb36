"""A secured broker with service processes and simulated presences."""

import json
import os
import sys
from collections.abc import Callable, Iterable
from contextlib import AbstractContextManager
from pathlib import Path
from typing import Any

from roost.chassis.effects import Publish
from roost.chassis.transfer.fetcher import publish_all
from roost.client.mqtt.connection import BrokerConnection

from tests.support.processes import Process
from tests.support.secured_broker import SecuredBroker, await_connected
from tests.support.waiting import DEADLINE_S


class Site:
    """A broker, its services and simulated presences."""

    def __init__(self, root: Path, broker: SecuredBroker, *, has_short_queue: bool) -> None:
        self.root, self.broker = root, broker
        self._overrides = (
            {"ROOST_GENERATED_ACL": "false"} if has_short_queue else {"ROOST_START_WINDOW": "0"}
        )
        self.url = f"mqtt://127.0.0.1:{broker.site.loopback_port}"
        self.services: dict[str, Process[bytes]] = {}

    def start(self, name: str) -> None:
        """Start a service, and wait until it is connected."""
        log = self.root / f"{name}.log"
        environment = {
            **os.environ,
            **self.broker.settings_of("services", name),
            "ROOST_STATE_DIR": str(self.root / name),
            "ROOST_WORKLOADS": self.broker.site.workloads,
            **self._overrides,
        }
        with log.open("wb") as out:
            command = [sys.executable, "-m", f"roost.{name.replace('-', '_')}"]
            self.services[name] = Process(command, env=environment, stdout=out, stderr=out)
        await_connected(log, self.services[name])

    def kill(self, name: str) -> None:
        """Kill a service."""
        process = self.services.pop(name)
        process.kill()
        process.wait(DEADLINE_S)

    def close(self) -> None:
        """Kill all services."""
        for name in list(self.services):
            self.kill(name)

    def connect(self) -> AbstractContextManager[BrokerConnection]:
        """Connect with all permissions."""
        return BrokerConnection.connect(self.url)

    def announce(self, names: Iterable[str], **fields: Any) -> None:
        """Retain presences."""
        fields = {"status": "online", "boot_id": "b", "mounts": ["train"], **fields}
        messages = [
            Publish(
                f"proplets/{name}/presence",
                json.dumps({"proplet_id": name, **fields}).encode(),
                retain=True,
            )
            for name in names
        ]
        with self.connect() as connection:
            publish_all(connection.session, messages, DEADLINE_S)

    def await_directory(self, condition: Callable[[Any], bool]) -> None:
        """Wait for an announcement at which a condition holds."""
        with self.connect() as connection:
            connection.subscribe("proplets/directory")
            connection.await_message(
                lambda received: condition(json.loads(received.payload)), DEADLINE_S, "no change"
            )
