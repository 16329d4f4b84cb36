"""A disk that is full, for tests."""

import errno
import os
import resource
from collections.abc import Iterator
from contextlib import contextmanager

import pytest


def fill_the_disk(monkeypatch: pytest.MonkeyPatch, after: int) -> None:
    """Make all file writes fail, except the next few."""
    sync, left = os.fsync, [after]

    def full(handle: int) -> None:
        if not left[0]:
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
        left[0] -= 1
        sync(handle)

    monkeypatch.setattr(os, "fsync", full)


@contextmanager
def file_size_limit(size: int) -> Iterator[None]:
    """Make this process's writes fail beyond `size` bytes of any file."""
    before = resource.getrlimit(resource.RLIMIT_FSIZE)
    resource.setrlimit(resource.RLIMIT_FSIZE, (size, before[1]))
    try:
        yield
    finally:
        resource.setrlimit(resource.RLIMIT_FSIZE, before)
