"""Create invitations, with QR codes, for phones and other devices."""

from datetime import UTC, datetime, timedelta
from itertools import count
from pathlib import Path
from typing import Final

import segno
from roost.client.errors import RoostError
from roost.dashboard.adapters.live_read_model import LiveReadModel
from roost.dashboard.core.invitation import Invitation, InvitationRequest
from roost.site.broker_folder import BrokerFolder
from roost.site.device_admin import invite, is_join_server_running
from roost.site.phone_invitations import get_phones_state, invite_phone, phone_ids

_TIMEOUT_S: Final = 5.0
_MAX_PHONE_MINUTES: Final = 60
"""The longest validity that the bridge allows for an invitation."""


def create_phone_invitation(
    watch: LiveReadModel, site: Path | None, request: InvitationRequest
) -> Invitation:
    """Create an invitation for a phone to enroll through the iOS bridge.

    Raises:
        RoostError: If no bridge is online, or it rejects the invitation.
    """
    minutes = min(request.minutes, _MAX_PHONE_MINUTES)
    with watch.sharing.wire() as connection:
        taken = phone_ids(get_phones_state(connection))
        name = request.name or next(
            candidate for n in count(1) if (candidate := f"iphone-{n}") not in taken
        )
        invited = invite_phone(
            connection, name, site, minutes=minutes, within_s=_TIMEOUT_S, timeout_s=_TIMEOUT_S
        )
    return Invitation(
        name=name,
        link=invited.link,
        trust_url=invited.trust_url,
        minutes=minutes,
        qr=qr_code_matrix(invited.link),
    )


def create_device_invitation(site: Path | None, request: InvitationRequest) -> Invitation:
    """Create an invitation for a device to enroll with the broker on this machine.

    Raises:
        RoostError: If there is no local network-facing broker, or no join server is running.
    """
    if site is None:
        raise RoostError(
            "cannot invite a device: the broker is not reachable over the network, or runs on "
            "another machine. Start Roost with `roost up --listen ADDRESS`, or run `roost "
            "device invite` on the broker's machine"
        )
    folder = BrokerFolder(site)
    valid = timedelta(minutes=request.minutes)
    if not is_join_server_running(folder.site()):
        raise RoostError("no join server is running: start `roost broker join-server`")
    url, name = invite(folder, request.name, request.labels, datetime.now(UTC), valid)
    command = f"roost device join '{url}'"
    return Invitation(
        name=name, command=command, minutes=request.minutes, qr=qr_code_matrix(str(url))
    )


def qr_code_matrix(text: str) -> list[str]:
    """Return a QR code as rows of 0 and 1, where 1 is a dark module."""
    matrix = segno.make(text, error="l", micro=False).matrix
    return ["".join("1" if module else "0" for module in row) for row in matrix]
