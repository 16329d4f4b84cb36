"""Invitations: what they are, who may use them, and who may not; over real TLS connections."""

from __future__ import annotations

import base64
import hashlib
import os
import queue
import socket
import ssl
import threading
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from datetime import timedelta
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st
from pydantic import ValidationError
from roost.client.errors import NoBroker, RoostError, UsageError
from roost.protocol.task.presence import ImageSource
from roost.site import device_admin
from roost.site.accounts.users import Role, new_password
from roost.site.broker_folder import BrokerFolder
from roost.site.device_enrollment import DeviceFolder, fetch_ca_certificate, redeem_invitation
from roost.site.enrollment import JoinRequest, JoinResponse, redeem_invitation_token
from roost.site.invitations import EnrollmentError, InvitationStore, InvitationUrl
from roost.site.tls import certificates
from roost.site.tls.certificate_renewal import renew_server_certificate, rotate_ca

from tests.support.cli import Roost
from tests.support.secured_broker import NOW, Serve, invitation_url
from tests.support.waiting import DEADLINE_S

HOUR = timedelta(hours=1)


@given(
    host=st.one_of(
        st.ip_addresses().map(str), st.from_regex(r"[a-z]{1,9}(\.[a-z]{1,5})?", fullmatch=True)
    ),
    port=st.integers(1, 65535), token=st.binary(min_size=16, max_size=16),
    fingerprint=st.binary(min_size=32, max_size=32),
)  # fmt: skip
def test_invitation_url_round_trips(host: str, port: int, token: bytes, fingerprint: bytes) -> None:
    """JOIN-001."""
    text = base64.urlsafe_b64encode(token).decode().rstrip("=")
    line = InvitationUrl(host, port, text, fingerprint)
    assert InvitationUrl.parse(f" {line}\n") == line


@pytest.mark.parametrize("cut", [1, 12, 30, -1, -20])
def test_truncated_or_altered_invitation_url_is_rejected(cut: int) -> None:
    """JOIN-001."""
    text = str(InvitationUrl("10.0.0.1", 8885, "a" * 22, bytes(32)))
    for damaged in (text[:cut], text[:cut] + " " + text[cut:], text + "x"):
        with pytest.raises(UsageError, match="invitation is incomplete"):
            InvitationUrl.parse(damaged)


def test_enrollment_creates_a_broker_user_and_device_settings(
    folder: BrokerFolder, serve: Serve, tmp_path: Path
) -> None:
    serve(folder)
    line = invitation_url(folder, "attic", room="attic")
    board = DeviceFolder(tmp_path / "board")
    authority = fetch_ca_certificate(line)
    password = board.password_for_invitation(line)
    joined = redeem_invitation(line, password, authority)
    settings = board.save_enrollment(joined, password, authority)
    assert (joined.name, joined.broker) == ("attic", folder.site().url)
    assert settings["ROOST_LABELS"] == "room=attic"
    assert board.ca_file.read_bytes() == folder.paths.ca_file.read_bytes()
    user = folder.users().by_name["attic"]
    assert (user.role, user.labels) == (Role.DEVICE, {"room": "attic"})
    assert "user attic" in folder.paths.acl.read_text()


@pytest.mark.parametrize("images", ImageSource)
def test_enrollment_sets_the_image_source_defaulting_to_broker(
    folder: BrokerFolder, tmp_path: Path, images: ImageSource
) -> None:
    """JOIN-009."""
    password = new_password()
    board = DeviceFolder(tmp_path / "board")
    authority = folder.paths.ca_file.read_bytes()
    for name, chosen in (("usual", []), ("chosen", [images])):
        line, _ = device_admin.invite(folder, name, {}, NOW, HOUR, *chosen)
        joined = redeem_invitation_token(
            folder, JoinRequest(token=line.token, password=password), NOW
        )
        settings = board.save_enrollment(joined, password, authority)
        wanted = images if chosen else ImageSource.BROKER
        assert settings["ROOST_IMAGE_SOURCE"] == wanted
        assert f"ROOST_IMAGE_SOURCE={wanted}\n" in board.settings.read_text()


