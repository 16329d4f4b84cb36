"""Advertises the bridge on the local network over mDNS.

`roost doctor` and native apps can discover the bridge this way. A phone's browser cannot, so it
gets the address from a QR code.
"""

import ipaddress
import socket

from roost.chassis.background import BackgroundComponent
from roost.chassis.mqtt.mdns_records import PHONES, ServiceRecord
from roost.ios_bridge.settings import BridgeSettings


def build_mdns_record(
    settings: BridgeSettings, url: str, at: tuple[str, int]
) -> ServiceRecord | None:
    """Return the bridge's mDNS record, or None if it listens on a loopback address."""
    host, port = at
    address = ipaddress.ip_address(host)
    if address.is_loopback:
        return None
    name = settings.site or socket.gethostname().partition(".")[0] or "roost"
    addresses = () if address.is_unspecified else (host,)
    return ServiceRecord(site=name, kind=PHONES, addresses=addresses, port=port, url=url)


class MdnsAdvertiser(BackgroundComponent):
    """A background task that advertises the bridge while it runs."""

    def __init__(self, settings: BridgeSettings, url: str, at: tuple[str, int]) -> None:
        """Prepare the bridge's mDNS record. Advertising begins with ``start``.

        Args:
            settings: Provides the site name and the interfaces to advertise on.
            url: Base URL that phones use.
            at: Address and port on which the bridge listens.
        """
        self._record = build_mdns_record(settings, url, at)
        self._interfaces = settings.mdns

    def start(self) -> None:
        """Start advertising, unless the bridge listens on a loopback address."""
        if self._record is None:
            return
        from roost.chassis.mqtt.discovery import Advertiser  # noqa: PLC0415 - a large library

        record = self._record
        self._advertiser = Advertiser(lambda: record, self._interfaces)
        self._advertiser.start()

    def stop(self) -> None:
        """Stop advertising the bridge on the local network."""
        if self._record is not None:
            self._advertiser.stop()
