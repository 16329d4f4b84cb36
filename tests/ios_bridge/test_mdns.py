"""What is told of the bridge on the local network."""

from typing import Any

import pytest
from roost.chassis.mqtt import discovery
from roost.ios_bridge.adapters.http_server import bind
from roost.ios_bridge.adapters.mdns import MdnsAdvertiser, build_mdns_record
from roost.ios_bridge.settings import BridgeSettings

URL = "http://hub.local:8470"


@pytest.mark.parametrize(
    ("host", "addresses"), [("0.0.0.0", ()), ("10.0.0.5", ("10.0.0.5",)), ("127.0.0.1", None)]
)
def test_record_has_site_and_url_unless_bound_to_loopback(
    host: str, addresses: tuple[str, ...] | None
) -> None:
    """BROKER-030."""
    settings = BridgeSettings(phone_host=host, phone_url=URL, site="hub")
    told = build_mdns_record(settings, URL, (host, 8470))
    if addresses is None:
        assert told is None
    else:
        assert told is not None
        assert (told.site, told.kind, told.url, told.port) == ("hub", "phones", URL, 8470)
        assert told.addresses == addresses


def test_localhost_by_name_is_not_advertised() -> None:
    """The bound address decides, not the configured host name."""
    settings = BridgeSettings(phone_host="localhost", phone_port=0)
    with bind(settings) as listening:
        assert build_mdns_record(settings, URL, listening.getsockname()[:2]) is None


def test_advertiser_starts_and_stops_only_for_non_loopback_hosts(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """BROKER-030."""
    said: list[str] = []

    class Advertiser:
        """Notes what it is asked to do."""

        def __init__(self, describe: Any, interfaces: str) -> None:
            said.append(f"{describe().site} on {interfaces}")

        def start(self) -> None:
            """Begin."""
            said.append("start")

        def stop(self) -> None:
            """End."""
            said.append("stop")

    monkeypatch.setattr(discovery, "Advertiser", Advertiser)
    for host in ("10.0.0.5", "127.0.0.1"):
        settings = BridgeSettings(phone_host=host, phone_url=URL, site="hub", mdns="127.0.0.1")
        part = MdnsAdvertiser(settings, URL, (host, 8470))
        part.start()
        part.stop()
    assert said == ["hub on 127.0.0.1", "start", "stop"]
