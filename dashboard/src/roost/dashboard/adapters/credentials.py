"""The credentials that the dashboard accepts: two shared tokens, and people's broker passwords."""

import hashlib
import hmac
import secrets
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING, Final

from roost.chassis.files import write_atomic
from roost.chassis.logs import get_logger
from roost.client.errors import RoostError
from roost.wire.requester import Requester, RequesterRole

if TYPE_CHECKING:
    from roost.site.accounts.users import User

VIEWER: Final = "viewer"
SHARED_USER: Final = "dashboard"
"""The name under which requests with the shared operator token are recorded."""
_FILES: Final = ("viewer-token", "operator-token")


@dataclass(frozen=True)
class AccessTokens:
    """The shared access tokens of one dashboard, each of which grants a role.

    Attributes:
        viewer: Grants read-only access.
        operator: Grants read access and permission to submit requests.
    """

    viewer: str
    operator: str

    @classmethod
    def load_or_create(cls, folder: Path) -> "AccessTokens":
        """Load the tokens from a state directory, generating any that are missing."""
        tokens = []
        for name in _FILES:
            file = folder / name
            if not file.exists():
                write_atomic(file, f"{secrets.token_urlsafe(32)}\n".encode(), mode=0o600)
            tokens.append(file.read_text().strip())
        return cls(*tokens)

    @staticmethod
    def exist_in(folder: Path) -> bool:
        """Return whether a state directory holds a token."""
        return any((folder / name).exists() for name in _FILES)


@dataclass(frozen=True)
class Caller:
    """An authenticated caller.

    Attributes:
        role: `viewer`, or a `RequesterRole`.
        user: The person's name, or None for a shared token.
        fingerprint: A digest of the credential. Earlier releases used it as the cookie.
        signing_key: The key that signs the caller's cookies. It cannot be derived from the
            fingerprint, and changes with the credential.
    """

    role: str
    user: str | None
    # Stored: 0.5.0, for its use as a cookie.
    fingerprint: str = field(repr=False)
    signing_key: bytes = field(repr=False)

    @property
    def requester(self) -> Requester | None:
        """The identity under which the caller's requests are sent, or None for a viewer."""
        if self.role == VIEWER:
            return None
        return Requester(RequesterRole(self.role), self.user or SHARED_USER)


class Credentials:
    """A checker of tokens. It rereads the list of users whenever that changes."""

    def __init__(self, tokens: AccessTokens | None, users_file: Path | None) -> None:
        """Accept the shared tokens and the people in a `users.json`, unless either is None."""
        self._users_file, self._key = users_file, tokens.operator.encode() if tokens else b""
        self._shared: list[Caller] = []
        if tokens is not None:
            roles = ((RequesterRole.OPERATOR.value, tokens.operator), (VIEWER, tokens.viewer))
            self._shared = [
                Caller(role, None, _token_fingerprint(token), _signing_key(token.encode(), ""))
                for role, token in roles
            ]
        self._people: list[tuple[Caller, str]] = []
        self._version: tuple[int, ...] | None = None

    def by_token(self, token: str) -> Caller | None:
        """Return the owner of a token, or None if it is invalid."""
        given = _token_fingerprint(token)
        caller = next((c for c in self._shared if hmac.compare_digest(given, c.fingerprint)), None)
        if caller is not None or not (people := self._current_people()):
            return caller
        from roost.site.accounts.users import password_matches_hash  # noqa: PLC0415 - its imports are large

        return next((who for who, hashed in people if password_matches_hash(token, hashed)), None)

    def callers(self) -> list[Caller]:
        """Return the owners of all credentials that have not been revoked."""
        return [*self._shared, *(person for person, _ in self._current_people())]

    def _current_people(self) -> list[tuple[Caller, str]]:
        """Return each person and their password hash; nobody if the list cannot be read."""
        if self._users_file is None:
            return []
        try:
            stat = self._users_file.stat()
            version = (stat.st_ino, stat.st_mtime_ns, stat.st_size)
            if version != self._version:
                self._people, self._version = self._read_people(self._users_file), version
        except FileNotFoundError:
            return []
        except (OSError, RoostError) as error:
            get_logger().error("users.unreadable", file=str(self._users_file), why=str(error))
            return []
        return self._people

    def _read_people(self, file: Path) -> list[tuple[Caller, str]]:
        from roost.site.accounts.users import PEOPLE, BrokerUsers  # noqa: PLC0415
        from roost.site.acl import OPERATOR  # noqa: PLC0415 - its imports are large

        users = BrokerUsers.parse(file.read_text()).by_name.values()
        people = (user for user in users if user.role in PEOPLE and user.name != OPERATOR)
        return [(self._caller(user), user.password_hash) for user in people]

    def _caller(self, user: "User") -> Caller:
        fingerprint = hmac.new(self._key, user.password_hash.encode(), "sha256").hexdigest()
        key = _signing_key(self._key, user.password_hash)
        return Caller(user.role.value, user.name, fingerprint, key)


def _token_fingerprint(token: str) -> str:
    return hashlib.sha256(f"roost cookie {token}".encode(errors="replace")).hexdigest()


def _signing_key(token: bytes, password_hash: str) -> bytes:
    return hmac.digest(token, f"roost login {password_hash}".encode(), "sha256")