def test_unit_file_uses_the_uid_if_the_os_user_has_no_name(
    tmp_path: Path, folder: BrokerFolder, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The invitation is already used at this point, so saving must not fail."""

    def nobody() -> str:
        raise KeyError("getpwuid(): uid not found")

    monkeypatch.setattr("getpass.getuser", nobody)
    board, joined = (
        DeviceFolder(tmp_path / "board"),
        JoinResponse(name="attic", broker="mqtts://hub:8883"),
    )
    board.save_enrollment(joined, new_password(), folder.paths.ca_file.read_bytes())
    assert f"\nUser={os.getuid()}\n" in board.unit.read_text()


def test_response_from_an_older_server_leaves_the_image_source_unset(
    folder: BrokerFolder, tmp_path: Path
) -> None:
    """JOIN-009."""
    joined = JoinResponse.model_validate({"name": "attic", "broker": "mqtts://hub:8883"})
    authority = folder.paths.ca_file.read_bytes()
    settings = DeviceFolder(tmp_path / "board").save_enrollment(joined, new_password(), authority)
    assert "ROOST_IMAGE_SOURCE" not in settings
    with pytest.raises(ValidationError, match="image_source"):
        JoinResponse.model_validate(
            {"name": "attic", "broker": "mqtts://hub:8883", "image_source": "x"}
        )


@pytest.mark.parametrize("what", ["name", "broker", "topic_prefix", "site", "labels"])
@pytest.mark.parametrize("more", ["\nROOST_MOUNT_RULES=/dev/null", "\\", '"', "$(id)", "a b"])
def test_join_response_cannot_inject_settings(what: str, more: str) -> None:
    """JOIN-008."""
    said = {"name": "attic", "broker": "mqtts://[fd00::1]:8883", "site": "hub.local"}
    assert JoinResponse.model_validate(said).site == "hub.local"
    hostile = {"room": more} if what == "labels" else f"x{more}"
    with pytest.raises(ValidationError, match="pattern"):
        JoinResponse.model_validate({**said, what: hostile})


def test_token_is_stored_only_as_a_hash(folder: BrokerFolder) -> None:
    """A copy of the folder must not allow enrollment (JOIN-002)."""
    line = invitation_url(folder)
    assert len(base64.urlsafe_b64decode(line.token + "==")) == 16
    for file in (each for each in folder.paths.root.rglob("*") if each.is_file()):
        assert line.token not in file.name
        assert line.token not in file.read_text(errors="ignore")
    wanted = hashlib.sha256(line.token.encode()).hexdigest()
    assert [file.stem for file in folder.paths.invites.glob("*.json")] == [wanted]


def test_invite_with_url_prints_only_the_invitation(folder: BrokerFolder, roost: Roost) -> None:
    answer = roost("device", "invite", "--url", "--folder", folder.paths.root)
    assert (answer.code, answer.out) == (0, f"{InvitationUrl.parse(answer.out.strip())}\n")


def test_each_invitation_has_a_unique_token(folder: BrokerFolder) -> None:
    """JOIN-002."""
    lines = [invitation_url(folder) for _ in range(20)]
    assert len({line.token for line in lines}) == 20


@pytest.mark.parametrize(("late", "good"), [(HOUR - timedelta(seconds=1), True), (HOUR, False)])
def test_invitation_expires_after_its_lifetime(
    folder: BrokerFolder, late: timedelta, *, good: bool
) -> None:
    """JOIN-002."""
    request = JoinRequest(token=invitation_url(folder).token, password=new_password())
    if good:
        assert redeem_invitation_token(folder, request, NOW + late).name == "board-1"
    else:
        with pytest.raises(EnrollmentError, match="has expired"):
            redeem_invitation_token(folder, request, NOW + late)
        assert folder.users().names_with_role(Role.DEVICE) == []


def test_used_invitation_is_accepted_again_only_with_the_same_password(
    folder: BrokerFolder,
) -> None:
    """A device must be able to retry after a lost response (JOIN-004)."""
    line = invitation_url(folder)
    request = JoinRequest(token=line.token, password=new_password())
    first = redeem_invitation_token(folder, request, NOW)
    assert redeem_invitation_token(folder, request, NOW) == first
    with pytest.raises(EnrollmentError, match="already used"):
        redeem_invitation_token(folder, JoinRequest(token=line.token, password=new_password()), NOW)


def test_repeated_join_repairs_password_files_after_a_crash(folder: BrokerFolder) -> None:
    """JOIN-004."""
    request = JoinRequest(token=invitation_url(folder, "attic").token, password=new_password())
    before = {name: folder.paths.passwords(name).read_text() for name in ("devices", "everyone")}
    redeem_invitation_token(folder, request, NOW)
    for name, text in before.items():
        folder.paths.passwords(name).write_text(text)
    redeem_invitation_token(folder, request, NOW)
    for name in before:
        assert "attic:$7$" in folder.paths.passwords(name).read_text()


def test_device_reuses_its_password_for_the_same_invitation(tmp_path: Path) -> None:
    """JOIN-004."""
    board = DeviceFolder(tmp_path / "board")
    one, other = (InvitationUrl("h", 1, letter * 22, bytes(32)) for letter in "ab")
    password = board.password_for_invitation(one)
    assert DeviceFolder(tmp_path / "board").password_for_invitation(one) == password
    assert board.password_for_invitation(other) != password


def test_only_one_concurrent_redemption_succeeds(folder: BrokerFolder, serve: Serve) -> None:
    """JOIN-004."""
    serve(folder)
    line = invitation_url(folder)
    authority = fetch_ca_certificate(line)

    def attempt(_number: int) -> bool:
        try:
            redeem_invitation(line, new_password(), authority)
        except RoostError:
            return False
        return True

    with ThreadPoolExecutor(8) as pool:
        assert sorted(pool.map(attempt, range(8))) == [False] * 7 + [True]


def test_invite_rejects_taken_or_invalid_names_and_generates_free_names(
    folder: BrokerFolder,
) -> None:
    """JOIN-005."""
    folder.add_user("anna", Role.OPERATOR, new_password())
    for name in ("anna", "coordinator", "a/b", "+"):
        with pytest.raises(UsageError):
            invitation_url(folder, name)
    names = [device_admin.invite(folder, None, {}, NOW, HOUR)[1] for _ in range(3)]
    assert names == ["board-1", "board-2", "board-3"]


def test_newer_invitation_replaces_the_older(folder: BrokerFolder) -> None:
    """JOIN-005."""
    lost, found = invitation_url(folder, "attic"), invitation_url(folder, "attic")
    with pytest.raises(EnrollmentError, match="newer one"):
        redeem_invitation_token(folder, JoinRequest(token=lost.token, password=new_password()), NOW)
    assert redeem_invitation_token(
        folder, JoinRequest(token=found.token, password=new_password()), NOW
    )


def test_revoked_device_cannot_reuse_its_invitation(folder: BrokerFolder) -> None:
    """JOIN-006."""
    request = JoinRequest(token=invitation_url(folder, "attic").token, password=new_password())
    redeem_invitation_token(folder, request, NOW)
    assert device_admin.revoke(folder, "attic") is device_admin.RevocationOutcome.STOPPED
    assert folder.users().names_with_role(Role.DEVICE) == []
    with pytest.raises(EnrollmentError, match="unknown invitation"):
        redeem_invitation_token(folder, request, NOW)


def test_pending_invitation_is_revoked_by_name(folder: BrokerFolder) -> None:
    """JOIN-006."""
    line = invitation_url(folder, "attic")
    assert device_admin.revoke(folder, "attic") is device_admin.RevocationOutcome.UNINVITED
    with pytest.raises(EnrollmentError):
        redeem_invitation_token(folder, JoinRequest(token=line.token, password=new_password()), NOW)
    for name in ("attic", "operator", "manager"):
        with pytest.raises(RoostError, match="unknown proplet"):
            device_admin.revoke(folder, name)


def test_expired_and_damaged_invitations_are_deleted(folder: BrokerFolder) -> None:
    invitation_url(folder, "attic")
    (folder.paths.invites / "x.json").write_text("{")
    device_admin.invite(folder, "cellar", {}, NOW + 2 * HOUR, HOUR)
    waiting = InvitationStore(folder.paths.invites).pending(NOW + 2 * HOUR)
    assert [each.name for each in waiting] == ["cellar"]
    assert len(list(folder.paths.invites.glob("*.json"))) == 1


def test_token_is_not_sent_if_the_ca_fingerprint_differs(
    folder: BrokerFolder, serve: Serve, tmp_path: Path
) -> None:
    """JOIN-003."""
    line = invitation_url(folder)
    other = BrokerFolder(tmp_path / "other")
    other.setup(folder.site(), NOW)
    serve(other)
    with pytest.raises(RoostError, match="no secrets were sent"):
        fetch_ca_certificate(line)


def test_ca_rotation_invalidates_pending_invitations(folder: BrokerFolder, serve: Serve) -> None:
    """JOIN-003."""
    serve(folder)
    line = invitation_url(folder)
    rotate_ca(folder.paths, folder.site(), NOW)
    with pytest.raises(RoostError, match="since been renewed"):
        fetch_ca_certificate(line)
    assert fetch_ca_certificate(invitation_url(folder)) == folder.paths.ca_file.read_bytes()


def test_man_in_the_middle_gets_no_token(folder: BrokerFolder, tmp_path: Path) -> None:
    """Relaying the real CA is useless without a certificate that it issued (JOIN-003)."""
    forger = certificates.create_ca("forger", NOW)
    certificate, key = certificates.issue_certificate(forger, ["127.0.0.1"], NOW)
    (tmp_path / "chain").write_bytes(certificate + key)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(tmp_path / "chain")
    heard: queue.SimpleQueue[bytes] = queue.SimpleQueue()
    authority = folder.paths.ca_file.read_bytes()
    line = invitation_url(folder)

    def in_the_middle(listening: socket.socket) -> None:
        for _ in range(2):
            plain, _ = listening.accept()
            try:
                with context.wrap_socket(plain, server_side=True) as tls:
                    heard.put(tls.recv(4096))
                    head = f"HTTP/1.0 200 OK\r\nContent-Length: {len(authority)}\r\n\r\n"
                    tls.sendall(head.encode() + authority)
            except OSError as problem:
                heard.put(str(problem).encode())

    with socket.create_server(("127.0.0.1", 0)) as listening:
        thread = threading.Thread(target=in_the_middle, args=[listening])
        thread.start()
        there = replace(line, port=listening.getsockname()[1])
        trusted = fetch_ca_certificate(there)
        with pytest.raises(NoBroker, match="certificate"):
            redeem_invitation(there, new_password(), trusted)
        thread.join(DEADLINE_S)
    said = [heard.get(timeout=DEADLINE_S) for _ in range(2)]
    assert said[0].startswith(b"GET /v1/ca.pem")
    assert b"POST" not in said[1]
    assert not [each for each in said if line.token.encode() in each]


def test_token_is_not_sent_if_the_certificate_hostname_differs(
    folder: BrokerFolder, serve: Serve
) -> None:
    """The certificate could be from the right CA but stolen from another machine (JOIN-003)."""
    site = folder.site()
    line = invitation_url(folder)
    folder.setup(replace(site, hosts=("elsewhere.example",)), NOW)
    renew_server_certificate(folder.paths, folder.site(), NOW)
    serve(folder)
    trusted = fetch_ca_certificate(line)
    with pytest.raises(NoBroker, match="certificate"):
        redeem_invitation(line, new_password(), trusted)
    assert folder.users().names_with_role(Role.DEVICE) == []


def test_unreachable_server_error_mentions_the_firewall(folder: BrokerFolder) -> None:
    with pytest.raises(NoBroker, match="firewall"):
        fetch_ca_certificate(invitation_url(folder))


@pytest.mark.parametrize("text", ["x", "=", "a=", "=b", "a=b c", "a=b,c=d", "a='b'"])
def test_malformed_labels_are_rejected(text: str) -> None:
    """Labels are written to files that shells and systemd read."""
    with pytest.raises(UsageError, match="NAME=VALUE"):
        device_admin.parse_labels([text])
    assert device_admin.parse_labels(["room=attic", "n=1"]) == {"room": "attic", "n": "1"}
