"""What a proplet runs tasks with, and which of them an image needs (rules TASK-110 ff.)."""

from collections.abc import Collection
from typing import Final

WASM: Final = "wasm"
"""Guests in WebAssembly, from a registry, a blob or a file."""
PROGRAM: Final = "program"
"""Commands that the device's owner allowed, by the names that ``Presence.programs`` lists."""
STREAMS: Final = "streams"
"""Said beside them by a proplet whose programs can read topics."""
SERVICES: Final = "services"
"""Said beside them by a proplet that starts programs again which are to stay up."""
HEALTH: Final = "health"
"""Said beside them by a proplet that checks whether services are well."""
SHARES: Final = "shares"
"""Said beside them by a proplet that leaves messages to others which run the same task."""
LOGS: Final = "logs"
"""Said beside them by a proplet that keeps what programs print."""
SUMS: Final = "sums"
"""Said beside them by a proplet that can hide its numbers in a sum."""
COMPILE_ONLY: Final = "ROOST_COMPILE_ONLY"
"""In the environment of a task without outputs: compile the guest, but do not run it."""
PROGRAM_SCHEME: Final = f"{PROGRAM}:"
_SAY_WASM: Final = frozenset({WASM, "wasi-preview1"})


def can_run(image: str, runtimes: Collection[str] = (), programs: Collection[str] = ()) -> bool:
    """Tell whether a proplet can run an image.

    Args:
        image: One image reference.
        runtimes: Those of its presence. An agent that names neither ``wasm`` nor ``program`` was
            written before they had a meaning, and runs guests.
        programs: Those of its presence.
    """
    if image.startswith(PROGRAM_SCHEME):
        return image.removeprefix(PROGRAM_SCHEME) in programs
    return PROGRAM not in runtimes or not _SAY_WASM.isdisjoint(runtimes)
