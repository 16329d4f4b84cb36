"""Files without a name, which pass a job to a child process."""

import os
from typing import Final

_SHARED_MEMORY: Final = "/dev/shm"  # noqa: S108 - the file gets no name there


def open_anonymous_file() -> int:
    """Return the descriptor of a new, empty file, in memory if possible. It is not inheritable."""
    if hasattr(os, "memfd_create"):
        descriptor: int = os.memfd_create("job")
        return descriptor
    # Python lacks the function if it was built for glibc before 2.27, as conda's is.
    import tempfile  # noqa: PLC0415 - most builds never need it

    folder = _SHARED_MEMORY if os.access(_SHARED_MEMORY, os.W_OK) else None
    with tempfile.TemporaryFile(dir=folder) as file:
        return os.dup(file.fileno())
