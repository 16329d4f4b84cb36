"""Invite devices and revoke proplets on the broker's machine."""

import io
import re
from collections.abc import Mapping, Sequence
from contextlib import AbstractContextManager, suppress
from datetime import datetime, timedelta
from enum import Enum
from itertools import count

import segno
from roost.chassis.effects import Publish
from roost.chassis.mqtt.oneshot_publish import publish_once
from roost.chassis.settings import BrokerSettings
from roost.client.errors import NoBroker, RoostError, UsageError
from roost.client.mqtt.connection import BrokerConnection, get_retained
from roost.client.mqtt.reachability import is_port_open
from roost.client.mqtt.retained_cleanup import clear_retained, retained_sizes
from roost.protocol.task.presence import ImageSource, Presence, PresenceStatus
from roost.protocol.task.topics import KEYS, PRESENCE, PROPLET_STATE, TELEMETRY
from roost.site.accounts.users import BrokerUsers, Role, User, hash_password, new_password
from roost.site.acl import proplet_owned_topics
from roost.site.broker_config.mosquitto_process import request_save, running_pid, wait_for_reload
from roost.site.broker_folder import BrokerFolder, workload_topics
from roost.site.cluster.maintenance import clear_device_messages
from roost.site.invitations import Invitation, InvitationStore, InvitationUrl
from roost.site.login_check import log_in
from roost.site.settings import WILDCARDS, SiteSettings
from roost.site.tls import certificates
from roost.sums.key_certificates import key_fingerprint
from roost.wire.ids import ID_PATTERN


def invite(
    folder: BrokerFolder,
    name: str | None,
    labels: Mapping[str, str],
    now: datetime,
    valid: timedelta,
    images: ImageSource = ImageSource.BROKER,
) -> tuple[InvitationUrl, str]:
    """Create an invitation, and return its URL and the id that the proplet will get.

    Args:
        folder: The broker directory.
        name: The proplet's id, or None for the next free one.
        labels: The proplet's labels, which selectors match.
        now: The current time.
        valid: How long the invitation is valid.
        images: Where the device gets registry images.

    Raises:
        UsageError: If the name is taken or invalid, or the ACL would become too large.
    """
    with folder.edit_users():
        users, invitations = folder.users(), InvitationStore(folder.paths.invites)
        if name is None:
            taken = {*users.by_name, *(pending.name for pending in invitations.pending(now))}
            name = next(candidate for n in count(1) if (candidate := f"board-{n}") not in taken)
        site, enlarged = folder.site(), users.with_user(User(name, Role.DEVICE, ""))
        folder.auth_files(site, enlarged, workload_topics(site)).check_size()
        token = invitations.create(Invitation(name, now + valid, dict(labels), images), now)
    fingerprint = certificates.fingerprint(folder.paths.ca_file.read_bytes())
    return InvitationUrl(site.hosts[0], site.join_port, token, fingerprint, site.public_url), name


def is_join_server_running(site: SiteSettings) -> bool:
    """Return whether the join server is accepting connections."""
    address = site.listen if site.listen not in WILDCARDS else "localhost"
    return is_port_open(address, site.join_port)


def parse_labels(pairs: Sequence[str]) -> dict[str, str]:
    """Parse labels of the form `room=attic`.

    Raises:
        UsageError: If a label is malformed.
    """
    labels = {}
    for pair in pairs:
        name, separator, value = pair.partition("=")
        if not separator or not all(re.fullmatch(ID_PATTERN, part) for part in (name, value)):
            raise UsageError(
                f"label {pair!r} is not NAME=VALUE; both may contain only letters, digits, dots, "
                "dashes and underscores"
            )
        labels[name] = value
    return labels


def qr_code(text: str) -> str:
    """Render a QR code with half-block characters for a terminal."""
    out = io.StringIO()
    segno.make(text, error="l", micro=False).terminal(out, compact=True)
    return out.getvalue()


