"""On the broker's machine: let a board join, and take a proplet away again."""

import io
import re
from collections.abc import Mapping, Sequence
from contextlib import AbstractContextManager
from datetime import datetime, timedelta
from enum import Enum
from itertools import count

import segno
from roost.chassis.effects import Publish
from roost.chassis.settings import BrokerSettings
from roost.chassis.visit import visit
from roost.client.clearing import clear, retained_sizes
from roost.client.connection import Wire, kept
from roost.client.errors import RoostError, UsageProblem
from roost.client.finding import is_open
from roost.protocol.task.presence import ImageSource, Presence, PresenceStatus
from roost.protocol.task.topics import KEYS, PRESENCE, PROPLET_STATE, TELEMETRY
from roost.site import certificates
from roost.site.acl import topics_of_its_own
from roost.site.folder import BrokerFolder, workload_topics
from roost.site.invitations import Invitation, Invitations, JoinLine
from roost.site.login import log_in
from roost.site.running import running_pid
from roost.site.settings import WILDCARDS, Site
from roost.site.users import Role, User, hash_password, new_password
from roost.sums.cards import mark
from roost.wire.ids import ID_PATTERN


def invite(
    folder: BrokerFolder,
    name: str | None,
    labels: Mapping[str, str],
    now: datetime,
    valid: timedelta,
    images: ImageSource = ImageSource.BROKER,
) -> tuple[JoinLine, str]:
    """Return the line for the board, and the proplet that it will be.

    Args:
        folder: The broker's folder.
        name: The proplet's id; None: the next free one.
        labels: What selectors shall see.
        now: The time.
        valid: For how long the line is good.
        images: Where the board gets images of registries from.

    Raises:
        UsageProblem: there is such a user already, or the name is none.
    """
    with folder.changing():
        users, invitations = folder.users(), Invitations(folder.paths.invites)
        if name is None:
            taken = {*users.by_name, *(each.name for each in invitations.waiting(now))}
            name = next(each for n in count(1) if (each := f"board-{n}") not in taken)
        users.adding(User(name, Role.DEVICE, ""))
        token = invitations.create(Invitation(name, now + valid, dict(labels), images), now)
    site = folder.site()
    fingerprint = certificates.fingerprint(folder.paths.authority.read_bytes())
    return JoinLine(site.hosts[0], site.join_port, token, fingerprint), name


def is_served(site: Site) -> bool:
    """Whether invitations can be exchanged now."""
    address = site.listen if site.listen not in WILDCARDS else "localhost"
    return is_open(address, site.join_port)


def read_labels(pairs: Sequence[str]) -> dict[str, str]:
    """Read `room=attic`, given once for each label.

    Raises:
        UsageProblem: one is not of this form.
    """
    labels = {}
    for pair in pairs:
        name, mark, value = pair.partition("=")
        if not mark or not all(re.fullmatch(ID_PATTERN, part) for part in (name, value)):
            raise UsageProblem(
                f"label {pair!r} is not NAME=VALUE, each of letters, digits, dots, dashes, "
                "underscores"
            )
        labels[name] = value
    return labels


def qr_code(text: str) -> str:
    """A QR code of half blocks, for a terminal."""
    out = io.StringIO()
    segno.make(text, error="l", micro=False).terminal(out, compact=True)
    return out.getvalue()


def vouch(folder: BrokerFolder, names: Sequence[str]) -> dict[str, str]:
    """Vouch for the keys of boards that joined without one; return marks of these keys, by name.

    Args:
        folder: The broker's folder.
        names: Whose; none: all that have asked, but for another key than they joined with.

    Raises:
        RoostError: one has not asked.
    """
    with folder.changing() as store:
        users = folder.users()
        asked = {name: user.asked for name, user in users.by_name.items() if user.asked}
        names = names or [name for name in asked if not users.by_name[name].key]
        for name in names:
            if name not in asked:
                raise RoostError(
                    f"{name} has asked for no card: it does within ten minutes of its start, once "
                    "it runs this version of Roost"
                )
            users = users.vouching(name, asked[name])
        store(users)
    return {name: mark(asked[name]) for name in names}


