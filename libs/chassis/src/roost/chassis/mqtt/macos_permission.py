"""Recognizes a missing Local Network permission on macOS 15 and later."""

import errno
import sys
from typing import Final

from roost.chassis.network.connector import open_connection

_PROBE_S: Final = 1.0
_HINT: Final = (
    "macOS reports 'No route to host' when an app lacks the Local Network permission: allow this "
    "terminal or editor in System Settings > Privacy & Security > Local Network, then restart it. "
    "If it is allowed already, check that the server is on this network"
)


def permission_hint(error: Exception) -> str | None:
    """Return advice if a missing macOS Local Network permission may explain `error`, else None."""
    is_unreachable = isinstance(error, OSError) and error.errno == errno.EHOSTUNREACH
    return _HINT if sys.platform == "darwin" and is_unreachable else None


def probe_permission(host: str, port: int) -> str | None:
    """Retry a failed connection on macOS; return advice if Local Network access may be denied."""
    if sys.platform == "darwin":
        try:
            open_connection((host, port), _PROBE_S).close()
        except OSError as error:
            return permission_hint(error)
    return None
