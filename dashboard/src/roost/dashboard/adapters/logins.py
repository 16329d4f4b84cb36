"""Browser logins: signed cookies that expire, and a record of those that were logged out.

A cookie needs no stored state, so every dashboard of a site accepts it. A logout is one small file,
which the servers of a site exchange like their tokens.
"""

import hashlib
import hmac
import re
import secrets
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from roost.chassis.clock import Clock
from roost.chassis.files import write_atomic
from roost.dashboard.adapters.credentials import Caller

LIFETIME_S: Final = 30 * 86_400
MAX_LOGOUTS: Final = 200
"""The number of logouts stored for one credential. One more ends all its earlier logins."""
_COOKIE: Final = re.compile(r"(?P<at>[0-9]{1,12})\.(?P<id>[0-9a-f]{32})\.[0-9a-f]{64}")
_UPGRADED: Final = "upgraded"
_RELEASED_ID: Final = "released"


@dataclass(frozen=True)
class Login:
    """One browser's login.

    Attributes:
        caller: Its owner.
        id: A random id, which distinguishes it from the owner's other logins.
        started_at: When it began, in Unix seconds.
    """

    caller: Caller
    id: str
    started_at: int

    @property
    def expires_at(self) -> int:
        """The time at which it ends without a logout, in Unix seconds."""
        return self.started_at + LIFETIME_S

    @property
    def cookie(self) -> str:
        """The value of its cookie, from which the owner's token cannot be recovered."""
        fields = f"{self.started_at}.{self.id}"
        return (
            f"{fields}.{hmac.new(self.caller.signing_key, fields.encode(), 'sha256').hexdigest()}"
        )


class LoginRegistry:
    """The issuer and checker of logins.

    Each file in its folder holds one Unix time. `OWNER-ID.time` is the start of a login that was
    logged out, `OWNER.time` ends all of an owner's logins that started until then, and
    `upgraded.time` is the start of all logins from releases whose cookies had no date.
    """

    def __init__(self, folder: Path, clock: Clock) -> None:
        """Store logouts in `folder`, and read the Unix time from `clock`."""
        self._folder, self._clock = folder, clock

    # Stored: 0.5.0
    def date_released_cookies(self) -> None:
        """Give the cookies of earlier releases one lifetime, from the first call in this folder."""
        with suppress(OSError):  # Their owners then log in again.
            if not self._file(_UPGRADED).exists():
                self._write(_UPGRADED, int(self._clock()))

    def start(self, caller: Caller) -> Login:
        """Return a new login."""
        started_at = max(int(self._clock()), (self._read(_owner(caller)) or 0) + 1)
        return Login(caller, secrets.token_hex(16), started_at)

    def find(self, cookie: str, callers: list[Caller]) -> Login | None:
        """Return the login of one of `callers` that a cookie proves; None if invalid or ended."""
        if match := _COOKIE.fullmatch(cookie):
            logins = (Login(caller, match["id"], int(match["at"])) for caller in callers)
            login = next(
                (login for login in logins if hmac.compare_digest(login.cookie, cookie)), None
            )
        else:
            login = self._find_released(cookie, callers)
        return login if login is not None and self.is_active(login) else None

    def is_active(self, login: Login) -> bool:
        """Return whether a login has neither expired nor been logged out."""
        ended_until = self._read(_owner(login.caller))
        return (
            self._clock() < login.expires_at
            and (ended_until is None or ended_until < login.started_at)
            and not self._file(_name(login)).exists()
        )

    def end(self, login: Login) -> None:
        """Record a logout, and delete the records of logins that have expired.

        Raises:
            OSError: If the logout cannot be stored.
        """
        self._write(_name(login), login.started_at)
        owner, own = _owner(login.caller), dict[Path, int]()
        for file in self._folder.glob("*.time"):
            started_at = self._read(file.stem)
            if started_at is None or file.stem == _UPGRADED:
                continue
            if started_at + LIFETIME_S <= self._clock():
                file.unlink(missing_ok=True)
            elif file.stem.startswith(f"{owner}-"):
                own[file] = started_at
        if len(own) > MAX_LOGOUTS:
            self._write(owner, max(*own.values(), self._read(owner) or 0))
            for file in own:
                file.unlink(missing_ok=True)

    def _find_released(self, cookie: str, callers: list[Caller]) -> Login | None:
        """Find the login of an undated cookie, which all browsers of its owner shared."""
        given, started_at = cookie.encode(errors="replace"), self._read(_UPGRADED)
        for caller in callers:
            if started_at is not None and hmac.compare_digest(given, caller.fingerprint.encode()):
                return Login(caller, _RELEASED_ID, started_at)
        return None

    def _file(self, name: str) -> Path:
        return self._folder / f"{name}.time"

    def _read(self, name: str) -> int | None:
        try:
            return int(self._file(name).read_text())
        except (FileNotFoundError, ValueError):
            return None

    def _write(self, name: str, at: int) -> None:
        self._folder.mkdir(exist_ok=True)
        write_atomic(self._file(name), f"{at}\n".encode(), mode=0o600)


def _owner(caller: Caller) -> str:
    return hashlib.sha256(caller.signing_key).hexdigest()[:16]


def _name(login: Login) -> str:
    return f"{_owner(login.caller)}-{login.id}"
