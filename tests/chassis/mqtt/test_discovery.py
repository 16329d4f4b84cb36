"""Real multicast DNS, on the loopback interface alone."""

import itertools
import queue
import threading
import uuid
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import ifaddr
import pytest
from roost.chassis.mqtt import discovery
from roost.chassis.mqtt.broker_locator import discover_services
from roost.chassis.mqtt.discovery import Advertiser, browse_services, local_addresses
from roost.chassis.mqtt.mdns_records import SERVICE_TYPE, ServiceRecord
from zeroconf import DNSOutgoing, DNSPointer, EventLoopBlocked, ServiceInfo, Zeroconf

from tests.support.waiting import DEADLINE_S

LOOPBACK = "127.0.0.1"
LOOKS_S = (0.4, 0.8, 1.6, 3.2, 6.4, 12.8, 25.6)
"""Each longer than the one before: on a busy machine answers take their time."""

pytestmark = pytest.mark.system


def seen(site: str, port: int) -> ServiceRecord:
    """Look until a site is told of with this port."""
    looks = (each for seconds in LOOKS_S for each in browse_services(LOOPBACK, seconds))
    return next(each for each in looks if (each.site, each.port) == (site, port))


def test_advertised_record_is_discoverable_and_updated_until_stopped() -> None:
    """BROKER-030."""
    site = f"test-{uuid.uuid4().hex[:8]}"
    told = ServiceRecord(site=site, port=8883, join_port=8885, authorities=("ab" * 16,))
    asked = threading.Event()

    def describe() -> ServiceRecord:
        asked.set()
        return told

    advertiser = Advertiser(describe, LOOPBACK, check_s=0.1)
    advertiser.start()
    try:
        assert asked.wait(DEADLINE_S)
        found = seen(site, 8883)
        # Others on this machine may say under its host name that it has more addresses.
        assert LOOPBACK in found.addresses
        assert found.join_port == 8885
        told = ServiceRecord(site=site, port=9993)
        assert seen(site, 9993)
    finally:
        advertiser.stop()
    assert site not in [each.site for each in browse_services(LOOPBACK, LOOKS_S[2])]


@contextmanager
def neighbour(*names: str) -> Iterator[None]:
    """One who says again and again that there are these, and nothing else of them."""
    ended, (answer, pointer, internet) = threading.Event(), (0x8400, 12, 1)  # RFC 1035
    network = Zeroconf(interfaces=[LOOPBACK])

    def say() -> None:
        while not ended.wait(0.1):
            packet = DNSOutgoing(answer)
            for name in names:
                record = DNSPointer(SERVICE_TYPE, pointer, internet, 4500, name)
                packet.add_answer_at_time(record, 0)
            network.send(packet)

    thread = threading.Thread(target=say)
    thread.start()
    try:
        yield
    finally:
        ended.set()
        thread.join()
        network.close()


def test_unresolvable_names_do_not_hide_the_broker() -> None:
    """Regression: resolving names sequentially used up the timeout (BROKER-034)."""
    told = ServiceRecord(site=f"test-{uuid.uuid4().hex[:8]}", port=8883)
    advertiser = Advertiser(lambda: told, LOOPBACK)
    advertiser.start()
    try:
        with neighbour("of another type.", *(f"a{n}.{SERVICE_TYPE}" for n in range(100))):
            looks = (discover_services(LOOPBACK) for _ in range(20))
            assert any(each.site == told.site for found in looks for each in found)
    finally:
        advertiser.stop()


def test_disabled_advertiser_advertises_nothing() -> None:
    """BROKER-030."""
    advertiser = Advertiser(lambda: pytest.fail("nobody may ask"), "off", check_s=0.01)
    advertiser.start()
    advertiser.stop()


def test_loopback_address_is_advertised_only_on_request() -> None:
    """BROKER-030."""
    assert LOOPBACK not in local_addresses("all")
    assert local_addresses(LOOPBACK) == [LOOPBACK]


def test_advertiser_retries_after_a_zeroconf_error(monkeypatch: pytest.MonkeyPatch) -> None:
    tries, again = itertools.count(), threading.Event()

    def busy(**_: object) -> None:
        if next(tries):
            again.set()
        raise EventLoopBlocked

    monkeypatch.setattr(discovery, "Zeroconf", busy)
    advertiser = Advertiser(lambda: ServiceRecord(site="s", port=1), LOOPBACK, check_s=0.01)
    advertiser.start()
    assert again.wait(DEADLINE_S)
    advertiser.stop()


def test_advertiser_does_not_claim_the_machine_hostname(monkeypatch: pytest.MonkeyPatch) -> None:
    """The system's mDNS responder would detect a conflict and rename the machine (BROKER-035)."""
    said: queue.SimpleQueue[ServiceInfo] = queue.SimpleQueue()

    class Network:
        def __init__(self, **_: object) -> None:
            """Take any interface."""

        def register_service(self, info: ServiceInfo, **_: object) -> None:
            said.put(info)

        def close(self) -> None:
            """Close nothing."""

    monkeypatch.setattr(discovery, "Zeroconf", Network)
    monkeypatch.setattr(discovery.socket, "gethostname", lambda: "hub.example")
    advertiser = Advertiser(lambda: ServiceRecord(site="s" * 64, port=1), LOOPBACK)
    advertiser.start()
    name = said.get(timeout=DEADLINE_S).server
    advertiser.stop()
    assert name.startswith("roost-hub-sss")
    assert len(name.removesuffix(".local.")) <= 63


def test_container_only_addresses_are_not_advertised(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    """Unlike docker0, br0 has a physical interface and is reachable from other hosts.

    BROKER-035.
    """
    links = {
        "eth0": ["device"],
        "docker0": ["bridge", "lower_veth1"],
        "br0": ["bridge", "lower_veth1", "lower_bond0/lower_eth0/device"],
        "tun0": [],
    }
    for name, inner in links.items():
        for each in ("", *inner):
            (tmp_path / name / each).mkdir(parents=True, exist_ok=True)
    adapters = [
        ifaddr.Adapter(name, name, [ifaddr.IP(f"10.0.0.{last}", 24, name)])
        for last, name in enumerate(links, 1)
    ]
    monkeypatch.setattr(discovery, "_NETWORKS", tmp_path)
    monkeypatch.setattr(discovery.ifaddr, "get_adapters", lambda: adapters)
    assert local_addresses("all") == ["10.0.0.1", "10.0.0.3", "10.0.0.4"]
