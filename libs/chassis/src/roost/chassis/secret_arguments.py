"""Recognition of secrets in settings and command lines, so that they are never printed."""

import re
from typing import Final

HIDDEN: Final = "***"
_ASSIGNMENT: Final = re.compile(
    r"(?:password|passphrase|secret|jaas\.config|oauthbearer\.config|key\.pem)=(?=.)",
    re.IGNORECASE | re.DOTALL,
)


def has_secret(argument: str) -> bool:
    """Return whether an argument assigns a secret, as in `sasl.password=VALUE`."""
    return _ASSIGNMENT.search(argument) is not None


def hide_secret(argument: str) -> str:
    """Return an argument with everything after the name of its first secret replaced."""
    match = _ASSIGNMENT.search(argument)
    return argument if match is None else argument[: match.end()] + HIDDEN
