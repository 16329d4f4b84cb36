"""Devices are invited over HTTP, as far as the site can."""

from pathlib import Path

import pytest
from roost.chassis.ports import AckToken
from roost.chassis.received_message import ReceivedMessage
from roost.dashboard.adapters import invitations
from roost.protocol.phone.messages import (
    BridgeCard,
    BridgeStatus,
    InviteLine,
    InvitePhone,
    PhonesState,
)
from roost.protocol.phone.topics import CARD, INVITE, PHONES
from roost.site.broker_folder import BrokerFolder
from roost.site.invitations import InvitationUrl

from tests.support.secured_broker import NOW, make_site

from .conftest import DashboardHarness
from .messages import retained_message


def test_phone_invitation_returns_a_link_and_qr_code(harness: DashboardHarness) -> None:
    """The bridge receives only the token's digest (API-032)."""
    url = "https://192.0.2.1:8470"
    harness.publish(
        retained_message(CARD, BridgeCard(status=BridgeStatus.ONLINE, boot_id="b", url=url))
    )
    bridge, got = harness.broker.session(), list[InvitePhone]()
    bridge.start()

    def take(received: ReceivedMessage, token: AckToken) -> None:
        bridge.ack(token)
        got.append(InvitePhone.decode(received.payload))
        invites = tuple(InviteLine(invite_id=i.invite_id, device=i.device) for i in got)
        harness.publish(retained_message(PHONES, PhonesState(invites=invites)))

    bridge.subscribe(INVITE.template, take)
    names = []
    for _ in range(2):
        answer = harness.call("POST", "/api/v1/invitations", json={"kind": "phone"})
        assert answer.status_code == 201, answer.text
        found = answer.json()
        names.append(found["name"])
        assert found["link"].startswith(f"{url}/#t=")
        assert len(found["qr"]) == len(found["qr"][0]) > 20
        assert found["link"].partition("#t=")[2] not in str(got)
    assert names == ["iphone-1", "iphone-2"]


def test_device_invitation_returns_a_command_with_the_invitation_url(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """API-032."""
    folder = BrokerFolder(tmp_path)
    folder.setup(make_site(tmp_path), NOW)
    monkeypatch.setattr(invitations, "is_join_server_running", lambda _site: True)
    wish = {"kind": "proplet", "name": "attic", "labels": {"room": "attic"}, "minutes": 5}
    answer = DashboardHarness(site=tmp_path).call("POST", "/api/v1/invitations", json=wish)
    assert answer.status_code == 201, answer.text
    assert answer.json()["name"] == "attic"
    line = InvitationUrl.parse(answer.json()["command"].split("'")[1])
    assert line.port == folder.site().join_port


def test_unavailable_invitation_kind_returns_409_with_a_fix(harness: DashboardHarness) -> None:
    """API-032."""
    for kind, cure in (("phone", "--phones"), ("proplet", "--listen")):
        answer = harness.call("POST", "/api/v1/invitations", json={"kind": kind})
        assert answer.status_code == 409
        assert cure in answer.json()["detail"]


@pytest.mark.parametrize("wish", [{"name": "a b"}, {"name": "a:b"}, {"labels": {"room": "<b>"}}])
def test_invalid_name_or_label_is_rejected(
    harness: DashboardHarness, wish: dict[str, object]
) -> None:
    """API-031."""
    for kind in ("phone", "proplet"):
        answer = harness.call("POST", "/api/v1/invitations", json={"kind": kind, **wish})
        assert answer.status_code == 422
        assert "letters, digits, dots" in answer.json()["detail"]
