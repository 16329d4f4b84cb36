"""The limit on a process's open files, and therefore on its connections."""

import resource
import sys

from roost.chassis.machine_limits import usable_open_files

_OPEN_MAX = 10_240


def raise_open_file_limit() -> int:
    """Raise the inheritable open-file limit toward `TARGET_OPEN_FILES` and return the result."""
    if sys.platform == "win32":
        raise NotImplementedError
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    limit = usable_open_files()
    if limit != soft:
        try:
            resource.setrlimit(resource.RLIMIT_NOFILE, (limit, hard))
        except (OSError, ValueError):  # macOS reports no hard limit, but enforces one.
            limit = max(soft, min(limit, _OPEN_MAX))
            resource.setrlimit(resource.RLIMIT_NOFILE, (limit, hard))
    return limit
