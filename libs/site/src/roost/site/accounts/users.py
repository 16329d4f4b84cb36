"""Broker users (services, devices and people) and Mosquitto's password files.

Passwords are 256 random bits, stored as hashes in Mosquitto's format (`$7$rounds$salt$hash`,
PBKDF2 with SHA-512). Because they are random, a small number of rounds is enough.
"""

from __future__ import annotations

import base64
import binascii
import hashlib
import hmac
import re
import secrets
from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from enum import StrEnum
from functools import cached_property

from pydantic import TypeAdapter, ValidationError
from roost.client.errors import RoostError, UsageError
from roost.site.acl import OPERATOR, PHONES, SERVICES
from roost.site.service_registry import BRIDGE
from roost.wire.ids import ID_PATTERN
from roost.wire.message import summarize_validation_error

_ROUNDS = 101
_SALT_BYTES = 12
_PASSWORD_BYTES = 32
_HASH = re.compile(r"\$7\$([0-9]+)\$([A-Za-z0-9+/=]+)\$([A-Za-z0-9+/=]+)")


class Role(StrEnum):
    """A user's role, which determines its permissions."""

    SERVICE = "service"
    DEVICE = "device"
    OPERATOR = "operator"
    VIEWER = "viewer"
    BRIDGE = "bridge"
    SENSOR = "sensor"
    ANALYST = "analyst"
    ADMINISTRATOR = "administrator"


REQUESTERS = (Role.ANALYST, Role.ADMINISTRATOR, Role.OPERATOR)
"""The roles of people who may send requests."""
PEOPLE = (Role.VIEWER, *REQUESTERS)


@dataclass(frozen=True)
class User:
    """A broker user.

    Attributes:
        name: The user name. For a device, this is its id.
        role: The user's role.
        password_hash: The password hash, in Mosquitto's format.
        labels: A device's labels, which selectors match.
        key: A device's public signing key in hex, or empty if none is known.
        asked: A key that the device has asked to have certified and that awaits approval.
    """

    name: str
    role: Role
    password_hash: str
    labels: Mapping[str, str] = field(default_factory=dict)
    key: str = ""
    asked: str = ""


_LIST = TypeAdapter(list[User])
_LATEST: list[tuple[str, BrokerUsers]] = []
"""The last text that was parsed or dumped, with its users. Parsing a large fleet is slow."""
RESERVED_NAMES: Mapping[str, Role] = {
    **dict.fromkeys(SERVICES, Role.SERVICE),
    **dict.fromkeys((BRIDGE, PHONES), Role.BRIDGE),
    OPERATOR: Role.OPERATOR,
}
"""Reserved user names, and the role that each is reserved for."""
LATER_RESERVED_NAMES = ("dashboard",)
"""Services whose names were reserved later. A site where a person has the name omits them."""


@dataclass(frozen=True)
class BrokerUsers:
    """All users of one broker, by name."""

    by_name: Mapping[str, User] = field(default_factory=dict)

    @classmethod
    def parse(cls, text: str) -> BrokerUsers:
        """Parse the broker users from the contents of `users.json`.

        Raises:
            RoostError: If the text is corrupt.
        """
        for cached_text, cached in tuple(_LATEST):
            if cached_text == text:
                return cached
        try:
            users = _LIST.validate_json(text)
        except ValidationError as problem:
            raise RoostError(
                f"users.json is damaged: {summarize_validation_error(problem)}; "
                "restore it from a backup"
            ) from None
        parsed = cls({user.name: user for user in users})
        _LATEST[:] = [(text, parsed)]
        return parsed

    def dump(self) -> str:
        """Serialize the users as the contents of `users.json`."""
        users = [self.by_name[name] for name in sorted(self.by_name)]
        text = _LIST.dump_json(users, indent=1).decode()
        _LATEST[:] = [(text, BrokerUsers({user.name: user for user in users}))]
        return text

    def with_user(self, user: User) -> BrokerUsers:
        """Return a copy with `user` added.

        Raises:
            UsageError: If the name is invalid, taken or reserved for another role.
        """
        if re.fullmatch(ID_PATTERN, user.name) is None:
            raise UsageError(
                f"invalid user name {user.name!r}: use 1 to 64 letters, digits, dots, dashes and "
                "underscores, starting with a letter or digit"
            )
        if (existing := self.by_name.get(user.name)) is not None:
            raise UsageError(f"{existing.role} {user.name} already exists")
        if RESERVED_NAMES.get(user.name, user.role) is not user.role:
            raise UsageError(f"{user.name} is the name of a service: choose another")
        return BrokerUsers({**self.by_name, user.name: user})

    def with_password(self, name: str, password_hash: str) -> BrokerUsers:
        """Return a copy with one user's password hash replaced."""
        user = replace(self.by_name[name], password_hash=password_hash)
        return BrokerUsers({**self.by_name, name: user})

    def with_approved_key(self, name: str, key: str) -> BrokerUsers:
        """Return a copy of the users in which one user has an approved signing key."""
        user = replace(self.by_name[name], key=key, asked="")
        return BrokerUsers({**self.by_name, name: user})

    def with_pending_key(self, name: str, key: str) -> BrokerUsers:
        """Return a copy of the users in which one user's signing key awaits approval."""
        return BrokerUsers({**self.by_name, name: replace(self.by_name[name], asked=key)})

    def without(self, name: str) -> BrokerUsers:
        """Return a copy without the named user."""
        return BrokerUsers({other: user for other, user in self.by_name.items() if other != name})

    def names_with_role(self, *roles: Role) -> list[str]:
        """Return the sorted names of the users with any of `roles`."""
        return sorted(name for role in set(roles) for name in self._names_by_role[role])

    @cached_property
    def _names_by_role(self) -> dict[Role, list[str]]:
        names: dict[Role, list[str]] = {role: [] for role in Role}
        for name, user in self.by_name.items():
            names[user.role].append(name)
        return names

    def password_file(self, *roles: Role, user_prefix: str = "") -> str:
        """Render a Mosquitto `password_file` for the users with any of `roles`."""
        names = self.names_with_role(*roles)
        return "".join(
            f"{user_prefix}{name}:{self.by_name[name].password_hash}\n" for name in names
        )


def new_password() -> str:
    """Generate a password of 43 URL-safe characters (256 random bits)."""
    return secrets.token_urlsafe(_PASSWORD_BYTES)


def hash_password(password: str) -> str:
    """Hash a password in Mosquitto's format, with a new random salt."""
    salt = secrets.token_bytes(_SALT_BYTES)
    digest = hashlib.pbkdf2_hmac("sha512", password.encode(), salt, _ROUNDS)
    return f"$7${_ROUNDS}${_base64(salt)}${_base64(digest)}"


def password_matches_hash(password: str, hashed: str) -> bool:
    """Return whether `password` matches the hash `hashed`."""
    match = _HASH.fullmatch(hashed)
    if match is None:
        return False
    try:
        salt, digest = base64.b64decode(match[2]), base64.b64decode(match[3])
    except binascii.Error:
        return False
    computed = hashlib.pbkdf2_hmac("sha512", password.encode(), salt, int(match[1]))
    return hmac.compare_digest(computed, digest)


def _base64(data: bytes) -> str:
    return base64.b64encode(data).decode("ascii")