def approve_signing_keys(folder: BrokerFolder, names: Sequence[str]) -> dict[str, str]:
    """Approve devices' pending signing keys, and return the keys' fingerprints by device name.

    Args:
        folder: The broker directory.
        names: The devices to approve. If empty, all that have a pending key and no approved one.

    Raises:
        RoostError: If a named device has no pending key.
    """
    with folder.edit_users() as store:
        users = folder.users()
        pending = {name: user.asked for name, user in users.by_name.items() if user.asked}
        names = names or [name for name in pending if not users.by_name[name].key]
        for name in names:
            if name not in pending:
                raise RoostError(
                    f"{name} has not requested a key certificate: a device with this version of "
                    "Roost requests one within ten minutes of starting"
                )
            users = users.with_approved_key(name, pending[name])
        store(users)
    return {name: key_fingerprint(pending[name]) for name in names}


class RevocationOutcome(Enum):
    """The outcome of revoking a proplet or its invitation. Values are user-facing text."""

    DISCONNECTED = "disconnected, and can no longer connect"
    STOPPED = (
        "can no longer connect; no broker is running on this folder here. A broker running "
        "elsewhere applies the change automatically, but retains the proplet's last messages"
    )
    PENDING = (
        "is revoked, but a broker has not applied the change yet and may still accept it; "
        "`roost doctor` shows which"
    )
    UNCLEARED = (
        "disconnected, and can no longer connect; to clear its retained messages, repeat this "
        "command while `roost up` runs"
    )
    FORGOTTEN = "was already revoked; its retained state is now cleared"
    UNINVITED = "had not enrolled yet; its invitation is withdrawn"


def revoke(folder: BrokerFolder, name: str) -> RevocationOutcome:
    """Revoke a proplet or withdraw its invitation.

    The proplet's password is replaced first. The new one is used to clear its session and retained
    messages, so that a later device with the same name inherits nothing.

    Raises:
        RoostError: If the proplet does not exist.
    """
    user = folder.current_users().by_name.get(name)
    if user is None or user.role is not Role.DEVICE:
        with folder.edit_users():
            was_invited = InvitationStore(folder.paths.invites).withdraw(name)
        if user is None and _clear_revoked(folder, name):
            return RevocationOutcome.FORGOTTEN
        if not was_invited:
            raise RoostError(f"unknown proplet {name}; run `roost broker show` to see all proplets")
        return RevocationOutcome.UNINVITED
    if (member := folder.membership) is not None:
        from roost.site.shared.status import have_brokers_applied  # noqa: PLC0415 - a driver

        folder.remove_user(name)  # Each broker then runs `apply_user_changes`.
        is_applied = have_brokers_applied(member)
        return RevocationOutcome.DISCONNECTED if is_applied else RevocationOutcome.PENDING
    if folder.has_cluster:
        return _revoke_on_cluster(folder, name)
    _end_session(folder, name)
    password = new_password()
    with folder.edit_users() as store:
        store(folder.users().with_password(name, hash_password(password)))
    try:
        if running_pid(folder.paths) is None:
            return RevocationOutcome.STOPPED
        settings = folder.environment(name, password, folder.site().service_url)
        own_topics = [topic.format(proplet_id=name) for topic in (PRESENCE, TELEMETRY, KEYS)]
        clearing = (Publish(topic, retain=True) for topic in own_topics)
        log_in(settings, messages=[*_offline_presence(folder.site(), name), *clearing])
        _clear_all(folder, name)
        return RevocationOutcome.DISCONNECTED
    finally:
        folder.remove_user(name)


def _revoke_on_cluster(folder: BrokerFolder, name: str) -> RevocationOutcome:
    folder.remove_user(name)
    errors, outcome = folder.close_stale_sessions(), RevocationOutcome.DISCONNECTED
    try:
        clear_device_messages(folder, name)
    except NoBroker:
        outcome = RevocationOutcome.UNCLEARED
    return RevocationOutcome.PENDING if errors else outcome


