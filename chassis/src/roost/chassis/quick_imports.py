"""Imports without the garbage collector, which would take a quarter of a process's start."""

import gc
from collections.abc import Iterator
from contextlib import contextmanager


@contextmanager
def quick_imports() -> Iterator[None]:
    """Collect no garbage in this block, and never search what is there at its end.

    Modules stay as long as their process, so each search of them is in vain: while they load,
    later, and at exit.
    """
    collects = gc.isenabled()
    gc.disable()
    try:
        yield
    finally:
        gc.freeze()
        if collects:
            gc.enable()
