"""A broker that is looked for, and one that moved."""

import contextlib
import socket
import ssl
from collections.abc import Iterator
from typing import Any

import pytest
from pydantic import ValidationError
from roost.chassis.mqtt import broker_locator as locator_module
from roost.chassis.mqtt.broker_locator import (
    BrokerLocator,
    discover_broker_url,
    discover_services,
    read_ca_fingerprints,
)
from roost.chassis.mqtt.mdns_records import BrokerNotFoundError, ServiceRecord
from roost.chassis.settings import BrokerSettings

from tests.support.ports import free_port

NOWHERE = "192.0.2.7"
DIAL_S = 60.0


@pytest.fixture
def here() -> Iterator[int]:
    """A port where something answers."""
    with socket.create_server(("127.0.0.1", 0)) as server:
        yield server.getsockname()[1]


def at(port: int, site: str = "hub", address: str = "127.0.0.1") -> ServiceRecord:
    """A broker that is advertised."""
    return ServiceRecord(site=site, addresses=(address,), port=port)


class Net:
    """What is advertised, and how often somebody looked."""

    def __init__(self, *seen: ServiceRecord) -> None:
        self.seen, self.looks = list(seen), 0

    def __call__(self, interfaces: str) -> list[ServiceRecord]:
        """Tell it."""
        assert interfaces == "all"
        self.looks += 1
        return self.seen


@pytest.fixture
def said(monkeypatch: pytest.MonkeyPatch) -> list[str]:
    """What locators tell."""
    found: list[str] = []

    class Log:
        """Takes it."""

        def error(self, event: str, **fields: object) -> None:
            """Keep it."""
            found.append(f"{event} {fields}")

        def info(self, event: str, **_fields: object) -> None:
            """Good news is not looked at."""

    monkeypatch.setattr(locator_module, "get_logger", Log)
    return found


def settings(**said: Any) -> BrokerSettings:
    """Settings for any network."""
    return BrokerSettings(mdns="all", **said)


def test_known_address_is_used_without_discovery(here: int) -> None:
    """The certificate must be valid for the site name (BROKER-032)."""
    net = Net()
    locator = BrokerLocator(settings(broker=f"mqtts://127.0.0.1:{here}", site="hub"), net)
    locator.dial(DIAL_S).close()
    locator.dial(DIAL_S).close()
    assert (net.looks, locator.server_name) == (0, "hub")


def test_moved_broker_is_discovered_and_its_address_cached(here: int) -> None:
    """BROKER-032."""
    net = Net(at(here))
    locator = BrokerLocator(settings(broker=f"mqtts://127.0.0.1:{free_port()}", site="hub"), net)
    with pytest.raises(OSError, match="refused"):
        locator.dial(DIAL_S)
    for _ in range(3):
        locator.dial(DIAL_S).close()
    assert net.looks == 1


def test_known_address_is_retried_when_discovery_finds_nothing(here: int) -> None:
    """BROKER-032."""
    net = Net()
    locator = BrokerLocator(settings(broker=f"mqtts://127.0.0.1:{here}", site="hub"), net)
    locator.dial(DIAL_S).close()
    locator.discard_address(OSError("connection reset"))
    locator.dial(DIAL_S).close()
    assert net.looks == 1


def test_known_address_is_retried_between_unreachable_discovered_addresses(
    here: int, said: list[str]
) -> None:
    """Any host can advertise hundreds of addresses (BROKER-032)."""
    net = Net(at(free_port()), at(free_port()), at(free_port()))
    locator = BrokerLocator(settings(broker=f"mqtts://127.0.0.1:{here}", site="hub"), net)
    locator.dial(DIAL_S).close()
    locator.discard_address(OSError("connection reset"))  # the broker starts again
    with pytest.raises(OSError, match="refused"):
        locator.dial(DIAL_S)
    locator.dial(DIAL_S).close()
    assert said == []


def test_untrusted_broker_is_logged_and_the_next_is_tried(here: int, said: list[str]) -> None:
    """BROKER-030."""
    with socket.create_server(("127.0.0.1", 0)) as other:
        net = Net(at(here), at(other.getsockname()[1]))
        locator = BrokerLocator(settings(broker="auto", site="hub"), net)
        locator.dial(DIAL_S).close()
        error = ssl.SSLCertVerificationError(1, "no")
        error.verify_message = "self-signed certificate"
        locator.discard_address(error)
        assert "self-signed certificate" in said[0]
        with locator.dial(DIAL_S) as second:
            assert second.getpeername() == other.getsockname()
    assert net.looks == 1


