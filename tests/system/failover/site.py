"""A highly available site in network namespaces, started with the commands of its guide."""

import json
import re
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import TypeVar

from roost.protocol.task import topics as task_topics
from roost.protocol.task.presence import Presence, PresenceStatus
from roost.site.broker_folder import BrokerFolder

from tests.support.haproxy import read_backends
from tests.support.network_namespaces import Network, virtual_network
from tests.support.programs import require_program
from tests.support.seaweedfs import ENVIRONMENT
from tests.support.waiting import wait_until
from tests.system.faults.fleet import write_samples

from .machines import Machine
from .observer import Observer
from .storage import PLACEHOLDERS, Storage

ROOT = Path(__file__).parents[3]
GUIDE = ROOT / "docs" / "guides" / "operations" / "high-availability.md"
SERVICES = ("manager", "coordinator", "model-server", "sum-server")
ADDRESS = "roost.example"
_ADDRESSES = {
    "third": "10.0.0.10",
    "server-1": "10.0.0.11",
    "server-2": "10.0.0.12",
    "broker-1": "10.0.0.21",
    "broker-2": "10.0.0.22",
    "laptop": "10.0.0.30",
    **{f"device-{number}": f"10.0.0.{30 + number}" for number in range(1, 10)},
}
_Found = TypeVar("_Found")


def printed_commands(name: str, page: Path = GUIDE) -> str:
    """Return a named code block of a guide, with the credentials filled in."""
    pattern = rf"<!-- run: {name} -->\n```sh\n(.*?)\n```"
    (script,) = re.findall(pattern, page.read_text(encoding="utf-8"), re.DOTALL)
    for placeholder, value in PLACEHOLDERS.items():
        script = script.replace(placeholder, value)
    return str(script)


