"""A real mosquitto with the configuration that `roost broker setup` writes, and clients for it."""

from __future__ import annotations

import queue
import ssl
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import paho.mqtt.client as paho
import pytest
from paho.mqtt.enums import CallbackAPIVersion
from paho.mqtt.properties import Properties
from roost.site import device_admin
from roost.site.accounts.users import REQUESTERS, Role, new_password
from roost.site.broker_config.mosquitto import detect_release, find_mosquitto
from roost.site.broker_folder import BrokerFolder
from roost.site.invitations import InvitationUrl
from roost.site.join_server import JoinServer
from roost.site.login_check import log_in
from roost.site.settings import SiteSettings
from roost.site.tls import certificates

from tests.support.ports import free_port, wait_open
from tests.support.processes import Process
from tests.support.waiting import DEADLINE_S, wait_until

NOT_AUTHORIZED = 135
WORKLOADS = Path(__file__).parents[2] / "workloads"
NOW = datetime.now(UTC)
Serve = Callable[..., JoinServer]


@dataclass
class SecuredBroker:
    """A running broker with users, and their passwords."""

    folder: BrokerFolder
    process: Process[bytes]
    passwords: dict[str, str] = field(default_factory=dict)

    @property
    def site(self) -> SiteSettings:
        """The settings that the configuration was generated from."""
        return self.folder.site()

    @property
    def authority(self) -> Path:
        """The CA certificate that clients trust."""
        return self.folder.paths.ca_file

    def add(self, name: str, role: Role = Role.DEVICE) -> str:
        """Add a user, and wait until the broker accepts the login."""
        password = self.passwords[name] = new_password()
        self.folder.add_user(name, role, password)
        url = self.site.operator_url if role in REQUESTERS else self.site.url
        log_in(self.folder.environment(name, password, url))
        return name

    def settings_of(self, kind: str, name: str) -> dict[str, str]:
        """What `roost broker setup` wrote for a service or a person."""
        lines = self.folder.paths.settings(kind, name).read_text().splitlines()
        return dict(line.split("=", 1) for line in lines)


def make_site(folder: Path, **more: Any) -> SiteSettings:
    """Return default site settings with loopback addresses."""
    ports = {name: free_port() for name in ("port", "people_port", "join_port", "loopback_port")}
    return SiteSettings(
        **{
            "listen": "127.0.0.1", "hosts": ("127.0.0.1", "localhost"), "prefix": "",
            "name": f"site-{free_port()}", "workloads": str(WORKLOADS),
            "run_as": "root" if folder.owner() == "root" else None,
            **ports, **more,
        }
    )  # fmt: skip


@contextmanager
def running_broker(
    root: Path, site: SiteSettings, program: str | None = None, max_queued: int | None = None
) -> Iterator[SecuredBroker]:
    """Set a folder up and run mosquitto on it: the installed one, or another program."""
    program = program or find_mosquitto()
    if program is None:
        pytest.skip("SKIPPED LOUDLY: mosquitto is not installed (Debian: apt install mosquitto)")
    folder = BrokerFolder(root / "broker")
    folder.setup(site, NOW, detect_release(program))
    if max_queued is not None:
        with folder.paths.config.open("a") as config:
            config.write(f"max_queued_messages {max_queued}\n")
    log = root / "mosquitto.log"
    with log.open("ab") as out:
        process = Process([program, "-c", folder.paths.config], stdout=out, stderr=out)
    secured = SecuredBroker(folder, process)
    for name in ("manager", "manager-fwd", "coordinator", "model-server"):
        secured.passwords[name] = secured.settings_of("services", name)["ROOST_PASSWORD"]
    operator = secured.settings_of("people", "operator")
    secured.passwords["operator"] = operator["ROOST_PASSWORD"]
    try:
        # All of them: they are opened one after the other.
        for port in filter(None, (site.port, site.people_port, site.loopback_port)):
            assert wait_open("127.0.0.1", port, DEADLINE_S), log.read_text()
        yield secured
    finally:
        process.kill()
        process.wait(DEADLINE_S)


def await_connected(log: Path, process: Process[bytes]) -> None:
    """Wait until a service is connected, since earlier requests are lost."""

    def is_connected() -> bool:
        found = "broker.connected" in log.read_text()
        assert found or process.poll() is None, log.read_text()
        return found

    wait_until(is_connected, "the service is connected", details=log.read_text)


def await_certificate(broker: SecuredBroker) -> None:
    """Wait until Mosquitto presents the certificate in its folder."""
    wanted = certificates.fingerprint(broker.folder.paths.certificate.read_bytes())

    def is_presented() -> bool:
        shown = ssl.get_server_certificate(("127.0.0.1", broker.site.port), timeout=DEADLINE_S)
        return certificates.fingerprint(shown.encode()) == wanted

    wait_until(is_presented, "Mosquitto presents the new certificate")


@pytest.fixture(scope="module")
def shared_broker(tmp_path_factory: pytest.TempPathFactory) -> Iterator[SecuredBroker]:
    """One broker for tests that leave it as it was, with the devices p1 and p2."""
    root = tmp_path_factory.mktemp("secured")
    with running_broker(root, make_site(root)) as secured:
        secured.add("p1")
        secured.add("p2")
        secured.add("eye", Role.VIEWER)
        yield secured


@pytest.fixture
def secured_broker(tmp_path: Path) -> Iterator[SecuredBroker]:
    """Return a secured broker for one test."""
    with running_broker(tmp_path, make_site(tmp_path)) as secured:
        yield secured


