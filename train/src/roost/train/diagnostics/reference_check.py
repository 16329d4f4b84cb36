"""Detection of a model that only the round references, which means the script trains another."""

import gc
from pathlib import Path
from types import FrameType, GeneratorType
from typing import Any

_PACKAGE_DIR = str(Path(__file__).parents[1])


def is_unreferenced(module: Any, frame: FrameType | None, *holders: object) -> bool:
    """Return whether the script has dropped every reference to the round's PyTorch module.

    That is, nothing but the round references any part of it.

    This scans every object in the process.

    Args:
        module: The module to check.
        frame: The script's current stack frame.
        holders: The objects that hold the module for the round.
    """
    parts = [*module.modules(), *module.parameters()]
    own = {id(part) for part in parts}
    while frame is not None:
        local = frame.f_locals
        if any(id(value) in own for value in local.values()):
            return False
        frame = frame.f_back
    own |= {id(parts), *(id(obj) for holder in holders for obj in (holder, holder.__dict__))}
    for part in module.modules():
        attributes = part.__dict__
        own |= {id(attributes), *map(id, attributes.values())}
    gc.collect()  # ignore unreachable referrers
    referrers = gc.get_referrers(*parts)
    return all(id(obj) in own or _is_running(obj) or _is_copy(obj, parts) for obj in referrers)


def _is_copy(holder: object, parts: list[object]) -> bool:
    """Return whether a referrer is the tuple of arguments that Python 3.14's search reports too."""
    return type(holder) is tuple and [*map(id, holder)] == [*map(id, parts)]


def _is_running(holder: object) -> bool:
    """Return whether a referrer is a frame (already checked) or a generator of this package."""
    return isinstance(holder, FrameType) or (
        isinstance(holder, GeneratorType) and holder.gi_code.co_filename.startswith(_PACKAGE_DIR)
    )