class Site:
    """Two servers, two brokers, enrolled devices, and a third host for everything else.

    Attributes:
        third: The host of PostgreSQL, S3 and HAProxy.
        laptop: A client that reaches the site through HAProxy.
    """

    def __init__(self, network: Network, root: Path, stack: ExitStack) -> None:
        self._network, self._root, self._stack = network, root, stack
        hosts = [f"{address} {name}" for name, address in _ADDRESSES.items()]
        hosts += ["127.0.0.1 localhost", f"{_ADDRESSES['third']} {ADDRESS} db.example s3.example"]
        (root / "hosts").write_text("\n".join(hosts) + "\n")
        self._machines: list[Machine] = []
        self.devices: list[Machine] = []
        self.third, self.laptop = self._add("third"), self._add("laptop")
        self.servers = self._add("server-1"), self._add("server-2")
        self.brokers = self._add("broker-1"), self._add("broker-2")
        self.storage = Storage(self.third.host, root / "s3", stack)

    def _add(self, name: str) -> Machine:
        host = self._network.add_host(name, _ADDRESSES[name])
        env = {key: value for key, value in ENVIRONMENT.items() if "ACCESS_KEY" not in key}
        machine = Machine(host, self._root, env)
        if name != "third":  # Its storage servers are stopped first, in good order.
            self._stack.callback(machine.kill)
        self._machines.append(machine)
        return machine

    def start(self, devices: int) -> None:
        """Start the site with the first server active."""
        first, second = self.servers
        (self.third.home / "deploy").symlink_to(ROOT / "deploy")
        self.start_server(first)
        for broker in self.brokers:
            self.start_broker(broker)
        self.third.start(printed_commands("proxy"))
        self.await_leader(first)
        self.start_server(second)
        for broker in self.brokers:
            self.await_health("brokers", broker)
        self.await_health("enrollment", first)
        folder = BrokerFolder(first.home / ".roost" / "broker")
        password = folder.read_environment("people", "operator")["ROOST_PASSWORD"]
        self.observer = Observer(self.laptop, ADDRESS, password, folder.paths.ca_file.read_bytes())
        for _ in range(devices):
            self.enroll(first)
        self.await_standby(second)

    def start_server(self, server: Machine) -> None:
        """Run `roost up`."""
        server.start(printed_commands("server"))

    def start_broker(self, broker: Machine) -> None:
        """Run `roost broker serve`."""
        broker.start(printed_commands("broker"))

    def enroll(self, server: Machine) -> Machine:
        """Invite a new device on a server, enroll it, give it data and start its proplet."""
        device = self._add(f"device-{len(self.devices) + 1}")
        invitation = json.loads(server.run(f"roost device invite {device.name} --json"))["line"]
        device.run(f"roost device join '{invitation}' --dir proplet")
        write_samples(device.home / "proplet" / "data", len(self.devices))
        device.start("set -a; . proplet/proplet.env; exec python -m roost.proplet")
        self.devices.append(device)
        topic = task_topics.PRESENCE.format(proplet_id=device.name)

        def is_online() -> bool:
            presence = self.observer.last(topic)
            return bool(presence and Presence.decode(presence).status is PresenceStatus.ONLINE)

        self.until(is_online, f"{device.name} is online")
        return device

    def until(self, find: Callable[[], _Found | None], what: str, poll_s: float = 0.05) -> _Found:
        """Wait for a result. A failure, or a command that exits, shows every machine's log."""

        def logs() -> str:
            return "\n".join(machine.tail() for machine in self._machines)

        def probe() -> _Found | None:
            if not (found := find()):
                crashed = [machine.name for machine in self._machines if machine.has_crashed]
                assert not crashed, f"a command exited on {crashed} before {what}\n{logs()}"
            return found

        return wait_until(probe, what, details=logs, max_pause_s=poll_s)

    def leader(self, service: str = "coordinator") -> Machine:
        """Return the server that holds a service's lease, once one does."""
        by_address = {server.host.address: server for server in self.servers}
        return self.until(
            lambda: by_address.get(self.storage.leaders([service])[service] or ""),
            f"the {service} has a leader",
            poll_s=0.2,
        )

    def other(self, machine: Machine) -> Machine:
        """Return the other server, or the other broker."""
        first, second = self.servers if machine in self.servers else self.brokers
        return second if machine is first else first

    def await_leader(self, server: Machine) -> None:
        """Wait until a server holds every lease."""
        self.until(
            lambda: set(self.storage.leaders(SERVICES).values()) == {server.host.address},
            f"{server.name} holds every lease",
            poll_s=0.2,
        )

    def lease_events(self, server: Machine, service: str) -> Sequence[str]:
        """Return the names of the lease events that a service has logged on a server."""
        return re.findall(r"\blease\.\w+", self.service_log(server, service))

    def service_log(self, server: Machine, service: str) -> str:
        """Return what a service has logged on a server, in all of its processes."""
        log = server.home / ".roost" / "logs" / f"{service}.log"
        return log.read_text(errors="replace") if log.exists() else ""

    def count_logged(self, service: str, pattern: str) -> int:
        """Return how often a regular expression occurs in a service's logs on both servers."""
        logs = (self.service_log(server, service) for server in self.servers)
        return sum(len(re.findall(pattern, log)) for log in logs)

    def await_standby(self, server: Machine) -> None:
        """Wait until every service of a server waits for its lease."""
        self.until(
            lambda: all(
                self.lease_events(server, service)[-1:] == ["lease.waiting"] for service in SERVICES
            ),
            f"{server.name} is a standby",
        )

    def await_health(self, section: str, machine: Machine, *, is_up: bool = True) -> None:
        """Wait until a section of HAProxy has marked a server or broker as up, or as down."""
        name = "first" if machine in (self.servers[0], self.brokers[0]) else "second"

        def is_marked() -> bool:
            with self.third.host.entered():
                backend = read_backends(section).get(name)
            return backend is not None and (backend.is_up if is_up else backend.is_down)

        self.until(is_marked, f"{section}/{name} is {'up' if is_up else 'down'}", poll_s=0.2)

    def await_return(self, machine: Machine) -> None:
        """Wait until a repaired server or broker could take over."""
        if machine in self.servers:
            self.await_standby(machine)
        else:
            self.await_health("brokers", machine)

    def brokers_in_use(self) -> list[Machine]:
        """Return the brokers that have connections through HAProxy."""
        with self.third.host.entered():
            backends = read_backends("brokers").values()
        return [each for each, seen in zip(self.brokers, backends, strict=True) if seen.connections]


@contextmanager
def running_site(root: Path, *, devices: int) -> Iterator[Site]:
    """Yield a running site, or skip the test if a server or the privileges are missing."""
    for program in ("haproxy", "mosquitto", "mosquitto_sub", "weed"):
        require_program(program)
    with virtual_network() as network, ExitStack() as outer, ExitStack() as stack:
        site = Site(network, root, stack)
        outer.callback(site.third.kill)
        site.start(devices)
        yield site
