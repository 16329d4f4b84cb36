"""Hosts as Linux network namespaces on a virtual switch. No traffic leaves them. Needs root."""

from __future__ import annotations

import ctypes
import itertools
import os
import signal
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

import pytest

from tests.support.programs import find_program
from tests.support.waiting import DEADLINE_S

_CLONE_NEWNET = 0x40000000
_NUMBERS = itertools.count()


def _ip(*args: str) -> str:
    argv = [str(find_program("ip")), *args]
    result = subprocess.run(argv, capture_output=True, text=True, check=False, timeout=DEADLINE_S)
    assert result.returncode == 0, f"{argv}: {result.stderr}"
    return result.stdout


def _enter(descriptor: int) -> None:
    if ctypes.CDLL(None, use_errno=True).setns(descriptor, _CLONE_NEWNET):
        raise OSError(ctypes.get_errno(), "cannot enter a network namespace")


class Namespace:
    """A network namespace and the processes in it."""

    def __init__(self, name: str) -> None:
        self.name = name
        self._id = f"roost-test-{os.getpid()}-{next(_NUMBERS)}-{name}"
        self.path = Path("/run/netns", self._id)
        _ip("netns", "add", self._id)
        self.ip("link", "set", "lo", "up")

    def ip(self, *args: str) -> None:
        """Run `ip` in the namespace."""
        _ip("-n", self._id, *args)

    def argv(self, *argv: object) -> list[str]:
        """Return a command line that runs a program in the namespace."""
        return [str(find_program("ip")), "netns", "exec", self._id, *map(str, argv)]

    @contextmanager
    def entered(self) -> Iterator[None]:
        """Move this thread into the namespace. Its new sockets, threads and children stay there."""
        with (
            Path("/proc/thread-self/ns/net").open("rb") as previous,
            self.path.open("rb") as namespace,
        ):
            _enter(namespace.fileno())
            try:
                yield
            finally:
                _enter(previous.fileno())

    def pids(self) -> set[int]:
        """Return the processes in the namespace, all of which descend from the test."""
        return set(map(int, _ip("netns", "pids", self._id).split())) - {os.getpid()}

    def send_signal(self, number: signal.Signals) -> None:
        """Signal every process, including those that are forked in the meantime."""
        signalled = set[int]()
        while remaining := self.pids() - signalled:
            for pid in sorted(remaining):
                with suppress(ProcessLookupError):
                    os.kill(pid, number)
            signalled |= remaining

    def delete(self) -> None:
        """Kill the processes and remove the namespace."""
        self.send_signal(signal.SIGKILL)
        _ip("netns", "delete", self._id)


class Host(Namespace):
    """A namespace with one address and a cable to a switch."""

    def __init__(self, name: str, address: str, switch: Namespace) -> None:
        super().__init__(name)
        self._switch, self._port = switch, f"port{next(_NUMBERS)}"
        switch.ip("link", "add", self._port, "type", "veth", "peer", "eth0", "netns", self._id)
        self.move(address)
        self.ip("link", "set", "eth0", "up")
        self.reconnect()

    def move(self, address: str) -> None:
        """Change the host's address, as another DHCP server would."""
        self.address = address
        self.ip("address", "flush", "dev", "eth0")
        self.ip("address", "add", f"{address}/24", "dev", "eth0")

    def limit_bandwidth(self, mbit_s: float) -> None:
        """Limit the host's cable in each direction."""
        limit = ("root", "tbf", "rate", f"{mbit_s}mbit", "burst", "256kb", "latency", "50ms")
        for namespace, interface in ((self, "eth0"), (self._switch, self._port)):
            argv = namespace.argv(find_program("tc"), "qdisc", "replace", "dev", interface, *limit)
            subprocess.run(argv, check=True, timeout=DEADLINE_S)

    def cut_off(self) -> None:
        """Drop all packets silently. The host's link stays up, and no connection is reset."""
        self._switch.ip("link", "set", self._port, "nomaster")

    def reconnect(self) -> None:
        """Deliver the host's packets again."""
        self._switch.ip("link", "set", self._port, "master", "br0", "up")


class Network:
    """A switch and its hosts, whose addresses must share a /24 prefix."""

    def __init__(self, switch: Namespace) -> None:
        self._switch = switch
        self.hosts: dict[str, Host] = {}
        switch.ip("link", "add", "br0", "type", "bridge")
        switch.ip("link", "set", "br0", "up")

    def add_host(self, name: str, address: str) -> Host:
        """Connect a new host."""
        self.hosts[name] = Host(name, address, self._switch)
        return self.hosts[name]


@contextmanager
def virtual_network() -> Iterator[Network]:
    """Yield an empty network, or skip the test if this user cannot create namespaces."""
    try:
        switch = Namespace("switch")
    except (AssertionError, OSError):
        pytest.skip("SKIPPED LOUDLY: network namespaces need root and `ip` (Debian: iproute2)")
    hosts: dict[str, Host] = {}
    try:
        network = Network(switch)
        hosts = network.hosts
        yield network
    finally:
        for namespace in (*hosts.values(), switch):
            namespace.delete()