def test_auto_retries_discovery_and_logs_the_failure_once(here: int, said: list[str]) -> None:
    """Without a site name, the certificate is verified against the address (BROKER-031)."""
    net = Net()
    locator = BrokerLocator(settings(broker="auto"), net)
    for _ in range(3):
        with pytest.raises(BrokerNotFoundError):
            locator.dial(DIAL_S)
    assert [each.split()[0] for each in said] == ["broker.not_found"]
    net.seen = [at(here)]
    locator.dial(DIAL_S).close()
    assert (net.looks, locator.server_name) == (4, "127.0.0.1")


def test_unreachable_configured_broker_is_logged_with_its_address(said: list[str]) -> None:
    """Advice to set ROOST_BROKER alone would mislead during an outage."""
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        address = f"127.0.0.1:{closed.getsockname()[1]}"
        locator = BrokerLocator(settings(broker=f"mqtts://{address}", site="hub"), Net())
        for _ in range(2):
            with pytest.raises(ConnectionRefusedError):
                locator.dial(DIAL_S)
    [message] = said
    assert f"cannot reach the broker at {address}; retrying. If it has moved: no broker" in message


def test_a_broker_with_an_invalid_certificate_is_not_called_unreachable(here, said):
    """The certificate error is logged once, until the cause of the failure changes."""
    locator = BrokerLocator(settings(broker=f"mqtts://127.0.0.1:{here}", site="hub"), Net())
    error = ssl.SSLCertVerificationError(1, "no")
    error.verify_message = "self-signed certificate"
    for failure in (error, error, error, ConnectionResetError()):
        locator.dial(DIAL_S).close()
        locator.discard_address(failure)
    assert [message.split()[0] for message in said] == ["broker.distrusted"]
    locator.dial(DIAL_S).close()
    assert "cannot reach the broker" in said[1]


def test_an_ipv6_address_is_logged_in_brackets(said):
    locator = BrokerLocator(settings(broker=f"mqtts://[::1]:{free_port()}", site="hub"), Net())
    for _ in range(2):
        with contextlib.suppress(OSError):
            locator.dial(DIAL_S)
    assert "cannot reach the broker at [::1]:" in said[0]


def test_discover_broker_url_returns_a_url_or_lists_ambiguous_sites() -> None:
    """BROKER-031."""
    assert discover_broker_url(settings(broker="auto"), Net(at(8883, address="10.0.0.1"))) == (
        "mqtts://10.0.0.1:8883"
    )
    with pytest.raises(BrokerNotFoundError, match="barn, hub"):
        discover_broker_url(settings(broker="auto"), Net(at(1), at(2, site="barn")))


def test_discovery_with_a_password_requires_a_ca_file_or_site() -> None:
    """Anyone can obtain a public certificate for their own address (BROKER-031)."""
    net = Net(at(8883))
    for sought in (discover_broker_url, lambda *what: BrokerLocator(*what).dial(DIAL_S)):
        with pytest.raises(BrokerNotFoundError, match="ROOST_CA_FILE or ROOST_SITE"):
            sought(settings(broker="auto", password="secret"), net)
    assert net.looks == 0
    assert discover_broker_url(settings(broker="auto", password="secret", site="hub"), net)


def test_broker_address_may_change_only_with_tls() -> None:
    """BROKER-030."""
    assert settings(broker="auto").tls
    assert not settings(broker="mqtt://127.0.0.1:1883", site="hub").address_may_change
    assert settings(broker="mqtts://127.0.0.1", site="hub").address_may_change
    assert settings(broker="mqtts://127.0.0.1").server_name == "127.0.0.1"
    with pytest.raises(ValidationError, match="auto"):
        settings(broker="automatic")


def test_discovery_is_empty_when_off_and_fails_on_an_unknown_interface() -> None:
    """BROKER-031."""
    assert discover_services("off") == []
    with pytest.raises(BrokerNotFoundError, match=NOWHERE):
        discover_services(NOWHERE)


def test_missing_or_corrupt_ca_file_yields_no_fingerprints(tmp_path: Any) -> None:
    """The file error is reported later, when connecting (BROKER-031)."""
    assert read_ca_fingerprints(None) == []
    assert read_ca_fingerprints(tmp_path / "gone.pem") == []
    (tmp_path / "bad.pem").write_text("-----BEGIN CERTIFICATE-----\n!\n")
    assert read_ca_fingerprints(tmp_path / "bad.pem") == []
