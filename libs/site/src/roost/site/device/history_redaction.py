"""Hiding likely secrets in the values that enter an owner's permanent history (OWNER-010)."""

import re
from collections.abc import Mapping
from typing import Final

from roost.chassis.secret_arguments import HIDDEN

_NAME: Final = r"(?:token|passw(?:or)?d|passphrase|secret|credentials?|api[-_]?key|access[-_]?key)"
_SECRET_FLAG: Final = re.compile(rf"--?[\w-]*{_NAME}", re.IGNORECASE)
_SECRETS: Final = re.compile(
    rf"(?P<start>{_NAME}=|(?<![\w-])--[\w-]{{0,40}}{_NAME} +|\bbearer +)\S+"
    r"|(?P<scheme>://)[^/\s]+(?=@)"
    r"|(?P<query>\?)(?=[\w-]+=)\S+",
    re.IGNORECASE,
)


def redact(value: object) -> object:
    """Return a JSON value without the logins and queries of URLs, and secret-looking arguments."""
    if isinstance(value, str):
        return _SECRETS.sub(lambda match: match[match.lastgroup or 0] + HIDDEN, value)
    if isinstance(value, Mapping):
        return {key: redact(item) for key, item in value.items()}
    if isinstance(value, list | tuple):
        return [
            HIDDEN if isinstance(before, str) and _SECRET_FLAG.fullmatch(before) else redact(item)
            for before, item in zip((None, *value), value, strict=False)
        ]
    return value
