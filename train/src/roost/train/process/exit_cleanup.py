"""Close a forked script's files as interpreter shutdown would, without freeing its memory."""

import ctypes
import gc
import weakref
from collections.abc import Iterator, Mapping
from contextlib import suppress
from types import FunctionType, ModuleType
from typing import Any

_DEPTH = 3
"""References to follow from an object: its ``__dict__``, an attribute, an item of that."""


def skip_operator_deregistration() -> None:
    """Keep the exit handlers from removing each of PyTorch's operators from its dispatcher.

    That only changes memory, but makes a fork copy some 30 MB of its parent's pages.
    """
    for finalizer in list(getattr(weakref.finalize, "_registry", ())):
        _, function, *_ = finalizer.peek() or (None, None)
        if getattr(function, "__module__", None) == "torch.library":
            finalizer.atexit = False


def finalize_objects_since_fork() -> None:
    """Finalize every object created since the fork, owners first, and flush C's streams.

    Objects inherited from the parent process are frozen, so the garbage collector omits them.
    """
    objects = gc.get_objects()
    types = {kind for kind in set(map(type, objects)) if hasattr(kind, "__del__")}
    pending = {id(item): item for item in objects if type(item) in types}
    ordered: list[Any] = []

    def visit(owner: object) -> None:
        if pending.pop(id(owner), None) is not None:
            for owned in list(_owned(owner, pending, _DEPTH)):
                visit(owned)
            ordered.append(owner)

    for item in list(pending.values()):
        visit(item)
    for item in reversed(ordered):
        with suppress(Exception):  # the interpreter ignores errors in finalizers too
            type(item).__del__(item)
    with suppress(OSError, AttributeError):
        ctypes.CDLL(None).fflush(None)


def _owned(owner: object, candidates: Mapping[int, object], depth: int) -> Iterator[object]:
    """Yield the candidate objects that ``owner`` reaches through at most ``depth`` references."""
    for item in gc.get_referents(owner):
        if id(item) in candidates:
            yield item
        elif depth > 1 and not issubclass(type(item), type | ModuleType | FunctionType):
            yield from _owned(item, candidates, depth - 1)