class Revoked(Enum):
    """What became of a proplet or of its invitation; the value is for people."""

    DISCONNECTED = "disconnected, and cannot connect any more"
    STOPPED = (
        "cannot connect any more; no broker runs on this folder here: a broker elsewhere follows "
        "by itself, and keeps what it last said"
    )
    FORGOTTEN = "was revoked before, and is forgotten now"
    UNINVITED = "had not joined yet, and cannot any more"


def revoke(folder: BrokerFolder, name: str) -> Revoked:
    """Let a proplet in no longer.

    It gets another password first, with which its session and what it said last are cleared: a
    board that gets its name later inherits nothing.

    Raises:
        RoostError: there is no such proplet.
    """
    found = folder.users().by_name.get(name)
    if found is None or found.role is not Role.DEVICE:
        with folder.changing():
            was_invited = Invitations(folder.paths.invites).withdraw(name)
        if found is None and _forget(folder, name):
            return Revoked.FORGOTTEN
        if not was_invited:
            raise RoostError(f"there is no proplet {name} here; `roost broker show` names them")
        return Revoked.UNINVITED
    _end_session(folder, name)
    password = new_password()
    with folder.changing() as store:
        store(folder.users().changing(name, hash_password(password)))
    try:
        if running_pid(folder.paths) is None:
            return Revoked.STOPPED
        settings = folder.environment(name, password, folder.site().service_url)
        own = [topic.format(proplet_id=name) for topic in (PRESENCE, TELEMETRY, KEYS)]
        clearing = (Publish(topic, retain=True) for topic in own)
        log_in(settings, leave=[*_goodbye(folder.site(), name), *clearing])
        _clear_all(folder.site(), name)
        return Revoked.DISCONNECTED
    finally:
        folder.remove(name)


def _end_session(folder: BrokerFolder, name: str) -> None:
    """Drop what waits for a proplet, before its password changes: else mosquitto 2.0 may crash.

    It lists a waiting session for expiry once more when it finds its password wrong, and later
    frees it once.
    """
    site = folder.site()
    if running_pid(folder.paths) is not None and site.loopback_port is not None:
        anybody = BrokerSettings(
            broker=site.service_url, username=None, password=None, topic_prefix=""
        )
        visit(anybody, folder.user_name(name))


def _goodbye(site: Site, name: str) -> list[Publish]:
    """Say for a proplet that it is gone: the manager forgets nobody who seems to be there."""
    if site.loopback_port is None:
        return []
    with nameless(site) as wire:
        card = kept(wire, PRESENCE, Presence, proplet_id=name)
    if card is None:
        return []
    gone = card.model_copy(update={"status": PresenceStatus.OFFLINE})
    return [Publish(PRESENCE.format(proplet_id=name), gone.encode(), retain=True)]


def _forget(folder: BrokerFolder, name: str) -> bool:
    """Clear what is told of a proplet that was revoked while no broker ran; False: nothing is."""
    site = folder.site()
    if running_pid(folder.paths) is None or site.loopback_port is None:
        return False
    presence, telemetry, keys, state = (
        topic.format(proplet_id=name) for topic in (PRESENCE, TELEMETRY, KEYS, PROPLET_STATE)
    )
    with nameless(site) as wire:
        if not retained_sizes(wire, [presence, state]):
            return False
        clear(
            wire, [presence, telemetry, keys]
        )  # the manager hears it, and forgets the proplet, too
    _clear_all(site, name)
    return True


def _clear_all(site: Site, name: str) -> None:
    """Clear what a proplet had the broker retain; only the nameless may read all of that."""
    if site.loopback_port is None:
        return
    with nameless(site) as wire:
        clear(wire, retained_sizes(wire, topics_of_its_own(name, workload_topics(site))))


def nameless(site: Site) -> AbstractContextManager[Wire]:
    """Connect at the loopback listener, with all rights below the prefix of a site or team."""
    return Wire.connect_as(
        BrokerSettings(
            broker=site.service_url, username=None, password=None, topic_prefix=site.prefix
        )
    )
