"""Who joins: an invitation becomes a user, on the broker's side."""

from datetime import datetime
from typing import Annotated, Final, Literal

from pydantic import BaseModel, ConfigDict, Field
from roost.protocol.task.sums import Card, CardAnswer, Point
from roost.site import registrar
from roost.site.folder import BrokerFolder
from roost.site.invitations import Invitations, JoinRefused
from roost.site.users import Role, User, hash_password, matches_hash
from roost.sums.cards import GOOD_S
from roost.wire.ids import Id, Token

JOIN_PATH: Final = "/v1/join"
AUTHORITY_PATH: Final = "/v1/ca.pem"
LEAVE_PATH: Final = "/v1/leave"


_Word = Annotated[str, Field(pattern=r"""^[^\x00-\x20\x7f"'\\$`]*$""")]
"""It becomes a line of a file of settings, and must stay one of them, whatever it says."""


class JoinRequest(BaseModel):
    """What a board sends, after it knows whom it talks to."""

    model_config = ConfigDict(extra="ignore", strict=True, frozen=True)

    token: Token
    password: str = Field(pattern=r"^[A-Za-z0-9_-]{43,86}$", description="made by the board")
    key: Point | None = Field(default=None, description="signs for the board in private sums")


class LeaveRequest(BaseModel):
    """What a board sends that will not come back."""

    model_config = ConfigDict(extra="ignore", strict=True, frozen=True)

    name: Id
    password: str = Field(max_length=200)


class CardRequest(LeaveRequest):
    """What a board sends that needs another card."""

    key: Point


class Joined(BaseModel):
    """What a board is told: who it is, and where its broker is."""

    model_config = ConfigDict(extra="ignore", strict=True, frozen=True)

    name: _Word
    user: _Word = Field(default="", description="at the broker, if that is not its name")
    broker: _Word
    topic_prefix: _Word = ""
    labels: dict[_Word, _Word] = Field(default_factory=dict)
    site: _Word = Field(default="", description="name in the broker's certificate, wherever it is")
    join_port: int = Field(default=0, description="where a newer authority is asked for")
    now: int = Field(default=0, description="Unix seconds on the broker's machine")
    image_source: Literal["", "registry", "broker"] = Field(
        default="", description="where images of registries come from; empty: as by default"
    )
    card: Card | None = Field(default=None, description="proves to others that the key is its own")


class Refusal(BaseModel):
    """Why a board may not join."""

    model_config = ConfigDict(extra="ignore", strict=True, frozen=True)

    error: str


def redeem(folder: BrokerFolder, request: JoinRequest, now: datetime) -> Joined:
    """Exchange a token for a user; the same board may ask again.

    Raises:
        JoinRefused: the token is not known, has ended, or was used by another board.
    """
    invited = (e for e in folder.teams() if Invitations(e.paths.invites).has(request.token))
    folder = next(invited, folder)
    with folder.changing() as store:
        invitation = Invitations(folder.paths.invites).find(request.token, now)
        users = folder.users()
        known = users.by_name.get(invitation.name)
        if known is not None and not matches_hash(request.password, known.password_hash):
            raise JoinRefused(
                f"this invitation was used already, for {invitation.name}: if that was not you, "
                f"`roost proplet revoke {invitation.name}` at once; else ask for another one"
            )
        if known is None:
            hashed = hash_password(request.password)
            users = users.adding(User(invitation.name, Role.DEVICE, hashed, invitation.labels))
        if request.key is not None:
            users = users.vouching(invitation.name, request.key)
        store(users)  # asked again, too: the first time may have been cut short
    site = folder.site()
    return Joined(
        name=invitation.name,
        user=folder.user_name(invitation.name) if folder.paths.of_team else "",
        broker=site.url,
        topic_prefix=site.prefix,
        labels=dict(invitation.labels),
        site=site.name,
        join_port=site.join_port,
        now=int(now.timestamp()),
        image_source=invitation.images.value,
        card=_card(folder, invitation.name, request.key, now),
    )


def renew_card(folder: BrokerFolder, request: CardRequest, now: datetime) -> CardAnswer:
    """Give a board another card for the key that it joined with.

    For another key, or if it joined before there were any, a person has to vouch: the broker has
    seen the password, too.

    Raises:
        JoinRefused: it is not this board.
        RoostError: the folder cannot be used.
    """
    folder, known = _require_device(folder, request)
    if known.key == request.key:
        return CardAnswer(card=_card(folder, request.name, request.key, now))
    if known.asked != request.key:
        with folder.changing() as store:
            store(folder.users().asking(request.name, request.key))
    return CardAnswer(card=None)


def _card(folder: BrokerFolder, name: str, key: str | None, now: datetime) -> Card | None:
    return None if key is None else registrar.card(folder.paths, name, key, now, GOOD_S)


def let_go(folder: BrokerFolder, request: LeaveRequest) -> None:
    """Remove a board that says so itself, as `roost proplet revoke` does.

    Raises:
        JoinRefused: it is not this board.
        RoostError: the folder cannot be used.
    """
    from roost.site.inviting import revoke  # noqa: PLC0415 - not for boards that join

    folder, _ = _require_device(folder, request)
    revoke(folder, request.name)


def _require_device(site: BrokerFolder, request: LeaveRequest) -> tuple[BrokerFolder, User]:
    """Find a board by its password: the site and each of its teams may have one of that name."""
    why = f"there is no proplet {request.name} here"
    for folder in (site, *site.teams()):
        known = folder.users().by_name.get(request.name)
        if known is not None and known.role is Role.DEVICE:
            if matches_hash(request.password, known.password_hash):
                return folder, known
            why = f"{request.name} has another password"
    raise JoinRefused(why)
