"""A reserve on Python's frame stack, which makes the cost of deep imports predictable.

CPython maps a new 16 kB chunk when a call does not fit on the frame stack, and unmaps the chunk
when that call returns. If a loop happens to run at the end of a chunk, each of its calls does so.
For example, `roost device list` spent a fifth of its CPU time on 6,000 such mappings.
"""

from collections.abc import Callable
from typing import Final, TypeVar

_Result = TypeVar("_Result")
_FRAME_SLOTS: Final = 16_500
"""A frame of just over 128 kB. It gets a chunk of 256 kB, whose untouched pages cost nothing."""


def call_with_stack_reserve(function: Callable[[], _Result]) -> _Result:
    """Call a function with room for about a thousand frames in the current chunk."""
    return function()


call_with_stack_reserve.__code__ = call_with_stack_reserve.__code__.replace(
    co_stacksize=_FRAME_SLOTS
)
