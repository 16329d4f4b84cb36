"""Two real brokers with TLS, users and an ACL, behind the shipped HAProxy configuration."""

import grp
import os
import pwd
import random
import shutil
import signal
import subprocess
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from dataclasses import replace
from pathlib import Path

import pytest
from roost.chassis.effects import Publish
from roost.chassis.mqtt.session import Session
from roost.chassis.ports import AckToken
from roost.chassis.received_message import ReceivedMessage
from roost.chassis.settings import BrokerSettings
from roost.site.accounts.users import Role, new_password
from roost.site.broker_config.mosquitto import detect_release, find_mosquitto
from roost.site.broker_folder import BrokerFolder

from tests.support.haproxy import CONFIG, read_backends
from tests.support.ports import free_port, wait_open
from tests.support.processes import Process
from tests.support.programs import require_program
from tests.support.secured_broker import NOT_AUTHORIZED, NOW, Client, SecuredBroker, make_site
from tests.support.waiting import DEADLINE_S, wait_until
from tests.system.faults.processes import ManagedProcess

pytestmark = [pytest.mark.system, pytest.mark.slow]

ADDRESSES = {"first": "127.0.0.2", "second": "127.0.0.3"}
PRESENCE = "proplets/attic/presence"
OTHER_PORTS = ("DASHBOARD_PORT", "PHONE_PORT", "PHONE_TRUST_PORT", "STATS_PORT", "PEER_PORT")


class Pair:
    """The brokers, the proxy, and a device and an operator that reconnect as Roost does."""

    def __init__(self, root: Path, stack: ExitStack) -> None:
        self._root, self._stack = root, stack
        self.folder = BrokerFolder(root / "site")
        self.site = make_site(root, loopback_port=None)
        self.folder.setup(self.site, NOW)
        self.passwords = {"attic": new_password()}
        self.folder.add_user("attic", Role.DEVICE, self.passwords["attic"])
        operator = self.folder.read_environment("people", "operator")
        self.passwords["operator"] = operator["ROOST_PASSWORD"]
        self.brokers = {name: self._broker(name) for name in ADDRESSES}
        self._ports = {name: free_port() for name in OTHER_PORTS}
        self.proxy = self._start_proxy()
        self._received: set[bytes] = set()
        self._probes = 0
        self.device = self._session("attic", self.site.url)
        self.operator = self._session("operator", self.site.operator_url)
        self.operator.subscribe(PRESENCE, self._receive)

    def _start(
        self, name: str, argv: list[object], env: dict[str, str] | None = None
    ) -> ManagedProcess:
        log = self._root / f"{name}.log"

        def begin() -> Process[bytes]:
            with log.open("ab") as out:
                process = Process(
                    list(map(str, argv)), stdout=out, stderr=out, env=env, start_new_session=True
                )
            self._stack.callback(_kill_group, process)
            return process

        life = ManagedProcess(name, begin, log)
        life.start()
        return life

    def _broker(self, name: str) -> ManagedProcess:
        program, address = find_mosquitto(), ADDRESSES[name]
        copy = BrokerFolder(shutil.copytree(self.folder.paths.root, self._root / name))
        copy.setup(replace(self.site, listen=address), NOW, detect_release(program))
        life = self._start(name, [program, "-c", copy.paths.config])
        assert wait_open(address, self.site.people_port, DEADLINE_S), life.log_tail()
        return life

    def _start_proxy(self) -> ManagedProcess:
        user = pwd.getpwuid(os.getuid()).pw_name
        if user not in {group.gr_name for group in grp.getgrall()}:
            pytest.skip(f"SKIPPED LOUDLY: HAProxy needs a group named {user}")
        first, second = ADDRESSES.values()
        settings = {
            "BROKER_1": first, "BROKER_2": second, "SERVER_1": first, "SERVER_2": second,
            "LISTEN": "127.0.0.1", "RUN_AS": user, "DEVICE_PORT": self.site.port,
            "PEOPLE_PORT": self.site.people_port, "JOIN_PORT": self.site.join_port, **self._ports,
        }  # fmt: skip
        env = {name: str(value) for name, value in settings.items()}
        return self._start("haproxy", [require_program("haproxy"), "-W", "-f", CONFIG], env)

    def _session(self, user: str, url: str) -> Session:
        settings = BrokerSettings(
            broker=url,
            username=user,
            password=self.passwords[user],
            ca_file=self.folder.paths.ca_file,
        )
        session = Session(settings, user, rng=random.Random(1))
        session.start()
        self._stack.callback(session.stop)
        return session

    def _receive(self, message: ReceivedMessage, token: AckToken) -> None:
        self.operator.ack(token)
        self._received.add(message.payload)

    def until(self, condition: Callable[[], object]) -> None:
        """Wait for a condition; a failure shows the proxy's log."""
        wait_until(condition, details=self.proxy.log_tail)

    def connections(self) -> dict[str, int]:
        """Return the number of connections of each broker that has any."""
        backends = read_backends("brokers", self._ports["STATS_PORT"])
        return {name: each.connections for name, each in backends.items() if each.connections}

    def await_up(self, name: str) -> None:
        """Wait until a broker passes its health check."""
        port = self._ports["STATS_PORT"]
        self.until(lambda: (each := read_backends("brokers", port).get(name)) and each.is_up)

    def await_united(self) -> str:
        """Wait until the operator receives the device's messages; return their broker."""
        self._probes += 1
        payload = str(self._probes).encode()

        def is_delivered() -> bool:
            if self.device.connected:
                self.device.publish(Publish(PRESENCE, payload, retain=True))
            return payload in self._received and list(self.connections().values()) == [2]

        self.until(is_delivered)
        (name,) = self.connections()
        return name

    def connect(self, user: str | None, **options: str) -> Client:
        """Connect through the proxy once."""
        process = self.proxy.process
        assert isinstance(process, Process)
        return Client(SecuredBroker(self.folder, process, self.passwords), user, **options)

    def check_new_client_joins(self, name: str) -> None:
        """Assert that a new connection goes to the same broker as the existing ones."""
        client = self.connect("operator")
        try:
            assert client.accepted
            assert self.connections().keys() == {name}
        finally:
            client.close()

    def signal(self, life: ManagedProcess, number: signal.Signals) -> None:
        """Send a signal to a broker or to the proxy."""
        os.kill(life.pids[-1], number)


