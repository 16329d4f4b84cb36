"""How many files, and so connections, a process may have open."""

import resource
import sys

#: One for each client of the broker. Linux gives 1,024 to who does not ask.
ENOUGH = 65_536
_OPEN_MAX = 10_240


def allow_many() -> int:
    """Let this process, and those that it starts, open as many files as it may; return how many."""
    if sys.platform == "win32":
        raise NotImplementedError
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    unlimited = hard == resource.RLIM_INFINITY
    wanted = max(soft, ENOUGH if unlimited else min(hard, ENOUGH))
    if wanted != soft:
        try:
            resource.setrlimit(resource.RLIMIT_NOFILE, (wanted, hard))
        except (OSError, ValueError):  # macOS says unlimited, and is not
            wanted = max(soft, min(wanted, _OPEN_MAX))
            resource.setrlimit(resource.RLIMIT_NOFILE, (wanted, hard))
    return wanted
