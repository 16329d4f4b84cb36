"""Leaders and standbys as real processes, each with its own state folder."""

import json
import os
import random
import resource
import signal
import sys
import urllib.error
import urllib.request
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from roost.chassis.effects import Publish
from roost.chassis.mqtt.session import Session
from roost.chassis.service import EXIT_RESTART, EXIT_USAGE
from roost.chassis.settings import BrokerSettings
from roost.chassis.storage.postgres.backend import lease_holders

from tests.conftest import Mosquitto
from tests.support.database_link import DatabaseLink
from tests.support.fault_injection import limit_files
from tests.support.ports import free_port
from tests.support.postgresql import PASSWORD
from tests.support.processes import Process
from tests.support.stores import LONG_LEASE_S, Location
from tests.support.waiting import DEADLINE_S, wait_until

pytestmark = pytest.mark.system
SERVICE = Path(__file__).with_name("counter_service.py")
SHORT_LEASE_S = 6


class Service:
    """One process of the counter service."""

    def __init__(self, folder: Path, broker: str, url: str, lease_s: float) -> None:
        self.folder, self.log, self._port = folder, folder.with_suffix(".log"), free_port()
        settings = {
            "ROOST_BROKER": broker,
            "ROOST_STATE_DIR": str(folder),
            "ROOST_STORE_URL": url,
            "ROOST_LEASE_S": str(lease_s),
            "ROOST_HTTP_PORT": str(self._port),
            "ROOST_LOG_FORMAT": "json",
        }
        with self.log.open("wb") as log:
            self.process = Process([sys.executable, SERVICE], env=os.environ | settings, stderr=log)

    def events(self, name: str) -> list[dict[str, object]]:
        """Return the logged events with a name."""
        lines = self.log.read_text().split("\n")[:-1]
        return [json.loads(line) for line in lines if f'"{name}"' in line]

    def wait_for(self, event: str) -> dict[str, object]:
        """Wait until an event is logged, and return it."""
        return wait_until(lambda: self.events(event))[0]

    def get(self, path: str) -> tuple[int, str]:
        """Return the status and body of a request to the health server."""
        try:
            response = urllib.request.urlopen(f"http://127.0.0.1:{self._port}{path}")
        except urllib.error.HTTPError as error:
            response = error
        with response:
            return response.status, response.read().decode().strip()


class Client:
    """A client that sends words and follows their count."""

    def __init__(self, session: Session) -> None:
        self.session, self.counts = session, list[int]()

    def send(self, word: str) -> None:
        """Publish a word."""
        self.session.publish(Publish("word", word.encode()))

    def wait_for(self, count: int) -> None:
        """Wait until the service has published a count."""
        wait_until(lambda: count in self.counts)


Start = Callable[..., Service]


@pytest.fixture
def start(broker: Mosquitto, tmp_path: Path) -> Iterator[Start]:
    services: list[Service] = []

    def start(name: str, url: str, lease_s: float = LONG_LEASE_S) -> Service:
        services.append(Service(tmp_path / name, broker.url, url, lease_s))
        return services[-1]

    yield start
    for service in services:
        service.process.kill()
        service.process.wait()
        assert PASSWORD not in service.log.read_text()


@pytest.fixture
def client(broker: Mosquitto) -> Iterator[Client]:
    session = Session(BrokerSettings(broker=broker.url), "client", rng=random.Random(1))
    client = Client(session)

    def receive(message, token):
        session.ack(token)
        client.counts.append(int(message.payload))

    session.subscribe("count", receive)
    session.start()
    yield client
    session.stop()


def start_pair(
    start: Start, client: Client, url: str, leader_url: str, lease_s: float = LONG_LEASE_S
) -> tuple[Service, Service]:
    """Start a leader that has stored one word, and a standby."""
    leader = start("leader", leader_url, lease_s)
    client.wait_for(0)
    standby = start("standby", url)
    client.send("one")
    client.wait_for(1)
    standby.wait_for("lease.waiting")
    return leader, standby