def _kill_group(process: Process[bytes]) -> None:
    if process.poll() is None:
        os.killpg(process.pid, signal.SIGKILL)
    process.wait(DEADLINE_S)


@pytest.fixture
def pair(tmp_path: Path) -> Iterator[Pair]:
    """Yield a pair whose clients are on the first broker."""
    require_program("mosquitto")
    with ExitStack() as stack:
        running = Pair(tmp_path, stack)
        for name in ADDRESSES:
            running.await_up(name)
        assert running.await_united() == "first"
        yield running


def check_access_control(pair: Pair) -> None:
    """Assert that the active broker checks passwords and topics."""
    for user, password in ((None, ""), ("operator", "wrong")):
        stranger = pair.connect(user, password=password)
        stranger.close()
        assert not stranger.accepted
    operator = pair.connect("operator")
    try:
        assert operator.publish(PRESENCE) == NOT_AUTHORIZED
    finally:
        operator.close()


def test_fleet_shares_one_broker_through_a_crash_proxy_reload_and_restart(pair: Pair) -> None:
    """The first broker returns while the second is in use (BROKER-090, BROKER-091)."""
    check_access_control(pair)
    pair.brokers["first"].kill()
    pair.until(lambda: "first" not in pair.connections())
    assert pair.await_united() == "second"
    check_access_control(pair)

    pair.brokers["first"].start()
    pair.await_up("first")
    pair.check_new_client_joins("second")

    # The old process must hand its clients over, whichever broker the new process chooses.
    generation = pair.device.generation
    pair.signal(pair.proxy, signal.SIGUSR2)
    pair.until(lambda: pair.device.generation > generation)
    pair.check_new_client_joins(pair.await_united())

    assert pair.proxy.stop() in (0, 128 + signal.SIGTERM)
    pair.proxy.start()
    pair.check_new_client_joins(pair.await_united())


def test_the_fleet_leaves_a_frozen_broker_and_does_not_return(pair: Pair) -> None:
    """A frozen broker accepts TCP connections and closes none (BROKER-090, BROKER-091)."""
    pair.signal(pair.brokers["first"], signal.SIGSTOP)
    assert pair.await_united() == "second"
    pair.signal(pair.brokers["first"], signal.SIGCONT)
    pair.await_up("first")
    pair.check_new_client_joins("second")

    # The choice also outlasts a moment without any client.
    pair.device.stop()
    pair.operator.stop()
    pair.until(lambda: not pair.connections())
    pair.check_new_client_joins("second")


@pytest.mark.thorough
def test_health_checks_do_not_fill_the_broker_log(pair: Pair) -> None:
    """The passive broker has had nothing but health checks."""
    assert "error" not in pair.brokers["second"].log.read_text().lower()


def test_missing_addresses_are_reported() -> None:
    """HAProxy's own message would only report an invalid `server` line."""
    argv = [require_program("haproxy"), "-c", "-f", CONFIG]
    result = subprocess.run(argv, env={}, capture_output=True, text=True, check=False)
    assert result.returncode
    assert "set BROKER_1, BROKER_2, SERVER_1 and SERVER_2" in result.stderr