def apply_user_changes(folder: BrokerFolder, before: BrokerUsers) -> None:
    """Reload a shared site's broker, and clear the sessions and messages of revoked devices.

    Args:
        folder: The broker's copy of the site, which has the new users.
        before: The users that the broker has loaded so far.
    """
    current = folder.users().by_name
    revoked = [
        user
        for name, user in before.by_name.items()
        if name not in current or current[name].password_hash != user.password_hash
    ]
    for user in revoked:
        _end_session(folder, user.name)
    if not folder.reload():
        return  # It starts without sessions or messages.
    site = folder.site()
    wait_for_reload(site)
    for name in (user.name for user in revoked if user.role is Role.DEVICE):
        own_topics = [topic.format(proplet_id=name) for topic in (PRESENCE, TELEMETRY, KEYS)]
        offline = _offline_presence(site, name)
        with connect_anonymously(site) as connection:
            for message in offline:
                connection.publish(message.topic, message.payload, retain=True, expiry_s=None)
            clear_retained(connection, own_topics)
        _clear_all(folder, name)


def _end_session(folder: BrokerFolder, name: str) -> None:
    """Discard a proplet's MQTT session before its password changes, or Mosquitto 2.0 may crash.

    When Mosquitto finds that an offline session's password is wrong, it adds the session to its
    expiry list a second time, but later frees it only once.
    """
    site = folder.site()
    if running_pid(folder.paths) is not None and site.loopback_port is not None:
        anonymous = BrokerSettings(
            broker=site.service_url, username=None, password=None, topic_prefix=""
        )
        publish_once(anonymous, folder.user_name(name))


def _offline_presence(site: SiteSettings, name: str) -> list[Publish]:
    """Build an offline presence message, since the manager never forgets an online proplet."""
    if site.loopback_port is None:
        return []
    with connect_anonymously(site) as connection:
        presence = get_retained(connection, PRESENCE, Presence, proplet_id=name)
    if presence is None:
        return []
    offline = presence.model_copy(update={"status": PresenceStatus.OFFLINE})
    return [Publish(PRESENCE.format(proplet_id=name), offline.encode(), retain=True)]


def _clear_revoked(folder: BrokerFolder, name: str) -> bool:
    """Clear the retained state of a proplet that was revoked while the broker was down.

    Returns:
        Whether anything was cleared.
    """
    site = folder.site()
    if site.cluster is not None:
        with suppress(NoBroker):
            return clear_device_messages(folder, name)
    if running_pid(folder.paths) is None or site.loopback_port is None:
        return False
    presence, telemetry, keys, state = (
        topic.format(proplet_id=name) for topic in (PRESENCE, TELEMETRY, KEYS, PROPLET_STATE)
    )
    with connect_anonymously(site) as connection:
        if not retained_sizes(connection, [presence, state]):
            return False
        # The manager sees this and forgets the proplet too.
        clear_retained(connection, [presence, telemetry, keys])
    _clear_all(folder, name)
    return True


def _clear_all(folder: BrokerFolder, name: str) -> None:
    """Clear a proplet's retained messages. Only the anonymous user can read all of them.

    The broker then saves its store, because nobody would clear them again after a crash.
    """
    if (site := folder.site()).loopback_port is not None:
        with connect_anonymously(site) as connection:
            clear_retained(
                connection,
                retained_sizes(connection, proplet_owned_topics(name, workload_topics(site))),
            )
    request_save(folder.paths)


def connect_anonymously(site: SiteSettings) -> AbstractContextManager[BrokerConnection]:
    """Connect anonymously on the loopback listener, with full access under the site's prefix."""
    return BrokerConnection.connect_as(
        BrokerSettings(
            broker=site.service_url, username=None, password=None, topic_prefix=site.prefix
        )
    )