class Client:
    """One user's connection and its received messages."""

    def __init__(  # noqa: PLR0913 - what a connection can be told
        self,
        broker: SecuredBroker,
        user: str | None,
        *,
        host: str = "127.0.0.1",
        port: int | None = None,
        password: str | None = None,
        client_id: str | None = None,
        will: str | None = None,
        version: int = paho.MQTTv5,
        properties: Properties | None = None,
        authority: Path | None = None,
        clean: bool = True,
    ) -> None:
        self.inbox: queue.SimpleQueue[paho.MQTTMessage] = queue.SimpleQueue()
        self.ended: queue.SimpleQueue[str] = queue.SimpleQueue()
        self._answers: queue.SimpleQueue[Any] = queue.SimpleQueue()
        self._acks: queue.SimpleQueue[tuple[int, int]] = queue.SimpleQueue()
        extra = {"clean_session": clean} if version == paho.MQTTv311 else {}
        self.paho = paho.Client(
            CallbackAPIVersion.VERSION2,
            client_id=client_id or f"test-{user}",
            protocol=version,
            reconnect_on_failure=False,
            **extra,
        )
        site = broker.site
        if user is not None:
            self.paho.username_pw_set(user, password or broker.passwords.get(user))
        if port is None:
            people = user == "operator"
            port = site.people_port if people else site.port
        if port != site.loopback_port:
            self.paho.tls_set(
                ca_certs=str(authority or broker.authority), tls_version=ssl.PROTOCOL_TLS_CLIENT
            )
            self.paho.tls_insecure_set(host != "127.0.0.1")  # A cluster node has no own name.
        if will is not None:
            self.paho.will_set(will, b"forged", qos=1, retain=True)
        self.paho.on_message = lambda _c, _u, message: self.inbox.put(message)
        self.paho.on_connect = lambda _c, _u, _f, *said: self._answers.put(said)
        self.paho.on_disconnect = lambda _c, _u, _f, reason, _p: self.ended.put(str(reason))
        self.paho.on_subscribe = lambda _c, _u, _m, reasons, _p: self._answers.put(reasons)
        self.paho.on_publish = lambda _c, _u, mid, reason, _p: self._acks.put((mid, reason.value))
        more = {"clean_start": clean} if version == paho.MQTTv5 else {}
        self.paho.connect(host, port, keepalive=30, properties=properties, **more)
        self.paho.loop_start()
        self.reason, self.properties = self._answers.get(timeout=DEADLINE_S)

    @property
    def accepted(self) -> bool:
        """Whether the broker accepted the connection."""
        return not self.reason.is_failure

    def subscribe(self, *filters: str) -> list[int]:
        """Subscribe; the broker's reason codes."""
        self.paho.subscribe([(each, 1) for each in filters])
        return [reason.value for reason in self._answers.get(timeout=DEADLINE_S)]

    def publish(self, topic: str, payload: bytes = b"x", *, retain: bool = False) -> int:
        """Publish and return the broker's reason code."""
        wanted = self.paho.publish(topic, payload, qos=1, retain=retain).mid
        mid, reason = self._acks.get(timeout=DEADLINE_S)
        assert mid == wanted
        return reason

    def await_acks(self, number: int) -> None:
        """Wait until a number of publishes have been acknowledged."""
        for _ in range(number):
            self._acks.get(timeout=DEADLINE_S)

    def until(self, topic: str) -> list[str]:
        """Topics that came before this one."""
        found: list[str] = []
        while (message := self.inbox.get(timeout=DEADLINE_S)).topic != topic:
            found.append(message.topic)
        return found

    def drop_connection(self) -> None:
        """Close the connection without a DISCONNECT, so that the last will is sent."""
        sock = self.paho.socket()
        assert sock is not None
        sock.shutdown(2)
        self.ended.get(timeout=DEADLINE_S)

    def close(self) -> None:
        """Disconnect."""
        self.paho.disconnect()
        self.paho.loop_stop()
        self.paho._reset_sockets()


@pytest.fixture
def connect() -> Iterator[Callable[..., Client]]:
    """Connect clients for the length of a test."""
    clients: list[Client] = []

    def connecting(*args: Any, **more: Any) -> Client:
        clients.append(Client(*args, **more))
        return clients[-1]

    yield connecting
    for client in clients:
        client.close()


@pytest.fixture
def admin_client(shared_broker: SecuredBroker, connect: Callable[..., Client]) -> Client:
    """Return an anonymous loopback client, which has all permissions."""
    client = connect(
        shared_broker, None, port=shared_broker.site.loopback_port, client_id="witness"
    )
    client.subscribe("#")
    client.publish("the/beginning")
    client.until("the/beginning")
    return client


@pytest.fixture
def folder(tmp_path: Path) -> BrokerFolder:
    """A broker's folder; no broker runs on it."""
    made = BrokerFolder(tmp_path / "broker")
    made.setup(make_site(tmp_path), NOW)
    return made


@pytest.fixture
def serve() -> Iterator[Serve]:
    """Start join servers, and end them after the test."""
    running: list[tuple[JoinServer, threading.Thread]] = []

    def start(folder: BrokerFolder, now: datetime = NOW, **more: float) -> JoinServer:
        server = JoinServer(folder, lambda: now, **more)
        thread = threading.Thread(target=server.serve_forever, kwargs={"poll_interval": 0.01})
        thread.start()
        running.append((server, thread))
        return server

    yield start
    for server, thread in running:
        server.shutdown()
        thread.join(DEADLINE_S)
        server.server_close()


def invitation_url(folder: BrokerFolder, name: str | None = None, **labels: str) -> InvitationUrl:
    """Return the invitation URL for one device."""
    return device_admin.invite(folder, name, labels, NOW, timedelta(hours=1))[0]