def test_standby_takes_over_after_kill(postgresql, start, client):
    """STORE-010, STORE-011."""
    url = postgresql.new_store_url()
    leader, standby = start_pair(start, client, url, url)
    assert (standby.get("/healthz"), standby.get("/livez")) == ((503, "standby"), (200, "ok"))
    assert "roost_leader 0.0" in standby.get("/metrics")[1]
    assert "roost_leader 1.0" in leader.get("/metrics")[1]
    assert not standby.folder.exists()
    assert lease_holders(url, ["counter", "other"])["counter"].endswith(str(leader.folder))

    leader.process.kill()
    leader.process.wait()
    client.send("two")
    client.wait_for(2)
    assert standby.wait_for("lease.acquired")["term"] == 2
    assert standby.get("/healthz") == (200, "ok")
    standby.process.terminate()
    assert standby.process.wait(DEADLINE_S) == 0


def test_frozen_leader_is_replaced_and_exits_when_it_wakes(postgresql, start, client):
    """STORE-012, STORE-013."""
    url = postgresql.new_store_url()
    leader, standby = start_pair(start, client, url, url, SHORT_LEASE_S)
    leader.process.send_signal(signal.SIGSTOP)
    client.send("two")  # The broker delivers it to both processes.
    client.wait_for(2)
    client.send("three")
    client.wait_for(3)
    leader.process.send_signal(signal.SIGCONT)
    assert leader.process.wait(DEADLINE_S) == EXIT_RESTART
    assert len(leader.events("lease.lost")) == 1
    client.send("four")
    client.wait_for(4)
    assert standby.process.poll() is None


def test_partitioned_leader_exits_and_acknowledges_nothing(postgresql, start, client):
    """STORE-012, STORE-013."""
    url = postgresql.new_store_url()
    with DatabaseLink(postgresql) as link:
        leader, standby = start_pair(start, client, url, link.route(url), SHORT_LEASE_S)
        link.is_partitioned = True
        client.send("two")
        assert leader.process.wait(DEADLINE_S) == EXIT_RESTART
        client.wait_for(2)
    assert standby.events("lease.revoked")


def test_leader_with_a_full_disk_yields_only_to_a_writable_standby(postgresql, start, client):
    """STORE-017."""
    url = postgresql.new_store_url()
    leader, standby = start_pair(start, client, url, url)
    limit_files(leader.process.pid, 90_000)  # One download fails, but the disks are equally good.
    client.send("100000")
    client.wait_for(2)
    assert str(leader.folder) in leader.wait_for("state.unwritable")["why"]

    for service in (leader, standby):
        limit_files(service.process.pid, 32_768)
    wait_until(lambda: "full or read-only" in standby.get("/healthz")[1])
    client.send("100001")
    client.wait_for(3)
    assert not leader.events("lease.lost")

    limit_files(standby.process.pid, resource.RLIM_INFINITY)
    wait_until(lambda: standby.get("/healthz")[1] == "standby")
    client.send("100002")
    client.wait_for(4)
    assert (standby.folder / "blob").stat().st_size == 100_002
    assert leader.process.wait(DEADLINE_S) == EXIT_RESTART
    assert "yielding to a standby" in leader.wait_for("lease.lost")["why"]


def test_services_wait_while_postgresql_is_down(postgresql, start, client):
    """STORE-015."""
    url = postgresql.new_store_url()
    leader, standby = start_pair(start, client, url, url)
    standby.process.send_signal(signal.SIGSTOP)  # Otherwise it could win during the shutdown.
    postgresql.stop()
    try:
        standby.process.send_signal(signal.SIGCONT)
        assert leader.process.wait(DEADLINE_S) == EXIT_RESTART
        restarted = start("leader", url)
        client.send("two")
        assert "PostgreSQL at 127.0.0.1" in restarted.wait_for("lease.waiting")["why"]
        assert restarted.get("/healthz")[1].startswith("standby: waiting for PostgreSQL at")
        restarted.process.terminate()
        assert restarted.process.wait(DEADLINE_S) == 0
    finally:
        postgresql.start()
    client.wait_for(2)


def test_state_in_the_other_store_is_refused(postgresql, start, tmp_path):
    """STORE-005."""
    url = postgresql.new_store_url()
    with Location(tmp_path / "sqlite").open(), Location(tmp_path / "moved", url).open():
        pass
    for service in (start("sqlite", url), start("moved", "")):
        assert service.process.wait(DEADLINE_S) == EXIT_USAGE
        assert "`roost site move --store-url " in service.wait_for("service.refused")["why"]
    assert not (tmp_path / "moved/state.sqlite").exists()
