"""A dashboard without sockets: a broker in memory on one side, HTTP requests on the other."""

import asyncio
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import httpx
import pytest
from roost.chassis.effects import Publish
from roost.chassis.received_message import ReceivedMessage
from roost.client.requests.built_in_guests import list_training_digests
from roost.client.state.read_model import ReadModel
from roost.dashboard.adapters.app import create_app
from roost.dashboard.adapters.credentials import AccessTokens
from roost.dashboard.adapters.live_read_model import LiveReadModel
from roost.dashboard.adapters.local_storage import LocalStorage
from roost.dashboard.adapters.logins import LoginRegistry

from tests.support.memory_broker import MemoryBroker

NAME = "127.0.0.1:8080"


@dataclass
class DashboardHarness:
    """A dashboard that was started, and its broker."""

    broker: MemoryBroker = field(default_factory=MemoryBroker)
    tokens: AccessTokens | None = None
    site: Path | None = None
    machine: LocalStorage | None = None
    time: float = 1000.0
    users_file: Path | None = None
    logins_folder: Path = Path("/nonexistent/logins")

    def __post_init__(self) -> None:
        """Connect it."""
        self.session = self.broker.session()
        site = ReadModel(trainers=list_training_digests())
        self.watch = LiveReadModel(self.session, lambda: self.time, site)
        names = None if self.tokens else {NAME}
        self.logins = LoginRegistry(self.logins_folder, lambda: self.time)
        self.app = create_app(
            self.watch,
            names,
            self.tokens,
            self.site,
            self.machine,
            logins=self.logins,
            users_file=self.users_file,
        )
        self.session.start()

    def publish(self, *messages: ReceivedMessage) -> None:
        """Publish retained messages."""
        for each in messages:
            self.broker.route(Publish(each.topic, each.payload, retain=True))

    def call(self, method: str, path: str, **more: Any) -> httpx.Response:
        """Send a request."""

        async def send() -> httpx.Response:
            transport = httpx.ASGITransport(self.app)
            async with httpx.AsyncClient(transport=transport, base_url=f"http://{NAME}") as client:
                return await client.request(method, path, **more)

        return asyncio.run(send())

    def get(self, path: str, **query: object) -> Any:
        """Send a GET request that must succeed."""
        answer = self.call("GET", f"/api/v1/{path}", params=query)
        assert answer.status_code == 200, answer.text
        return answer.json()


@pytest.fixture
def harness() -> DashboardHarness:
    """Return a dashboard that has received no messages."""
    return DashboardHarness()
