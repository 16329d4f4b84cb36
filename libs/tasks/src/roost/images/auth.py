"""Registry authentication: Docker's ``config.json`` and ``WWW-Authenticate`` challenges.

Basic and bearer authentication follow RFC 7617 and the CNCF Distribution "Token Authentication"
specification.
"""

import base64
import binascii
import json
import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

from roost.images.errors import ImageUnavailableError
from roost.images.reference import ImageReference

AUTH_SETTING: Final = "ROOST_REGISTRY_AUTH"
LOGIN_HINT: Final = f"set {AUTH_SETTING} or --auth to a file in the format of Docker's config.json"
"""The advice appended to errors that logging in may fix."""
MAX_FILE_BYTES: Final = 1_048_576
_HUB: Final = ("https://index.docker.io/v1/", "index.docker.io", "docker.io")
_SCHEME: Final = re.compile(r"(?:^|,\s*)(Basic|Bearer)(?:\s+|$)", re.IGNORECASE)
_FIELD: Final = re.compile(r'([A-Za-z_]+)\s*=\s*(?:"((?:[^"\\]|\\.)*)"|([^\s,"]+))')


@dataclass(frozen=True, slots=True)
class Login:
    """The credentials for a registry.

    Attributes:
        username: The username.
        password: The password, or an access token used as one.
        identity_token: A refresh token to exchange for access tokens, instead of a password.
    """

    username: str = ""
    password: str = ""
    identity_token: str = ""

    def __repr__(self) -> str:
        return f"Login({self.username!r})"

    @property
    def basic(self) -> str:
        """The ``Authorization`` header value for basic authentication."""
        pair = f"{self.username}:{self.password}".encode()
        return "Basic " + base64.b64encode(pair).decode("ascii")


@dataclass(frozen=True, slots=True)
class AuthChallenge:
    """A registry's authentication challenge.

    Attributes:
        scheme: ``basic`` or ``bearer``.
        realm: The URL of the token endpoint.
        service: The service that the token is for.
        scope: The access that the token must grant.
    """

    scheme: str
    realm: str = ""
    service: str = ""
    scope: str = ""


def parse_auth_challenge(headers: "list[str]") -> AuthChallenge | None:
    """Return the challenge with the strongest supported scheme, or None."""
    challenges = {}
    for header in headers:
        matches = list(_SCHEME.finditer(header))
        ends = [*(match.start() for match in matches[1:]), len(header)]
        for match, end in zip(matches, ends, strict=False):
            fields = header[match.end() : end]
            params = {
                name.lower(): re.sub(r"\\(.)", r"\1", quoted) if quoted else plain
                for name, quoted, plain in _FIELD.findall(fields)
            }
            values = {key: params.get(key, "") for key in ("realm", "service", "scope")}
            challenges[match[1].lower()] = AuthChallenge(match[1].lower(), **values)
    return challenges.get("bearer") or challenges.get("basic")


def find_credentials(file: Path | None, reference: ImageReference) -> Login | None:
    """Return a repository's credentials from a Docker config file, or None.

    The file is read on every call, so a password can change without a restart. As in podman, the
    most specific of ``host/namespace/name``, ``host/namespace`` and ``host`` wins.

    Raises:
        ImageUnavailableError: If the file cannot be used.
    """
    if file is None:
        return None
    config = _read(file)
    entries = config.get("auths")
    if isinstance(entries, dict):
        for key in _credential_keys(reference):
            if key in entries:
                return _login(entries[key], file, key)
    helpers = config.get("credHelpers")
    helper = helpers.get(reference.host) if isinstance(helpers, dict) else None
    if helper := helper or config.get("credsStore"):
        raise ImageUnavailableError(
            f"{file} uses the credential helper '{helper}' for {reference.host}, which a service "
            f'cannot run: put the credentials under "auths" in a separate file ({AUTH_SETTING})'
        )
    return None


def _read(file: Path) -> Mapping[str, Any]:
    try:
        with file.open("rb") as opened:
            config = json.loads(opened.read(MAX_FILE_BYTES))
        json.dumps(config, ensure_ascii=False).encode()
    except OSError as error:
        raise ImageUnavailableError(f"{AUTH_SETTING} {file}: {error.strerror}") from error
    except UnicodeEncodeError:
        raise ImageUnavailableError(
            f"{AUTH_SETTING} {file}: invalid Unicode (half of a surrogate pair, \\ud800 to "
            "\\udfff); enter the credentials again"
        ) from None
    except (ValueError, RecursionError):
        config = None
    if not isinstance(config, dict):
        raise ImageUnavailableError(
            f"{AUTH_SETTING} {file}: not a JSON object in the format of Docker's config.json"
        )
    return config


def _credential_keys(reference: ImageReference) -> Iterator[str]:
    """Yield the Docker config keys that may hold a repository's login, most specific first."""
    parts = f"{reference.host}/{reference.name}".split("/")
    for n in range(len(parts), 0, -1):
        yield "/".join(parts[:n])
    yield from (f"https://{reference.host}{end}" for end in ("", "/", "/v1/", "/v2/"))
    if reference.host in _HUB:
        yield from _HUB


def _login(entry: Any, file: Path, place: str) -> Login:
    fields = entry if isinstance(entry, dict) else {}
    texts = {key: value for key, value in fields.items() if isinstance(value, str) and value}
    username, password = texts.get("username", ""), texts.get("password", "")
    if "auth" in texts:
        try:
            pair = base64.b64decode(texts["auth"], validate=True).decode()
        except (binascii.Error, UnicodeDecodeError):
            pair = ""
        username, colon, password = pair.partition(":")
        if not colon:
            raise ImageUnavailableError(
                f'{AUTH_SETTING} {file}: "auth" of {place} is not user:password in base64'
            )
    return Login(username, password, texts.get("identitytoken", ""))
