"""Invitations, authentication and revocation of phones, using only digests of secrets."""

import hashlib
import hmac
from dataclasses import replace
from typing import Final

from roost.agent.events import DEADLINE_TIMER
from roost.agent.lifecycle import cleanup_effects
from roost.agent.reports import final_report
from roost.agent.task import AgentIdentity, Phase
from roost.chassis.effects import ClearTimer, Publish, note
from roost.ios_bridge.core.effects import Answer, Cut
from roost.ios_bridge.core.events import (
    AuthRequested,
    InvitationRequested,
    InviteArrived,
    PairingRequested,
    RevocationRequested,
)
from roost.ios_bridge.core.state_changes import LINK, PHONE, Changes
from roost.ios_bridge.core.states import Invite, Phone
from roost.protocol.phone.refusals import (
    DEVICE_TAKEN,
    NOT_WANTED,
    TOO_MANY_INVITES,
    UNKNOWN_PHONE,
    UNKNOWN_TOKEN,
)
from roost.protocol.task import topics
from roost.protocol.task.outcome import AttemptOutcome
from roost.protocol.task.presence import Presence, PresenceStatus
from roost.protocol.task.report import FailureReason

MAX_INVITE_S: Final = 3600.0
MAX_INVITES: Final = 100
MAX_LOGGED_CHARS: Final = 64
_READINGS: Final = b"roost readings"


def on_invite(changes: Changes, event: InviteArrived) -> None:
    """Record an invitation, replacing any open invitation for the same device."""
    invite = event.invite
    if changes.phone(invite.device) is not None:
        changes.refuse(DEVICE_TAKEN, f"phone {invite.device} is already paired")
        return
    cancel_invites(changes, invite.device)
    if len(changes.invites()) >= MAX_INVITES:
        changes.refuse(TOO_MANY_INVITES, f"{MAX_INVITES} invitations are open")
        return
    until = event.at + min(invite.expires_s, MAX_INVITE_S)
    stored = Invite(
        invite.invite_id,
        invite.token_sha256,
        invite.device,
        until,
        invite.details,
        invite.feed,
        invite.activity,
    )
    changes.put_invite(invite.invite_id, stored)
    changes.send(note("phone.invited", device=invite.device, invite=invite.invite_id))


def cancel_invites(changes: Changes, device: str) -> bool:
    """Cancel a device's open invitations, and return whether there were any."""
    invite_ids = [id_ for id_, invite in changes.invites().items() if invite.device == device]
    for id_ in invite_ids:
        changes.put_invite(id_, None)
    return bool(invite_ids)


def expire_invites(changes: Changes, at: float) -> None:
    """Delete expired invitations."""
    for id_, invite in changes.invites().items():
        if invite.until <= at:
            changes.put_invite(id_, None)


def on_invitation_request(changes: Changes, event: InvitationRequested) -> None:
    """Answer with the details of a token's open invitation, which stays open."""
    for invite in changes.invites().values():
        if invite.token_sha256 == event.token_sha256 and event.at < invite.until:
            changes.send(Answer(event.request, invite.device, details=invite.details))
            return
    changes.send(Answer(event.request, "", UNKNOWN_TOKEN.name))


def on_pairing_request(changes: Changes, event: PairingRequested) -> None:
    """Pair a phone if its token matches an open invitation. Each token works only once."""
    expire_invites(changes, event.at)
    for id_, invite in changes.invites().items():
        if invite.token_sha256 == event.token_sha256:
            changes.put_invite(id_, None)
            token = event.token_sha256
            phone = Phone(
                invite.device,
                event.secret_sha256,
                event.at,
                token_sha256=token,
                feed=invite.feed,
                activity=invite.activity,
            )
            changes.put(PHONE, phone.device, phone)
            changes.mark_dirty(phone.device)
            changes.send(Answer(event.request, phone.device))
            changes.send(note("phone.paired", device=phone.device))
            return
    changes.send(Answer(event.request, "", UNKNOWN_TOKEN.name))
    changes.send(note("pairing.refused", "warning", UNKNOWN_TOKEN.name))


def on_auth_request(changes: Changes, event: AuthRequested) -> None:
    """Check a phone's password and, for an upload, that the bridge expects that output file."""
    phone = changes.phone(event.device)
    refusal = None
    if phone is None or event.secret_sha256 not in _accepted(phone, event):
        refusal = UNKNOWN_PHONE.name
        shown = event.device[:MAX_LOGGED_CHARS]  # untrusted input of any length
        changes.send(note("entry.refused", "warning", refusal, device=shown))
    elif event.output is not None and not _wanted(changes, event.device, *event.output):
        refusal = NOT_WANTED.name
    if phone is None or refusal is not None:
        changes.send(Answer(event.request, event.device, refusal))
    else:
        changes.send(Answer(event.request, event.device, feed=phone.feed, activity=phone.activity))


def derive_sensor_password(secret_sha256: str) -> str:
    """Derive a password that only allows submitting a phone's sensor readings.

    It is derived from the digest that the bridge stores, so phones that are already paired have
    one too. The phone's own password cannot be recovered from it.

    Args:
        secret_sha256: Hex digest of the phone's password.
    """
    return hmac.new(secret_sha256.encode(), _READINGS, hashlib.sha256).hexdigest()


def _accepted(phone: Phone, event: AuthRequested) -> tuple[str, ...]:
    """Return the digests of the phone passwords that are valid for an authentication request."""
    if not event.reading:
        return (phone.secret_sha256,)
    reader = derive_sensor_password(phone.secret_sha256)
    return (phone.secret_sha256, hashlib.sha256(reader.encode()).hexdigest())


def _wanted(changes: Changes, device: str, task_id: str, attempt: int, file: str) -> bool:
    held = changes.held(device, task_id)
    if held is None or held.attempt != attempt or held.spec is None:
        return False
    is_assigned = held.phase in (Phase.READY, Phase.RUNNING)
    return is_assigned and file in {output.file for output in held.spec.outputs}


def on_revoke(changes: Changes, event: RevocationRequested) -> None:
    """Revoke a phone: fail its tasks, clear its retained topics and close its connection.

    For a phone that has not paired yet, cancel its invitation.
    """
    device = event.device
    had_invite = cancel_invites(changes, device)
    if changes.phone(device) is None:
        if not had_invite:
            changes.refuse(UNKNOWN_PHONE, f"phone {device} is not paired")
        return
    identity = AgentIdentity(device, changes.boot_id)
    outcome = AttemptOutcome(
        FailureReason.INTERNAL, f"phone {device} was revoked; use another device"
    )
    for held in changes.tasks(device):
        if held.phase.is_listed:
            report = final_report(replace(held, outcome=outcome), identity)
            changes.send(replace(report, durable=True))
        changes.send(*cleanup_effects(held, held.attempt + 1))
        changes.send(ClearTimer(held.timer_key(DEADLINE_TIMER)))
        changes.put_task(device, held.task_id, None)
    if payload := changes.link(device).presence:  # The manager never removes an online proplet.
        offline = Presence.decode(payload).model_copy(update={"status": PresenceStatus.OFFLINE})
        presence_topic = topics.PRESENCE.format(proplet_id=device)
        changes.send(Publish(presence_topic, offline.encode(), retain=True))
    changes.put(PHONE, device, None)
    changes.put(LINK, device, None)
    changes.mark_dirty(device)
    for topic in (topics.TELEMETRY, topics.KEYS, topics.PRESENCE):
        changes.send(Publish(topic.format(proplet_id=device), retain=True))
    changes.send(Cut(device), note("phone.revoked", device=device))
