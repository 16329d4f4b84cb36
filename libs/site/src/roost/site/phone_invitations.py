"""Request a phone invitation from the bridge and display its QR codes."""

from __future__ import annotations

import json
import os
import time
from dataclasses import dataclass, fields
from typing import TYPE_CHECKING, Any

from roost.chassis.one_time_tokens import make_token
from roost.client.errors import RoostError
from roost.client.mqtt.connection import decode_received
from roost.ios_bridge.invitation import (
    build_invite,
    format_fingerprint,
    invitation_url,
    local_invite_marker,
)
from roost.protocol.phone.messages import BridgeCard, BridgeStatus, PhoneActivity, PhonesState
from roost.protocol.phone.topics import CARD, INVITE, PHONES
from roost.protocol.round.topics import COORDINATOR_STATE
from roost.site.paths import SitePaths
from roost.site.secret_files import write_for_service, write_private
from roost.site.shared.membership import Membership

if TYPE_CHECKING:
    from collections.abc import Mapping
    from pathlib import Path

    from roost.chassis.received_message import ReceivedMessage
    from roost.client.mqtt.connection import BrokerConnection
    from roost.site.phone_invitation_details import InvitationDetails

_MINUTE_S = 60.0


@dataclass(frozen=True)
class PhoneInvitation:
    """A pending phone invitation.

    Attributes:
        device: The device id that the phone will get.
        url: The bridge's URL.
        token: The secret, intended only for the phone.
        minutes: How long the invitation is valid.
        trust_url: The setup page for a phone that does not trust the bridge's certificate yet.
        trust_sha256: The digest of the certificate offered on that page.
    """

    device: str
    url: str
    token: str
    minutes: float
    trust_url: str | None = None
    trust_sha256: str | None = None

    @property
    def link(self) -> str:
        """The URL that the phone opens."""
        return invitation_url(self.url, self.token)

    @classmethod
    def from_json(cls, data: Mapping[str, Any]) -> PhoneInvitation:
        """Rebuild a phone invitation from its JSON representation."""
        return cls(**{field.name: data[field.name] for field in fields(cls) if field.name in data})

    def as_json(self) -> dict[str, object]:
        """Return the invitation as a JSON-serializable dict."""
        trust = {"trust_url": self.trust_url, "trust_sha256": self.trust_sha256}
        return {
            "device": self.device,
            "url": self.url,
            "token": self.token,
            "link": self.link,
            "minutes": self.minutes,
            **{name: value for name, value in trust.items() if value is not None},
        }

    def render_qr_codes(self) -> str:
        """Render the QR codes and instructions, in the order they must be scanned."""
        from roost.site.device_admin import qr_code  # noqa: PLC0415 - only to show it

        scan = f"{qr_code(self.link)}{self.link}\nvalid once, for {self.minutes:g} minutes, as "
        scan += self.device
        if self.trust_url is not None:
            return (
                "1. Once per phone: scan this with its camera and follow the instructions\n"
                f"{qr_code(self.trust_url)}{self.trust_url}\n"
                f"   the certificate's SHA-256: {format_fingerprint(self.trust_sha256 or '')}\n\n"
                f"2. Then scan this\n{scan}"
            )
        if self.url.startswith("http:"):
            scan += "\nThis is plain HTTP: use it only on a trusted network"
        return f"Scan this with the phone's camera; it must be on the same network\n{scan}"


def wait_for_bridge(connection: BrokerConnection, within_s: float) -> BridgeCard:
    """Return the bridge's status card, waiting up to `within_s` seconds for it to start.

    Raises:
        RoostError: If no bridge is online.
    """
    connection.subscribe(CARD.template)
    try:
        connection.catch_up()  # Keep the broker's latency out of the timeout.
        deadline = time.monotonic() + within_s
        while received := connection.next(deadline - time.monotonic()):
            card = decode_received(CARD, received, BridgeCard)
            if card is not None and card.status is BridgeStatus.ONLINE and card.url is not None:
                return card
    finally:
        connection.unsubscribe(CARD.template)
    raise RoostError(
        "no phone bridge is running; start one with `roost device phone bridge`, "
        "or start all services with `roost up --phones`. "
        "Under Compose, enable the profile `phones`; under systemd, "
        "roost-ios-bridge.service"
    )


def invite_phone(
    connection: BrokerConnection,
    device: str,
    site: Path | None,
    *,
    minutes: float,
    within_s: float,
    timeout_s: float,
    details: InvitationDetails | None = None,
) -> PhoneInvitation:
    """Register a phone invitation with the bridge.

    Args:
        connection: The broker connection.
        device: The device id that the phone will get.
        site: The broker directory, if it is local. The site then certifies the phone's key.
        minutes: How long the invitation is valid.
        within_s: Seconds to wait for a bridge to come online.
        timeout_s: Seconds to wait for the bridge's response.
        details: The task to show to the phone's owner, or None to let the owner choose the data.

    Raises:
        RoostError: If no bridge is online, or it rejects the invitation.
        WaitTimeoutError: If the bridge does not respond in time.
    """
    card = wait_for_bridge(connection, within_s)
    refused_before = sum(get_phones_state(connection).refusals.values())
    token = make_token()
    text = feed = None
    if details is not None and details.as_json():
        text, feed = json.dumps(details.as_json(), ensure_ascii=False), details.feed
    request = build_invite(token, device, minutes * _MINUTE_S, text, feed)
    activity = PhoneActivity(topic=COORDINATOR_STATE.template, key="active_models")
    request = request.model_copy(update={"activity": activity})
    if site is not None and os.access(SitePaths(site).invites, os.W_OK):
        _allow_phone(site, device)
        record_invited_phone(site, request.token_sha256, device)
    connection.subscribe(PHONES.template)
    connection.publish(INVITE.template, request)

    def answered(received: ReceivedMessage) -> bool:
        state = PhonesState.decode(received.payload)
        if any(pending.invite_id == request.invite_id for pending in state.invites):
            return True
        if sum(state.refusals.values()) > refused_before:
            raise RoostError(state.last_refusal or "the bridge rejected the invitation")
        return False

    try:
        connection.await_message(answered, timeout_s, "the bridge did not confirm the invitation")
    finally:
        connection.unsubscribe(PHONES.template)
    assert card.url is not None
    return PhoneInvitation(device, card.url, token, minutes, card.trust_url, card.trust_sha256)


def _allow_phone(site: Path, device: str) -> None:
    """Let a bridge that `roost device phone restrict` has restricted act as one more phone."""
    from roost.site.broker_folder import BrokerFolder  # noqa: PLC0415 - only on the server

    folder = BrokerFolder(site)
    if folder.paths.is_team or not os.access(folder.paths.site, os.R_OK):
        return
    if folder.site().phones is not None:
        with folder.locked():
            if (phones := folder.site().phones) is not None and device not in phones:
                folder.restrict_bridge([*phones, device])


def record_invited_phone(site: Path, token_sha256: str, device: str) -> None:
    """Record in a broker directory that the bridge may certify an invited phone's keys.

    In a site with a standby, the record reaches both servers, since either may run the bridge.

    Raises:
        RoostError: If the database of such a site is unreachable.
    """
    paths = SitePaths(site)
    marker = local_invite_marker(paths.registrar, token_sha256)
    if (member := Membership.read(site)) is None:
        write_private(marker, device)
        registrar_copy = paths.bridge_folder / paths.registrar.name
        if registrar_copy.exists():  # The bridge cannot read the broker directory.
            write_for_service(local_invite_marker(registrar_copy, token_sha256), device)
        return
    from roost.site.broker_folder import BrokerFolder  # noqa: PLC0415 - only for a shared site
    from roost.site.shared.status import wait_for_machines  # noqa: PLC0415 - a driver

    with BrokerFolder(site).locked():
        write_private(marker, device)
    wait_for_machines(member)


def copy_registrar(paths: SitePaths, bridge_folder: Path) -> Path:
    """Copy the registrar and the records of invited phones to a bridge's folder; return the copy.

    `record_invited_phone` adds later records.
    """
    records = paths.invites.glob(local_invite_marker(paths.registrar, "*").name)
    for file in (paths.registrar, *records):
        write_for_service(bridge_folder / file.name, file.read_bytes())
    return bridge_folder / paths.registrar.name


def get_phones_state(connection: BrokerConnection) -> PhonesState:
    """Return the bridge's phones and pending invitations."""
    received = connection.retained(PHONES.template)
    return PhonesState() if received is None else PhonesState.decode(received.payload)


def phone_ids(state: PhonesState) -> set[str]:
    """Return the device ids of all enrolled and invited phones."""
    return {entry.device for entry in state.phones} | {entry.device for entry in state.invites}
